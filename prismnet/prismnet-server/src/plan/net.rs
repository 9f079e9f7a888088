//! Networks with their ports. Pure.
//!
//! Changing one port does not rebuild the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use prismnet_fabric::{Hop, Mac, Network, PersistentMap, Port};
use uuid::Uuid;

use super::{
    claims::{self, Claims},
    cluster::ClusterView,
    hosts,
    local_port::LocalPort,
    topology::{Topology, default_prefix},
};
use crate::{desired_state::Records, metadata::records::PortRecord};

/// This node's view of a network and its ports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Net {
    pub(crate) network: Arc<Network>,
    /// The ports attached on this node.
    pub(crate) plugs: PersistentMap<LocalPort>,
    /// The sets of security groups that its ports are in.
    pub(super) sets: BTreeMap<BTreeSet<Uuid>, Members>,
    /// Ports that have a subnet's gateway address and therefore forward traffic for other ports.
    forwarders: BTreeMap<Uuid, IpAddr>,
    /// The current owners of shared addresses.
    pub(crate) claims: Claims,
    claimants: BTreeSet<Uuid>,
    /// The ports before claimed addresses are added.
    unclaimed: PersistentMap<Port>,
    /// The records that this network was built from.
    source: Records<PortRecord>,
}

/// How many ports are in a set of security groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Members {
    pub(super) total: usize,
    /// The number of members attached on this node.
    pub(super) local: usize,
}

impl Net {
    /// Builds the network from the current records, sharing unchanged parts with `previous`. If
    /// `only_ports_changed`, only the changed ports are rebuilt.
    pub(super) fn next(
        previous: Option<&Arc<Self>>,
        only_ports_changed: bool,
        topology: &Topology,
        source: &Records<PortRecord>,
        cluster: &ClusterView,
    ) -> Arc<Self> {
        let base = previous.filter(|_| only_ports_changed);
        if let Some(unchanged) = base.filter(|previous| previous.source.ptr_eq(source)) {
            return Arc::clone(unchanged);
        }
        let mut next = base.map(|previous| Self::clone(previous)).unwrap_or_default();
        let mut ports = next.unclaimed.clone();
        if base.is_none() && topology.has_hosts {
            for (address, node) in hosts::addresses(cluster.hosts.keys()) {
                let (id, record) = hosts::port(topology.vni, address, node);
                let port = next.add_port((id, &record), previous, topology, cluster);
                ports.insert(id, Arc::new(port));
            }
        }
        let old_source = mem::replace(&mut next.source, source.clone());
        for (id, old, new) in old_source.changes(source) {
            if old.is_some() {
                next.remove_port(id, ports.remove(&id));
            }
            if let Some(record) = new.filter(|_| !topology.is_system_port(id)) {
                let port = next.add_port((id, record), previous, topology, cluster);
                let previous_port = previous.and_then(|previous| previous.network.ports.get(&id));
                let unchanged_port = previous_port.filter(|previous_port| ***previous_port == port).cloned();
                ports.insert(id, unchanged_port.unwrap_or_else(|| Arc::new(port)));
            }
        }
        next.unclaimed = ports.clone();
        let exclusive = claims::exclusive_pairs(&next.claimants, source);
        next.claims = claims::resolve(&next.claimants, &exclusive, source, topology);
        for (address, (_, id)) in &next.claims {
            if let Some(mut port) = ports.get(id).cloned() {
                let claimant = Arc::make_mut(&mut port);
                claimant.addresses.insert(*address);
                let mac = source.get(id).and_then(|record| record.claim_macs.get(address));
                // A change of the pairs may have withdrawn that MAC address.
                if let Some(mac) =
                    mac.filter(|mac| claimant.groups.is_none() || has_pair(claimant, *address, **mac))
                {
                    claimant.pairs.insert(((*address).into(), Some(*mac)));
                }
                ports.insert(*id, port);
            }
        }
        let network = next.build_network(topology, ports, &exclusive);
        let unchanged = previous.map(|previous| &previous.network).filter(|previous| ***previous == network);
        next.network = unchanged.cloned().unwrap_or_else(|| Arc::new(network));
        Arc::new(next)
    }

    /// Returns the network's ports on all nodes.
    pub(crate) fn ports(&self) -> &PersistentMap<PortRecord> {
        &self.source
    }

