//! Networks without their ports: gateway addresses, routes and floating IPs. Pure.
//!
//! All topologies are rebuilt when a network, subnet, router or floating IP changes, or a node's IPv6
//! address, which is rare.

mod routers;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use ipnet::IpNet;
use prismnet_fabric::{
    Float, Hop, Vni,
    reserved::{NAT_NETWORK, ROUTED_NETWORK},
};
use uuid::Uuid;

use super::hosts::{NAT_GUESTS, NAT_HOST};
use crate::{
    access::AccessState,
    desired_state::{DesiredState, Records, Shared},
    metadata::records::{
        FloatingIpRecord, LanRecord, NetworkRecord, PhysicalRecord, RouteRecord, RouterRecord, SubnetRecord,
    },
};

/// The key of the topology of [`ROUTED_NETWORK`]. No network has such a small ID.
const ROUTED_ID: Uuid = Uuid::from_u128(1);
const ETHERNET_MTU: u16 = 1_500;

/// A network without its ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) vni: Vni,
    pub(crate) mtu: u16,
    /// The DNS domain of the ports' names. If empty, the cloud's domain is used.
    pub(crate) dns_domain: String,
    pub(super) is_enabled: bool,
    /// Flow logging is disabled.
    pub(super) is_unrecorded: bool,
    /// The underlying physical network, or `None` for an overlay network.
    pub(crate) physical: Option<PhysicalRecord>,
    /// Set if the guests are directly on a LAN.
    pub(crate) lan: Option<LanRecord>,
    pub(crate) subnets: BTreeMap<Uuid, Arc<SubnetRecord>>,
    /// Gateway addresses that the data plane responds on.
    pub(super) gateways: BTreeSet<IpAddr>,
    pub(super) routes: BTreeMap<IpNet, Hop>,
    pub(super) floats: BTreeMap<IpAddr, Float>,
    /// Router ports. The data plane responds on their addresses.
    pub(super) router_ports: BTreeSet<Uuid>,
    /// Ports that exist only to reserve the addresses of floating IPs.
    pub(super) floating_ip_ports: BTreeSet<Uuid>,
    /// Every node has a port in it.
    pub(super) has_hosts: bool,
    /// The external next hops of routers' static routes, by destination. `None` means the default gateway or
    /// an on-link destination.
    pub(crate) next_hops: BTreeMap<IpNet, Option<IpAddr>>,
    /// For an external network: the networks that are reachable from it without NAT.
    pub(crate) routed: BTreeSet<Vni>,
    /// The addresses that nodes have in its routed subnets.
    pub(crate) node_addresses: BTreeSet<IpAddr>,
}

/// The topologies of all networks, and the records that they were built from.
#[derive(Debug, Default)]
pub(super) struct Topologies {
    /// Keyed by network ID.
    pub(super) all: BTreeMap<Uuid, Arc<Topology>>,
    networks: Records<NetworkRecord>,
    subnets: Records<SubnetRecord>,
    routers: Records<RouterRecord>,
    pub(super) floating_ips: Records<FloatingIpRecord>,
    access: Shared<AccessState>,
    /// The nodes' IPv6 addresses, from `access`.
    node_addresses: Arc<BTreeSet<IpAddr>>,
}

/// Returns `0.0.0.0/0` or `::/0`, depending on the family of `address`.
pub(super) fn default_prefix(address: IpAddr) -> IpNet {
    let unspecified: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    IpNet::new(unspecified, 0).unwrap_or_default()
}

impl Topologies {
    /// Builds the topologies for `desired`, reusing the unchanged ones.
    pub(super) fn next(&self, desired: &DesiredState) -> Self {
        let DesiredState { networks, subnets, routers, floating_ips, access, .. } = desired;
        let node_addresses = match self.access.ptr_eq(access) {
            true => Arc::clone(&self.node_addresses),
            false => Arc::new(access.node_addresses().into_iter().filter(IpAddr::is_ipv6).collect()),
        };
        let is_unchanged = self.node_addresses == node_addresses
            && self.networks.ptr_eq(networks)
            && self.subnets.ptr_eq(subnets)
            && self.routers.ptr_eq(routers)
            && self.floating_ips.ptr_eq(floating_ips);
        let all = if is_unchanged { self.all.clone() } else { self.rebuild(desired, &node_addresses) };
        Self {
            all,
            networks: networks.clone(),
            subnets: subnets.clone(),
            routers: routers.clone(),
            floating_ips: floating_ips.clone(),
            access: access.clone(),
            node_addresses,
        }
    }

