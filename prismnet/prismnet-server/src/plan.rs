//! A node's desired state: the interface between the records and the kernel.
//!
//! A [`Plan`] is made of the records by a pure function, and does not change any more. What is the same as in the plan before is the same
//! object, so that a change costs as much as it changes, and whoever works by plans finds out what is new by comparing pointers. Networks come from
//! `outline` (without ports) and `net` (with them), security groups from `groups` and `sets`.
//!
//! The plan has all networks of the cloud, but tables are made only for what somebody here can reach, or be reached by.

mod claims;
mod groups;
pub(crate) mod hosts;
mod net;
mod outdated;
mod plug;
mod sets;
mod site;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use metadata_store::Version;
use prismnet_fabric::{
    Fabric, Hop, Vni,
    rows::{Block, Part, Rows},
};
use uuid::Uuid;

use self::{groups::Groups, sets::Sets, topology::Topologies};
pub(crate) use self::{groups::port_range, net::Net, plug::Plug, site::Site, topology::Topology};
use crate::{
    access::AccessState,
    budget::Budgets,
    desired_state::{DesiredState, Records, Shared},
};

/// All that a machine handles packets by.
#[derive(Debug)]
pub(crate) struct Plan {
    /// Of the last change that is in it; 0: nothing is known yet.
    pub(crate) version: Version,
    pub(crate) fabric: Fabric,
    /// Networks that matter here, by their numbers.
    pub(crate) needed: BTreeMap<Vni, (Arc<Topology>, Arc<Net>)>,
    /// Networks of which only those addresses matter here that floating IPs stand for.
    pub(crate) targets: BTreeMap<Vni, (Arc<Net>, BTreeSet<IpAddr>)>,
    /// The projects of ports, networks and security groups.
    pub(crate) projects: Records<String>,
    pub(crate) access: Shared<AccessState>,
    pub(crate) budgets: Shared<Budgets>,
    /// Where other machines get packets.
    pub(crate) machines: BTreeSet<IpAddr>,
    /// Ports that this program cannot read as they are wanted, and what is to be said of them.
    pub(crate) outdated: BTreeMap<Uuid, String>,
    site: Arc<Site>,
    outlines: Topologies,
    /// By their ids.
    nets: BTreeMap<Uuid, Arc<Net>>,
    groups: Groups,
    sets: Sets,
}

impl Plan {
    /// A plan without anything.
    pub(crate) fn new(site: Site) -> Self {
        Self {
            version: Version::ABSENT,
            fabric: Fabric::default(),
            needed: BTreeMap::new(),
            targets: BTreeMap::new(),
            projects: Records::default(),
            access: Shared::default(),
            budgets: Shared::default(),
            machines: BTreeSet::new(),
            outdated: BTreeMap::new(),
            site: Arc::new(site),
            outlines: Topologies::default(),
            nets: BTreeMap::new(),
            groups: Groups::default(),
            sets: Sets::new(),
        }
    }

    /// The ports that are plugged in here, by their ids.
    pub(crate) fn plugs(&self) -> impl Iterator<Item = (Uuid, &Arc<Plug>)> {
        self.nets.values().flat_map(|net| &net.plugs).map(|(id, plug)| (*id, plug))
    }

    /// What the security groups of those ports allow.
    pub(crate) fn rules(&self) -> impl Iterator<Item = (Part, &Arc<Rows>)> {
        self.sets.values().map(|allowed| (allowed.part, &allowed.rows))
    }

    /// All networks without their ports, by ID.
    pub(crate) fn topologies(&self) -> &BTreeMap<Uuid, Arc<Topology>> {
        &self.outlines.all
    }

    /// The projects that own rule sets and networks.
    pub(crate) fn owners(&self) -> BTreeMap<Part, &str> {
        let sets = self.sets.iter().filter_map(|(set, allowed)| Some((allowed.part, set.first()?)));
        let networks = self.outlines.all.iter().map(|(id, topology)| (Part::Network(topology.vni), id));
        sets.chain(networks).filter_map(|(part, id)| Some((part, self.projects.get(id)?.as_str()))).collect()
    }

    /// Whose packets between machines count: those of all machines, if there are others. No guest gets through to these addresses with such packets.
    pub(crate) fn tunnels(&self) -> BTreeSet<IpAddr> {
        let own = (!self.machines.is_empty()).then_some(self.site.address);
        self.machines.iter().copied().chain(own).collect()
    }

    /// The next node in the ring of all.
    pub(crate) fn successor(&self) -> Option<IpAddr> {
        self.machines.range(self.site.address..).chain(&self.machines).next().copied()
    }

