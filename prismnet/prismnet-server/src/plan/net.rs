//! Networks with their ports. Pure.
//!
//! A change of one port leaves all others as they are, however many there are.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use prismnet_fabric::{Hop, Network, PersistentMap, Port};
use uuid::Uuid;

use super::{
    claims::{self, Claims},
    hosts,
    plug::Plug,
    site::Site,
    topology::{Topology, everywhere},
};
use crate::{desired_state::Records, metadata::records::PortRecord};

/// A network as this machine sees it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Net {
    pub(crate) network: Arc<Network>,
    /// The ports that are plugged in here.
    pub(crate) plugs: PersistentMap<Plug>,
    /// The sets of security groups that its ports are in.
    pub(super) sets: BTreeMap<BTreeSet<Uuid>, Members>,
    /// Ports that have the address of a gateway, and so forward what is for others.
    forwarders: BTreeMap<Uuid, IpAddr>,
    /// Who has the addresses that ports share.
    pub(crate) claims: Claims,
    claimants: BTreeSet<Uuid>,
    /// The ports with their own addresses alone.
    unclaimed: PersistentMap<Port>,
    /// What it was made of.
    source: Records<PortRecord>,
}

/// How many ports are in a set of security groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Members {
    pub(super) all: usize,
    /// Of those that are plugged in here.
    pub(super) here: usize,
}

impl Net {
    /// A network as it is now. `before` is what it was; if `is_framed`, only its ports may have changed since. What is the same is the same object.
    pub(super) fn next(
        before: Option<&Arc<Self>>,
        is_framed: bool,
        outline: &Topology,
        source: &Records<PortRecord>,
        site: &Site,
    ) -> Arc<Self> {
        let framed = before.filter(|_| is_framed);
        if let Some(same) = framed.filter(|before| before.source.is(source)) {
            return Arc::clone(same);
        }
        let mut next = framed.map(|before| Self::clone(before)).unwrap_or_default();
        let mut ports = next.unclaimed.clone();
        if framed.is_none() && outline.has_hosts {
            for (address, node) in hosts::addresses(site.hosts.keys()) {
                let (id, record) = hosts::port(outline.vni, address, node);
                ports.insert(id, Arc::new(next.add((id, &record), before, outline, site)));
            }
        }
        let known = mem::replace(&mut next.source, source.clone());
        for (id, old, new) in known.changes(source) {
            if old.is_some() {
                next.forget(id, ports.remove(&id));
            }
            if let Some(record) = new.filter(|_| !outline.is_own(id)) {
                let port = next.add((id, record), before, outline, site);
                let same = before.and_then(|before| before.network.ports.get(&id));
                ports.insert(
                    id,
                    same.filter(|same| ***same == port).cloned().unwrap_or_else(|| Arc::new(port)),
                );
            }
        }
        next.unclaimed = ports.clone();
        next.claims = claims::decide(&next.claimants, source, outline);
        for (address, (_, id)) in &next.claims {
            if let Some(mut port) = ports.get(id).cloned() {
                Arc::make_mut(&mut port).addresses.insert(*address);
                ports.insert(*id, port);
            }
        }
        let network = next.network(outline, ports);
        let same = before.map(|before| &before.network).filter(|before| ***before == network);
        next.network = same.cloned().unwrap_or_else(|| Arc::new(network));
        Arc::new(next)
    }

    /// All of its ports, wherever they are.
    pub(crate) fn ports(&self) -> &PersistentMap<PortRecord> {
        &self.source
    }

    fn add(
        &mut self,
        (id, record): (Uuid, &PortRecord),
        before: Option<&Arc<Self>>,
        outline: &Topology,
        site: &Site,
    ) -> Port {
        let plug = Plug::new(id, record, &site.name, outline);
        if record.is_guarded {
            let members = self.sets.entry(record.groups.clone()).or_default();
            members.all += 1;
            members.here += usize::from(plug.is_some());
        }
        if let Some(plug) = plug {
            let same = before.and_then(|before| before.plugs.get(&id)).filter(|same| ***same == plug);
            self.plugs.insert(id, same.cloned().unwrap_or_else(|| Arc::new(plug)));
        }
        let addresses: BTreeSet<IpAddr> = record.addresses.iter().map(|own| own.address).collect();
        self.claimants.extend((!record.claims.is_empty()).then_some(id));
        let gateway = addresses.iter().find(|address| outline.gateways.contains(*address));
        self.forwarders.extend(gateway.map(|gateway| (id, *gateway)));
        Port {
            is_enabled: record.is_enabled,
            mac: record.mac,
            addresses,
            pairs: record.pairs.iter().map(|pair| (pair.prefix, pair.mac)).collect(),
            groups: record.is_guarded.then(|| record.groups.clone()),
            machine: record
                .binding
                .as_ref()
                .and_then(|binding| site.address_of(&binding.machine))
                .or_else(|| record.alias.map(|_| site.address)),
        }
    }

    fn forget(&mut self, id: Uuid, port: Option<Arc<Port>>) {
        let is_here = self.plugs.remove(&id).is_some();
        self.forwarders.remove(&id);
        self.claimants.remove(&id);
        let Some(groups) = port.as_ref().and_then(|port| port.groups.as_ref()) else { return };
        if let Some(members) = self.sets.get_mut(groups) {
            members.all -= 1;
            members.here -= usize::from(is_here);
            if members.all == 0 {
                self.sets.remove(groups);
            }
        }
    }

    fn network(&self, outline: &Topology, ports: PersistentMap<Port>) -> Network {
        let routers = outline.routers.iter().filter_map(|port| self.source.get(port));
        let mut gateways: BTreeSet<IpAddr> =
            routers.flat_map(|port| &port.addresses).map(|own| own.address).collect();
        gateways.extend(&outline.gateways);
        let mut routes = outline.routes.clone();
        for forwarder in self.forwarders.values() {
            gateways.remove(forwarder);
            routes.entry(everywhere(*forwarder)).or_insert(Hop::Port(*forwarder));
        }
        for subnet in outline.subnets.values().map(|subnet| subnet.cidr.trunc()) {
            // What is for nobody in the network goes nowhere, and least of all outside.
            if routes.keys().any(|prefix: &IpNet| prefix.contains(&subnet)) {
                routes.entry(subnet).or_insert(Hop::Network(outline.vni));
            }
        }
        Network {
            is_enabled: outline.is_enabled,
            mtu: outline.mtu,
            ports,
            gateways,
            routes,
            floats: outline.floats.clone(),
            is_unrecorded: outline.is_unrecorded,
        }
    }
}

impl Topology {
    /// Whether a port is the network's own, and nobody's.
    fn is_own(&self, port: Uuid) -> bool {
        self.routers.contains(&port) || self.holders.contains(&port)
    }
}