    fn rebuild(
        &self,
        desired: &DesiredState,
        node_addresses: &BTreeSet<IpAddr>,
    ) -> BTreeMap<Uuid, Arc<Topology>> {
        let mut topologies: BTreeMap<Uuid, Topology> =
            desired.networks.iter().map(|(id, record)| (*id, Topology::new(record))).collect();
        for (id, subnet) in desired.subnets.iter() {
            if let Some(topology) = topologies.get_mut(&subnet.network) {
                topology.add_subnet(*id, subnet);
            }
        }
        for router in desired.routers.values() {
            routers::connect(router, desired, &mut topologies);
        }
        for (id, _) in desired.networks.iter().filter(|(_, record)| record.has_nat) {
            topologies.entry(Uuid::nil()).or_insert_with(Topology::nat);
            if let Some(topology) = topologies.get_mut(id) {
                let nat_hop = Hop::Outside { network: NAT_NETWORK, from: Some(NAT_GUESTS) };
                topology.routes.entry(default_prefix(NAT_HOST)).or_insert(nat_hop);
            }
        }
        for subnet in desired.subnets.values().filter(|subnet| subnet.is_routed) {
            add_routed_subnet(subnet, node_addresses, &mut topologies);
        }
        for floating_ip in desired.floating_ips.values() {
            add_floating_ip(floating_ip, desired, &mut topologies);
        }
        let reuse_unchanged = |(id, topology): (Uuid, Topology)| {
            let previous = self.all.get(&id).filter(|previous| ***previous == topology);
            (id, previous.cloned().unwrap_or_else(|| Arc::new(topology)))
        };
        topologies.into_iter().map(reuse_unchanged).collect()
    }
}

impl Topology {
    fn new(record: &NetworkRecord) -> Self {
        let on_lan = Hop::Outside { network: record.vni, from: None };
        let families: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let lan_routes = families.into_iter().filter(|_| record.lan.is_some());
        Self {
            routes: lan_routes.map(|family| (default_prefix(family), on_lan)).collect(),
            lan: record.lan.clone(),
            vni: record.vni,
            mtu: record.mtu,
            dns_domain: record.dns_domain.clone(),
            is_enabled: record.is_enabled,
            is_unrecorded: record.is_unrecorded,
            physical: record.physical.clone(),
            has_hosts: record.has_hosts,
            ..Self::default()
        }
    }

    /// Returns the external network whose uplink is the node's own IP stack. Its MTU is unlimited because the
    /// stack enforces the real one.
    fn nat() -> Self {
        Self {
            vni: NAT_NETWORK,
            mtu: u16::MAX,
            is_enabled: true,
            gateways: [NAT_GUESTS].into(),
            routes: [(default_prefix(NAT_HOST), Hop::Outside { network: NAT_NETWORK, from: Some(NAT_HOST) })]
                .into(),
            ..Self::default()
        }
    }

    fn add_subnet(&mut self, id: Uuid, subnet: &Arc<SubnetRecord>) {
        if self.physical.is_some() {
            // The gateway and all addresses without a port are on the LAN.
            let network = self.vni;
            let outside = |next_hop| Hop::Outside { network, from: next_hop };
            self.routes.insert(subnet.cidr.trunc(), outside(None));
            self.routes
                .extend(subnet.gateway.map(|gateway| (default_prefix(gateway), outside(Some(gateway)))));
        } else {
            self.gateways.extend(subnet.gateway);
        }
        for RouteRecord { destination, next_hop } in &subnet.routes {
            // Guests send all frames to the network's MAC address, so the data plane needs the route too.
            if subnet.cidr.contains(next_hop) && subnet.gateway != Some(*next_hop) {
                self.routes.insert(destination.trunc(), Hop::Port(*next_hop));
            }
        }
        self.subnets.insert(id, Arc::clone(subnet));
    }
}

/// Routes a subnet through the external network that stands for each node's IPv6 default route. That network
/// has no gateway, so the node's routing table selects the next hop.
fn add_routed_subnet(
    subnet: &SubnetRecord,
    node_addresses: &BTreeSet<IpAddr>,
    topologies: &mut BTreeMap<Uuid, Topology>,
) {
    let Some(topology) = topologies.get_mut(&subnet.network).filter(|topology| topology.physical.is_none())
    else {
        return;
    };
    let outside = Hop::Outside { network: ROUTED_NETWORK, from: None };
    topology.routes.entry(default_prefix(subnet.cidr.addr())).or_insert(outside);
    for address in node_addresses.iter().filter(|address| subnet.cidr.contains(*address)) {
        topology.routes.insert((*address).into(), outside);
        topology.node_addresses.insert(*address);
    }
    let vni = topology.vni;
    let external = topologies.entry(ROUTED_ID).or_insert_with(|| Topology {
        vni: ROUTED_NETWORK,
        mtu: ETHERNET_MTU,
        is_enabled: true,
        physical: Some(PhysicalRecord { name: String::new(), vlan: None }),
        ..Topology::default()
    });
    external.routes.insert(subnet.cidr.trunc(), Hop::Network(vni));
    external.routed.insert(vni);
}

fn add_floating_ip(
    floating_ip: &FloatingIpRecord,
    desired: &DesiredState,
    topologies: &mut BTreeMap<Uuid, Topology>,
) {
    let target = floating_ip.target.and_then(|target| {
        let is_router_enabled = desired.routers.get(&target.router).is_none_or(|router| router.is_enabled);
        let network = topologies.get(&desired.network_of(target.port)?)?.vni;
        is_router_enabled.then_some(Float { network, address: target.address })
    });
    if let Some(external) = topologies.get_mut(&floating_ip.network) {
        external.floating_ip_ports.insert(floating_ip.holder);
        external.floats.extend(target.map(|target| (floating_ip.address, target)));
    }
}
