//! Networks without their ports: where they answer themselves, and where their packets go on. Pure.
//!
//! All of it is made anew when a network, a subnet, a router or a floating IP has changed, which is rare.

mod routers;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use ipnet::IpNet;
use prismnet_fabric::{Float, Hop, Vni, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::hosts::{NAT_GUESTS, NAT_HOST};
use crate::{
    desired_state::{DesiredState, Records},
    metadata::records::{
        FloatingIpRecord, NetworkRecord, PhysicalRecord, RouteRecord, RouterRecord, SubnetRecord,
    },
};

/// A network without its ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) vni: Vni,
    pub(crate) mtu: u16,
    /// Where names of its ports are; empty: in the cloud's own domain.
    pub(crate) dns_domain: String,
    pub(super) is_enabled: bool,
    /// Nobody writes down which flows its ports have.
    pub(super) is_unrecorded: bool,
    /// What it is a part of; `None`: it is the cloud's own.
    pub(crate) physical: Option<PhysicalRecord>,
    pub(crate) subnets: BTreeMap<Uuid, Arc<SubnetRecord>>,
    /// Where the network answers itself.
    pub(super) gateways: BTreeSet<IpAddr>,
    pub(super) routes: BTreeMap<IpNet, Hop>,
    pub(super) floats: BTreeMap<IpAddr, Float>,
    /// Ports at whose addresses the network answers, since they are those of routers.
    pub(super) routers: BTreeSet<Uuid>,
    /// Ports that are there only so that nobody else gets their addresses.
    pub(super) holders: BTreeSet<Uuid>,
    /// Every node has a port in it.
    pub(super) has_hosts: bool,
    /// The gateways outside that routers' routes lead to; `None`: the usual one, or a neighbour.
    pub(crate) next_hops: BTreeMap<IpNet, Option<IpAddr>>,
    /// Of an external network: the networks that are reached from it without NAT.
    pub(crate) routed: BTreeSet<Vni>,
}

/// The outlines of all networks, and what they were made of.
#[derive(Debug, Default)]
pub(super) struct Topologies {
    /// By the networks' ids.
    pub(super) all: BTreeMap<Uuid, Arc<Topology>>,
    networks: Records<NetworkRecord>,
    subnets: Records<SubnetRecord>,
    routers: Records<RouterRecord>,
    pub(super) floating_ips: Records<FloatingIpRecord>,
}

/// What stands for all addresses of an address's family.
pub(super) fn everywhere(address: IpAddr) -> IpNet {
    let unspecified: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    IpNet::new(unspecified, 0).unwrap_or_default()
}

impl Topologies {
    /// Those after these; the same ones where nothing has changed.
    pub(super) fn next(&self, wanted: &DesiredState) -> Self {
        let DesiredState { networks, subnets, routers, floating_ips, .. } = wanted;
        let is_same = self.networks.is(networks)
            && self.subnets.is(subnets)
            && self.routers.is(routers)
            && self.floating_ips.is(floating_ips);
        let all = if is_same { self.all.clone() } else { self.made(wanted) };
        Self {
            all,
            networks: networks.clone(),
            subnets: subnets.clone(),
            routers: routers.clone(),
            floating_ips: floating_ips.clone(),
        }
    }

    fn made(&self, wanted: &DesiredState) -> BTreeMap<Uuid, Arc<Topology>> {
        let mut all: BTreeMap<Uuid, Topology> =
            wanted.networks.iter().map(|(id, record)| (*id, Topology::new(record))).collect();
        for (id, subnet) in wanted.subnets.iter() {
            if let Some(outline) = all.get_mut(&subnet.network) {
                outline.add(*id, subnet);
            }
        }
        for router in wanted.routers.values() {
            routers::connect(router, wanted, &mut all);
        }
        for (id, _) in wanted.networks.iter().filter(|(_, record)| record.has_nat) {
            all.entry(Uuid::nil()).or_insert_with(Topology::nat);
            if let Some(outline) = all.get_mut(id) {
                outline
                    .routes
                    .entry(everywhere(NAT_HOST))
                    .or_insert(Hop::Outside { network: NAT_NETWORK, from: Some(NAT_GUESTS) });
            }
        }
        for floating in wanted.floating_ips.values() {
            add_float(floating, wanted, &mut all);
        }
        let same = |(id, outline): (Uuid, Topology)| {
            let before = self.all.get(&id).filter(|before| ***before == outline);
            (id, before.cloned().unwrap_or_else(|| Arc::new(outline)))
        };
        all.into_iter().map(same).collect()
    }
}

impl Topology {
    fn new(record: &NetworkRecord) -> Self {
        Self {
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

    /// The external network whose uplink is the node's own IP stack. That knows what fits from there on.
    fn nat() -> Self {
        Self {
            vni: NAT_NETWORK,
            mtu: u16::MAX,
            is_enabled: true,
            gateways: [NAT_GUESTS].into(),
            routes: [(everywhere(NAT_HOST), Hop::Outside { network: NAT_NETWORK, from: Some(NAT_HOST) })]
                .into(),
            ..Self::default()
        }
    }

    fn add(&mut self, id: Uuid, subnet: &Arc<SubnetRecord>) {
        if self.physical.is_some() {
            // Whom nobody here is lives outside, and so does the gateway.
            let network = self.vni;
            let outside = |next| Hop::Outside { network, from: next };
            self.routes.insert(subnet.cidr.trunc(), outside(None));
            self.routes.extend(subnet.gateway.map(|gateway| (everywhere(gateway), outside(Some(gateway)))));
        } else {
            self.gateways.extend(subnet.gateway);
        }
        for RouteRecord { destination, next_hop } in &subnet.routes {
            // Guests send everything to the network, which has to know the route as well.
            if subnet.cidr.contains(next_hop) && subnet.gateway != Some(*next_hop) {
                self.routes.insert(destination.trunc(), Hop::Port(*next_hop));
            }
        }
        self.subnets.insert(id, Arc::clone(subnet));
    }
}

fn add_float(floating: &FloatingIpRecord, wanted: &DesiredState, all: &mut BTreeMap<Uuid, Topology>) {
    let target = floating.target.and_then(|target| {
        let is_on = wanted.routers.get(&target.router).is_none_or(|router| router.is_enabled);
        let network = all.get(&wanted.network_of(target.port)?)?.vni;
        is_on.then_some(Float { network, address: target.address })
    });
    if let Some(external) = all.get_mut(&floating.network) {
        external.holders.insert(floating.holder);
        external.floats.extend(target.map(|target| (floating.address, target)));
    }
}