    /// The names of all nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.site.hosts.keys()
    }

    /// The floating IPs that have names in FlashDNS.
    pub(crate) fn dns_names(&self) -> photon_addresses::dns::Names {
        let mut names = photon_addresses::dns::Names::new();
        for floating in self.outlines.floating_ips.values().filter(|floating| !floating.dns_name.is_empty()) {
            names.entry(floating.dns_name.clone()).or_default().insert(floating.address);
        }
        names
    }

    /// Which ports other machines give out of addresses that guests share outside.
    pub(crate) fn blocks(&self) -> &BTreeMap<u32, Block> {
        &self.site.blocks
    }

    fn nets(
        &self,
        outlines: &Topologies,
        site: &Arc<Site>,
        wanted: &DesiredState,
    ) -> BTreeMap<Uuid, Arc<Net>> {
        let none = Records::default();
        let net = |(id, outline): (&Uuid, &Arc<Topology>)| {
            let known = self.outlines.all.get(id).is_some_and(|known| Arc::ptr_eq(known, outline));
            let is_framed = known && Arc::ptr_eq(site, &self.site);
            let source = wanted.ports.get(id).unwrap_or(&none);
            (*id, Net::next(self.nets.get(id), is_framed, outline, source, site))
        };
        outlines.all.iter().map(net).collect()
    }
}

impl photon_records::Plan<DesiredState> for Plan {
    fn next(&self, wanted: &DesiredState) -> Self {
        let site = self.site.next(&wanted.hosts).map_or_else(|| Arc::clone(&self.site), Arc::new);
        let outlines = self.outlines.next(wanted);
        let nets = self.nets(&outlines, &site, wanted);
        let groups = self.groups.next(wanted);
        let by_number = |(id, outline): (&Uuid, &Arc<Topology>)| {
            nets.get(id).map(|net| (outline.vni, (Arc::clone(outline), Arc::clone(net))))
        };
        let mut needed: BTreeMap<Vni, _> = outlines.all.iter().filter_map(by_number).collect();
        let mut fabric = Fabric {
            networks: needed.iter().map(|(vni, (_, net))| (*vni, Arc::clone(&net.network))).collect(),
            groups: groups.all.iter().map(|(id, known)| (*id, Arc::clone(&known.group))).collect(),
        };
        if outlines.all.values().any(|outline| outline.has_hosts) {
            fabric.groups.insert(hosts::GROUP_ID, Arc::clone(&hosts::GROUP));
        }
        let (reached, targets) = reached(&needed, &fabric);
        let target = |(vni, addresses): (Vni, BTreeSet<IpAddr>)| {
            let (_, net) = needed.get(&vni)?;
            Some((vni, (Arc::clone(net), addresses)))
        };
        let targets = targets.into_iter().filter_map(target).collect();
        needed.retain(|vni, _| reached.contains(vni));
        let mut sets: BTreeMap<&BTreeSet<Uuid>, bool> = BTreeMap::new();
        for (set, members) in needed.values().flat_map(|(_, net)| &net.sets) {
            *sets.entry(set).or_default() |= members.here > 0;
        }
        let sets = sets::next(&self.sets, &sets, &groups, &fabric);
        let next = Self {
            version: wanted.version,
            projects: wanted.projects.clone(),
            access: wanted.access.clone(),
            budgets: wanted.budgets.clone(),
            machines: site.others(),
            outdated: BTreeMap::new(),
            fabric,
            needed,
            targets,
            site,
            outlines,
            nets,
            groups,
            sets,
        };
        Self { outdated: outdated::ports(&next, wanted), ..next }
    }
}

/// Addresses that matter, by their networks.
type Targets = BTreeMap<Vni, BTreeSet<IpAddr>>;

/// The networks of ports here and those where their routes lead; and in others, the addresses that floating IPs there stand for.
fn reached(nets: &BTreeMap<Vni, (Arc<Topology>, Arc<Net>)>, fabric: &Fabric) -> (BTreeSet<Vni>, Targets) {
    let own = nets.iter().filter(|(_, (_, net))| !net.plugs.is_empty()).map(|(vni, _)| *vni);
    let mut reached: BTreeSet<Vni> = own.collect();
    let network = |vni: &Vni| fabric.networks.get(vni);
    let routes = reached.iter().filter_map(network).flat_map(|network| network.routes.values());
    let next = routes.filter_map(|hop| match *hop {
        Hop::Network(next) | Hop::Outside { network: next, .. } => Some(next),
        Hop::Port(_) => None,
    });
    let next: Vec<Vni> = next.collect();
    reached.extend(next);
    // The LAN may send what is for a routed subnet to any node.
    let physical = nets.iter().filter(|(_, (outline, _))| outline.physical.is_some());
    let uplinks = physical.clone().filter(|(vni, _)| reached.contains(vni));
    let routed: Vec<Vni> = uplinks.flat_map(|(_, (outline, _))| outline.routed.iter().copied()).collect();
    reached.extend(routed);
    let floats = reached.iter().filter_map(network).flat_map(|network| network.floats.values());
    let mut targets = Targets::new();
    for float in floats.filter(|float| !reached.contains(&float.network)) {
        targets.entry(float.network).or_default().insert(float.address);
    }
    // Every node passes on answers to the addresses that routers share.
    for (vni, (outline, _)) in
        physical.filter(|(vni, (outline, _))| !reached.contains(vni) && !outline.routers.is_empty())
    {
        targets.entry(*vni).or_default().extend(&outline.gateways);
    }
    (reached, targets)
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
