//! A node's desired state: the interface between the records and the kernel.
//!
//! A [`Plan`] is immutable and is computed from the records by a pure function. Unchanged parts are shared
//! with the previous plan, so the cost of a change is proportional to its size and consumers detect changes
//! by comparing pointers. Networks are built in `topology` (without ports) and `net` (with ports), security
//! groups in `groups` and `sets`.
//!
//! The plan contains all networks of the cloud, but kernel tables are built only for those that can exchange
//! traffic with a local port.

mod claims;
mod cluster;
mod groups;
pub(crate) mod hosts;
mod local_port;
mod net;
mod outdated;
mod sets;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use metadata_store::Version;
use prismnet_fabric::{
    Fabric, Hop, Vni,
    reserved::ROUTED_NETWORK,
    rows::{Block, Part, Rows},
};
use uuid::Uuid;

pub(crate) use self::{
    cluster::ClusterView, groups::port_range, local_port::LocalPort, net::Net, topology::Topology,
};
use self::{groups::Groups, sets::CompiledSets, topology::Topologies};
use crate::{
    access::AccessState,
    budget::Budgets,
    desired_state::{DesiredState, Records, Shared},
};

/// The complete data plane configuration of one node.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The version of the latest change included, or 0 before the first load.
    pub(crate) version: Version,
    pub(crate) fabric: Fabric,
    /// The networks that this node needs tables for, by VNI.
    pub(crate) needed: BTreeMap<Vni, (Arc<Topology>, Arc<Net>)>,
    /// Other networks, of which this node needs only some addresses, such as the targets of floating IPs.
    pub(crate) targets: BTreeMap<Vni, (Arc<Net>, BTreeSet<IpAddr>)>,
    /// The projects of ports, networks and security groups.
    pub(crate) projects: Records<String>,
    pub(crate) access: Shared<AccessState>,
    pub(crate) budgets: Shared<Budgets>,
    /// The tunnel endpoints of the other nodes.
    pub(crate) peers: BTreeSet<IpAddr>,
    /// Ports whose desired state this process cannot apply, with the reason.
    pub(crate) outdated: BTreeMap<Uuid, String>,
    cluster: Arc<ClusterView>,
    topologies: Topologies,
    /// Keyed by network ID.
    nets: BTreeMap<Uuid, Arc<Net>>,
    groups: Groups,
    sets: CompiledSets,
}

impl Plan {
    /// Creates an empty plan.
    pub(crate) fn new(cluster: ClusterView) -> Self {
        Self {
            version: Version::ABSENT,
            fabric: Fabric::default(),
            needed: BTreeMap::new(),
            targets: BTreeMap::new(),
            projects: Records::default(),
            access: Shared::default(),
            budgets: Shared::default(),
            peers: BTreeSet::new(),
            outdated: BTreeMap::new(),
            cluster: Arc::new(cluster),
            topologies: Topologies::default(),
            nets: BTreeMap::new(),
            groups: Groups::default(),
            sets: CompiledSets::new(),
        }
    }

    /// Returns the ports attached on this node, with their IDs.
    pub(crate) fn plugs(&self) -> impl Iterator<Item = (Uuid, &Arc<LocalPort>)> {
        self.nets.values().flat_map(|net| &net.plugs).map(|(id, plug)| (*id, plug))
    }

    /// Returns the compiled security group rules of the local ports.
    pub(crate) fn rules(&self) -> impl Iterator<Item = (Part, &Arc<Rows>)> {
        self.sets.values().map(|compiled_set| (compiled_set.part, &compiled_set.rows))
    }

    /// All networks without their ports, by ID.
    pub(crate) fn topologies(&self) -> &BTreeMap<Uuid, Arc<Topology>> {
        &self.topologies.all
    }

    /// The projects that own rule sets and networks.
    pub(crate) fn owners(&self) -> BTreeMap<Part, &str> {
        let sets = self.sets.iter().filter_map(|(set, compiled_set)| Some((compiled_set.part, set.first()?)));
        let networks = self.topologies.all.iter().map(|(id, topology)| (Part::Network(topology.vni), id));
        sets.chain(networks).filter_map(|(part, id)| Some((part, self.projects.get(id)?.as_str()))).collect()
    }

    /// Returns the addresses from which tunnel packets are accepted: those of all nodes, or none if this is
    /// the only node. Guests cannot send tunnel packets to these addresses.
    pub(crate) fn tunnel_endpoints(&self) -> BTreeSet<IpAddr> {
        let own = (!self.peers.is_empty()).then_some(self.cluster.address);
        self.peers.iter().copied().chain(own).collect()
    }

    /// Returns the next node in address order, wrapping around.
    pub(crate) fn successor(&self) -> Option<IpAddr> {
        self.peers.range(self.cluster.address..).chain(&self.peers).next().copied()
    }

    /// The tunnel endpoint of another node.
    pub(crate) fn peer_address(&self, node: &str) -> Option<IpAddr> {
        self.cluster.address_of(node).filter(|address| self.peers.contains(address))
    }

    /// This node's name.
    pub(crate) fn node(&self) -> &str {
        &self.cluster.name
    }

