//! The simulated packet, and placeholder ports that stand in for external hosts and for ports hidden from the
//! caller.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use prismnet_fabric::{
    Content, Explanation, Fabric, Flows, Hop, Ip, Mac, Network, Packet, Payload, Port, Verdict, Vni,
};
use uuid::Uuid;

use super::view::TenantView;

/// A source port outside the range of well-known services.
pub(super) const CLIENT_PORT: u16 = 40_000;
/// A small size, so that the MTU does not affect the result.
const PACKET_BYTES: u32 = 100;
pub(super) const HOP_LIMIT: u8 = 64;

/// A probe's protocol and destination port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    Tcp(u16),
    Udp(u16),
    /// Another protocol with ports.
    Ports(u8, u16),
    Ping,
}

/// A simulated packet and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Probe {
    /// The ID of a port or a placeholder.
    pub(super) sender: Uuid,
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    pub(super) traffic: Traffic,
    pub(super) forward: Explanation,
    /// The source and destination addresses as the receiver sees them.
    pub(super) delivered_addresses: (IpAddr, IpAddr),
    /// The replying port and the verdict on its reply. `None` if there is no reply or nothing can block it.
    pub(super) reply: Option<(Uuid, Verdict)>,
}

impl Traffic {
    fn payload(self, is_ipv6: bool) -> Payload {
        match self {
            Self::Tcp(to) => Payload::Tcp { from: CLIENT_PORT, to, flags: 2 },
            Self::Udp(to) => Payload::Udp { from: CLIENT_PORT, to },
            Self::Ports(protocol, to) => Payload::Ports { protocol, from: CLIENT_PORT, to },
            Self::Ping => Payload::Icmp { kind: if is_ipv6 { 128 } else { 8 }, code: 0, identifier: 1 },
        }
    }

    /// Formats the traffic in the CLI's rule syntax.
    pub(super) fn to_cli_arg(self, is_ipv6: bool) -> String {
        match self {
            Self::Tcp(port) => format!("tcp:{port}"),
            Self::Udp(port) => format!("udp:{port}"),
            Self::Ports(protocol, port) => format!("{protocol}:{port}"),
            Self::Ping if is_ipv6 => "icmpv6:128".to_owned(),
            Self::Ping => "icmp:8".to_owned(),
        }
    }

    /// The IP protocol number, and the port or ICMP type, of a rule that allows this traffic.
    pub(super) fn to_rule(self, is_ipv6: bool) -> (u8, u16) {
        match self {
            Self::Tcp(port) => (6, port),
            Self::Udp(port) => (17, port),
            Self::Ports(protocol, port) => (protocol, port),
            Self::Ping if is_ipv6 => (58, 128),
            Self::Ping => (1, 8),
        }
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ping => f.write_str("pings"),
            _ => f.write_str(&self.to_cli_arg(false)),
        }
    }
}

impl Probe {
    /// Simulates a packet in `fabric`. Returns `None` if `sender` is not one of its ports.
    pub(super) fn new(
        fabric: &Fabric,
        sender: Uuid,
        (from, to): (IpAddr, IpAddr),
        traffic: Traffic,
    ) -> Option<Self> {
        let mac = fabric.networks.values().find_map(|network| network.ports.get(&sender))?.mac;
        let payload = traffic.payload(from.is_ipv6());
        let ip = Ip { from, to, hops: HOP_LIMIT, bytes: PACKET_BYTES, fragment: None, payload };
        let delivered_addresses = fabric.translated_addresses(sender, &ip).unwrap_or((from, to));
        let packet = Packet { from: mac, to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) };
        let mut flows = Flows::default();
        let forward = fabric.explain(sender, &packet, &mut flows);
        let reply_packet = fabric.answer(sender, &packet);
        let reply = reply_packet
            .map(|(responder, reply_packet)| (responder, fabric.judge(responder, &reply_packet, &mut flows)));
        Some(Self { sender, from, to, traffic, forward, delivered_addresses, reply })
    }

    /// Returns the port that receives the packet, or would if the rules allowed it.
    pub(super) fn receiver(&self) -> Option<Uuid> {
        self.forward.receiver.map(|(_, port)| port)
    }
}

/// Returns the ID of a network's placeholder port. No real port has such an ID.
fn placeholder_id(vni: Vni) -> Uuid {
    Uuid::from_u128(vni.into())
}

pub(super) fn is_placeholder(id: Uuid) -> bool {
    id.as_u128() <= u128::from(Vni::MAX)
}

/// Adds a placeholder port with these addresses and without port security.
pub(super) fn add_placeholder(network: &mut Arc<Network>, vni: Vni, addresses: BTreeSet<IpAddr>) -> Uuid {
    let port = Port {
        is_enabled: true,
        mac: Mac([2, 0, 0, 0, 0, 0]),
        addresses,
        pairs: BTreeSet::new(),
        groups: None,
        machine: Some(Ipv4Addr::UNSPECIFIED.into()),
    };
    Arc::make_mut(network).ports.insert(placeholder_id(vni), Arc::new(port));
    placeholder_id(vni)
}

fn is_taken(network: &Network, address: IpAddr) -> bool {
    network.gateways.contains(&address)
        || network.floats.contains_key(&address)
        || network.ports.values().any(|port| port.addresses.contains(&address))
}

impl TenantView {
    /// Returns the fabric with placeholders wherever a hidden port could receive traffic for `address`: at
    /// the address itself and at the next hops of routes. The result therefore does not reveal whether such a
    /// port exists.
    pub(super) fn fabric_with_placeholders(&self, address: IpAddr) -> Fabric {
        let mut fabric = self.fabric.clone();
        let subnets = self.desired.subnets.values().filter(|subnet| subnet.cidr.contains(&address));
        let containing_networks: BTreeSet<Uuid> = subnets.map(|subnet| subnet.network).collect();
        let networks = self.desired.networks.iter();
        for (id, record) in networks.filter(|(id, record)| self.may_have_hidden_ports(**id, record)) {
            let Some(network) = fabric.networks.get_mut(&record.vni) else { continue };
            let forwarders = network.routes.values().filter_map(|hop| match hop {
                Hop::Port(address) => Some(*address),
                Hop::Network(_) | Hop::Outside { .. } => None,
            });
            let candidates = forwarders.chain(containing_networks.contains(id).then_some(address));
            let free: BTreeSet<IpAddr> =
                candidates.filter(|candidate| !is_taken(network, *candidate)).collect();
            if !free.is_empty() {
                add_placeholder(network, record.vni, free);
            }
        }
        fabric
    }
}
