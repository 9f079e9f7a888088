//! Explains packets that the node access policy blocks. Mirrors `bpf/access.h`.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use photon_runtime::advice::FixKind;
use prismnet_fabric::{Hop, Verdict, Vni, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::{Blocker, Probe, TenantView, Traffic, probe::is_placeholder};
use crate::{access::Access, devices::VXLAN_PORT, metadata::records::NetworkRecord};

impl TenantView {
    /// Returns the reason why the policy blocks a probe that routing and security groups allow.
    pub(super) fn probe_access_blocker(&self, probe: &Probe) -> Option<Blocker> {
        let network = match probe.forward.verdict {
            Verdict::Outside { network, .. } => network,
            // A member's view has a placeholder at each unknown address of an external network.
            Verdict::Delivered { to, network } if is_placeholder(to) => network,
            _ => return None,
        };
        self.access_blocker(probe.sender, network, probe.to, probe.traffic)
    }

    /// The reason why a port may not send to an address through the network `exit`.
    pub(super) fn access_blocker(
        &self,
        sender: Uuid,
        exit: Vni,
        to: IpAddr,
        traffic: Traffic,
    ) -> Option<Blocker> {
        let is_overlay =
            |(_, record): (_, &Arc<NetworkRecord>)| record.physical.is_none() && record.lan.is_none();
        if self.network(exit).is_some_and(is_overlay) {
            return None;
        }
        let vxlan_port = self.vxlan_port.unwrap_or(VXLAN_PORT);
        if exit == NAT_NETWORK && traffic == Traffic::Udp(vxlan_port) {
            let reason = format!("NAT does not forward UDP port {vxlan_port}, which the nodes' tunnels use");
            return Some(Blocker::new(reason, None));
        }
        let access = Access::new(&self.desired.access);
        let is_through_node = exit == NAT_NETWORK
            || self.next_hop(sender, exit, to).is_some_and(|hop| access.is_closed(hop, false));
        let service = match traffic {
            Traffic::Tcp(port) => (6, port),
            Traffic::Udp(port) => (17, port),
            Traffic::Ports(protocol, port) => (protocol, port),
            Traffic::Ping if to.is_ipv6() => (58, 128 << 8),
            Traffic::Ping => (1, 8 << 8),
        };
        let project = self.desired.projects.get(&sender)?;
        if !access.is_closed(to, is_through_node) || access.allows(project, to, Some(service)) {
            return None;
        }
        let reason = format!("{to} is closed to guests, and only an operator can open it");
        let fix = FixKind::AllowDestination.fix().with("address", to).with("project", project);
        Some(Blocker::new(reason, fix.with("traffic", traffic.to_cli_arg(to.is_ipv6()))))
    }

    /// The gateway in an external network that gets a port's packets for an address.
    fn next_hop(&self, sender: Uuid, exit: Vni, to: IpAddr) -> Option<IpAddr> {
        let topology = self.topologies.get(&self.desired.network_of(sender)?)?;
        longest_match(&topology.next_hops, to).flatten().or_else(|| {
            match longest_match(&self.fabric.networks.get(&exit)?.routes, to)? {
                Hop::Outside { from: gateway, .. } => gateway,
                Hop::Network(_) | Hop::Port(_) => None,
            }
        })
    }
}

fn longest_match<T: Copy>(routes: &BTreeMap<IpNet, T>, address: IpAddr) -> Option<T> {
    let matches = routes.iter().filter(|(prefix, _)| prefix.contains(&address));
    matches.max_by_key(|(prefix, _)| prefix.prefix_len()).map(|(_, value)| *value)
}