    fn add_port(
        &mut self,
        (id, record): (Uuid, &PortRecord),
        previous: Option<&Arc<Self>>,
        topology: &Topology,
        cluster: &ClusterView,
    ) -> Port {
        let plug = LocalPort::new(id, record, &cluster.name, topology);
        if record.is_guarded {
            let members = self.sets.entry(record.groups.clone()).or_default();
            members.total += 1;
            members.local += usize::from(plug.is_some());
        }
        if let Some(plug) = plug {
            let unchanged = previous
                .and_then(|previous| previous.plugs.get(&id))
                .filter(|unchanged| ***unchanged == plug);
            self.plugs.insert(id, unchanged.cloned().unwrap_or_else(|| Arc::new(plug)));
        }
        let mut addresses: BTreeSet<IpAddr> = record.addresses.iter().map(|fixed| fixed.address).collect();
        addresses.extend(&record.link_local);
        self.claimants.extend((!record.claims.is_empty() || !record.pairs.is_empty()).then_some(id));
        let mut pairs: BTreeSet<_> = record.pairs.iter().map(|pair| (pair.prefix, pair.mac)).collect();
        // A fixed address stays at the port's own MAC address, even if a pair allows it another.
        let paired =
            record.pairs.iter().filter(|pair| addresses.iter().any(|fixed| pair.prefix == (*fixed).into()));
        pairs.extend(paired.map(|pair| (pair.prefix, None)));
        let gateway = addresses.iter().find(|address| topology.gateways.contains(*address));
        self.forwarders.extend(gateway.map(|gateway| (id, *gateway)));
        Port {
            is_enabled: record.is_enabled,
            mac: record.mac,
            addresses,
            pairs,
            groups: record.is_guarded.then(|| record.groups.clone()),
            machine: record
                .binding
                .as_ref()
                .and_then(|binding| cluster.address_of(&binding.machine))
                .or_else(|| record.alias.map(|_| cluster.address)),
        }
    }

    fn remove_port(&mut self, id: Uuid, port: Option<Arc<Port>>) {
        let is_local = self.plugs.remove(&id).is_some();
        self.forwarders.remove(&id);
        self.claimants.remove(&id);
        let Some(groups) = port.as_ref().and_then(|port| port.groups.as_ref()) else { return };
        if let Some(members) = self.sets.get_mut(groups) {
            members.total -= 1;
            members.local -= usize::from(is_local);
            if members.total == 0 {
                self.sets.remove(groups);
            }
        }
    }

    fn build_network(
        &self,
        topology: &Topology,
        ports: PersistentMap<Port>,
        exclusive: &BTreeMap<IpNet, Uuid>,
    ) -> Network {
        let routers = topology.router_ports.iter().filter_map(|port| self.source.get(port));
        let mut gateways: BTreeSet<IpAddr> =
            routers.flat_map(|port| &port.addresses).map(|fixed| fixed.address).collect();
        gateways.extend(&topology.gateways);
        // A server often has the first address of its prefix. Guests can still name it as their next hop.
        gateways.retain(|gateway| !topology.node_addresses.contains(gateway));
        let mut routes = topology.routes.clone();
        for forwarder in self.forwarders.values() {
            gateways.remove(forwarder);
            routes.entry(default_prefix(*forwarder)).or_insert(Hop::Port(*forwarder));
        }
        for (prefix, id) in exclusive.iter().filter(|(prefix, _)| topology.may_delegate(**prefix)) {
            let addresses = self.source.get(id).into_iter().flat_map(|port| &port.addresses);
            if let Some(fixed) =
                addresses.into_iter().find(|fixed| fixed.address.is_ipv4() == prefix.addr().is_ipv4())
            {
                routes.entry(*prefix).or_insert(Hop::Port(fixed.address));
            }
        }
        for subnet in topology.subnets.values().map(|subnet| subnet.cidr.trunc()) {
            // Traffic to an unassigned address of the subnet must be dropped instead of following a wider
            // route out of the network.
            if routes.keys().any(|prefix: &IpNet| prefix.contains(&subnet)) {
                routes.entry(subnet).or_insert(Hop::Network(topology.vni));
            }
        }
        Network {
            is_enabled: topology.is_enabled,
            mtu: topology.mtu,
            ports,
            gateways,
            routes,
            floats: topology.floats.clone(),
            is_unrecorded: topology.is_unrecorded,
        }
    }
}

fn has_pair(port: &Port, address: IpAddr, mac: Mac) -> bool {
    port.pairs.iter().any(|(prefix, paired)| *paired == Some(mac) && prefix.contains(&address))
}

impl Topology {
    /// Whether an allowed prefix is a block inside one of the subnets, which can be routed to its port.
    fn may_delegate(&self, prefix: IpNet) -> bool {
        let is_inside = |cidr: IpNet| cidr.contains(&prefix) && cidr.prefix_len() < prefix.prefix_len();
        self.physical.is_none()
            && prefix.prefix_len() < prefix.max_prefix_len()
            && self.subnets.values().any(|subnet| is_inside(subnet.cidr))
    }

    /// Whether a port belongs to a router or a floating IP rather than to a guest.
    fn is_system_port(&self, port: Uuid) -> bool {
        self.router_ports.contains(&port) || self.floating_ip_ports.contains(&port)
    }
}