    /// The names of all nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.cluster.hosts.keys()
    }

    /// The floating IPs that have names in FlashDNS.
    pub(crate) fn dns_names(&self) -> photon_addresses::dns::ResourceNames {
        let mut names = photon_addresses::dns::ResourceNames::default();
        for floating_ip in
            self.topologies.floating_ips.values().filter(|floating_ip| !floating_ip.dns_name.is_empty())
        {
            let address = floating_ip.address;
            let project = floating_ip.dns_project.as_deref();
            names.add(&floating_ip.dns_name, "floating IP", &address.to_string(), project, [address]);
        }
        names
    }

    /// Returns the blocks of source NAT ports that other nodes allocate from.
    pub(crate) fn blocks(&self) -> &BTreeMap<u32, Block> {
        &self.cluster.blocks
    }

    fn next_nets(
        &self,
        topologies: &Topologies,
        cluster: &Arc<ClusterView>,
        desired: &DesiredState,
    ) -> BTreeMap<Uuid, Arc<Net>> {
        let no_ports = Records::default();
        let next_net = |(id, topology): (&Uuid, &Arc<Topology>)| {
            let same_topology =
                self.topologies.all.get(id).is_some_and(|previous| Arc::ptr_eq(previous, topology));
            let only_ports_changed = same_topology && Arc::ptr_eq(cluster, &self.cluster);
            let port_records = desired.ports.get(id).unwrap_or(&no_ports);
            (*id, Net::next(self.nets.get(id), only_ports_changed, topology, port_records, cluster))
        };
        topologies.all.iter().map(next_net).collect()
    }
}

impl photon_records::Plan<DesiredState> for Plan {
    fn next(&self, desired: &DesiredState) -> Self {
        let cluster = self.cluster.next(&desired.hosts).map_or_else(|| Arc::clone(&self.cluster), Arc::new);
        let topologies = self.topologies.next(desired);
        let nets = self.next_nets(&topologies, &cluster, desired);
        let groups = self.groups.next(desired);
        let by_vni = |(id, topology): (&Uuid, &Arc<Topology>)| {
            nets.get(id).map(|net| (topology.vni, (Arc::clone(topology), Arc::clone(net))))
        };
        let mut needed: BTreeMap<Vni, _> = topologies.all.iter().filter_map(by_vni).collect();
        let mut fabric = Fabric {
            networks: needed.iter().map(|(vni, (_, net))| (*vni, Arc::clone(&net.network))).collect(),
            groups: groups
                .all
                .iter()
                .map(|(id, resolved_group)| (*id, Arc::clone(&resolved_group.group)))
                .collect(),
        };
        if topologies.all.values().any(|topology| topology.has_hosts) {
            fabric.groups.insert(hosts::GROUP_ID, Arc::clone(&hosts::GROUP));
        }
        let (reachable, targets) = reachable_networks(&needed, &fabric);
        let target = |(vni, addresses): (Vni, BTreeSet<IpAddr>)| {
            let (_, net) = needed.get(&vni)?;
            Some((vni, (Arc::clone(net), addresses)))
        };
        let targets = targets.into_iter().filter_map(target).collect();
        needed.retain(|vni, _| reachable.contains(vni));
        let mut sets: BTreeMap<&BTreeSet<Uuid>, bool> = BTreeMap::new();
        for (set, members) in needed.values().flat_map(|(_, net)| &net.sets) {
            *sets.entry(set).or_default() |= members.local > 0;
        }
        let sets = sets::compile(&self.sets, &sets, &groups, &fabric);
        let next = Self {
            version: desired.version,
            projects: desired.projects.clone(),
            access: desired.access.clone(),
            budgets: desired.budgets.clone(),
            peers: cluster.peer_addresses(),
            outdated: BTreeMap::new(),
            fabric,
            needed,
            targets,
            cluster,
            topologies,
            nets,
            groups,
            sets,
        };
        Self { outdated: outdated::ports(&next, desired), ..next }
    }
}

/// Individually needed addresses, by VNI.
type Targets = BTreeMap<Vni, BTreeSet<IpAddr>>;

/// Returns the networks that local ports are in or have routes to, and the addresses needed from other
/// networks, such as the targets of reachable floating IPs.
fn reachable_networks(
    nets: &BTreeMap<Vni, (Arc<Topology>, Arc<Net>)>,
    fabric: &Fabric,
) -> (BTreeSet<Vni>, Targets) {
    let local = nets.iter().filter(|(_, (_, net))| !net.plugs.is_empty()).map(|(vni, _)| *vni);
    let mut reachable: BTreeSet<Vni> = local.collect();
    let network = |vni: &Vni| fabric.networks.get(vni);
    let routes = reachable.iter().filter_map(network).flat_map(|network| network.routes.values());
    let next = routes.filter_map(|hop| match *hop {
        Hop::Network(next) | Hop::Outside { network: next, .. } => Some(next),
        Hop::Port(_) => None,
    });
    let next: Vec<Vni> = next.collect();
    reachable.extend(next);
    // The provider delivers a routed prefix to one node, which need not have any of its guests.
    reachable.extend(nets.contains_key(&ROUTED_NETWORK).then_some(ROUTED_NETWORK));
    // The LAN may deliver traffic for a routed subnet to any node.
    let physical = nets.iter().filter(|(_, (topology, _))| topology.physical.is_some());
    let uplinks = physical.clone().filter(|(vni, _)| reachable.contains(vni));
    let routed: Vec<Vni> = uplinks.flat_map(|(_, (topology, _))| topology.routed.iter().copied()).collect();
    reachable.extend(routed);
    let floats = reachable.iter().filter_map(network).flat_map(|network| network.floats.values());
    let mut targets = Targets::new();
    for float in floats.filter(|float| !reachable.contains(&float.network)) {
        targets.entry(float.network).or_default().insert(float.address);
    }
    // Every node forwards replies that arrive for a router's source NAT address.
    let unreachable_with_routers =
        physical.filter(|(vni, (topology, _))| !reachable.contains(vni) && !topology.router_ports.is_empty());
    for (vni, (topology, _)) in unreachable_with_routers {
        targets.entry(*vni).or_default().extend(&topology.gateways);
    }
    (reachable, targets)
}

#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod tests;
