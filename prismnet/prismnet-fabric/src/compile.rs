//! Compiles networks and security groups into rows of the kernel's tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{
    Device, Fabric, Float, Hop, LocalState, Mac, Network, Port, Vni,
    lists::Lists,
    rows::{self, Endpoint, NextHop, Rows, SetNumber, Site},
    sets::set_number,
};

impl Fabric {
    /// Compiles a set of security groups into the rows of [`rows::Part::Set`]. `sets` lists every set of
    /// groups that any port uses.
    ///
    /// Adding or removing ports does not change these rows. A prefix inherits everything that wider prefixes
    /// allow, so it needs service rows for all rules that cover it.
    pub fn set_rows(&self, set: &BTreeSet<Uuid>, sets: &BTreeSet<BTreeSet<Uuid>>) -> Rows {
        self.bounded_set_rows(set, sets, usize::MAX).unwrap_or_default()
    }

    /// Like [`Self::set_rows`], but returns `None` as soon as the rules expand to more than `entries_max`
    /// entries.
    pub fn bounded_set_rows(
        &self,
        set: &BTreeSet<Uuid>,
        sets: &BTreeSet<BTreeSet<Uuid>>,
        entries_max: usize,
    ) -> Option<Rows> {
        let groups = set.iter().filter_map(|id| self.groups.get(id));
        let rules = groups.flat_map(|group| &group.rules).collect();
        let mut lists = Lists::new(set_number(Some(set)), rules, entries_max);
        let remotes = lists.remotes();
        let peers = lists.peers(sets);
        lists.is_complete().then(|| Rows { services: lists.services(), remotes, peers, ..Rows::default() })
    }

    /// Returns all of a node's rows for a network, including those of its ports.
    pub fn network_rows(&self, vni: Vni, local: &LocalState) -> Rows {
        let Some(network) = self.networks.get(&vni) else { return Rows::default() };
        let mut combined = network.own_rows(vni, local);
        for chunk in network.ports.chunks() {
            let Rows { endpoints, sources, ports, .. } = network.port_rows(vni, chunk, local);
            combined.endpoints.extend(endpoints);
            combined.sources.extend(sources);
            combined.ports.extend(ports);
        }
        combined
    }
}

impl Network {
    /// Returns a node's rows for [`rows::Part::Network`], which exclude the ports. A disabled network has no
    /// rows.
    pub fn own_rows(&self, vni: Vni, local: &LocalState) -> Rows {
        if !self.is_enabled {
            return Rows::default();
        }
        let site = Site { mtu: self.mtu, interface: local.outsides.get(&vni).copied() };
        let routes = self.routes.iter().map(|(prefix, hop)| ((vni, prefix.trunc()), NextHop::from(*hop)));
        let gateways = self.gateways.iter().map(|address| (*address, Endpoint::Gateway));
        let floats = self.floats.iter().map(|(address, float)| (*address, Endpoint::from(*float)));
        let endpoints = gateways.chain(floats).map(|(address, endpoint)| ((vni, address), endpoint));
        Rows {
            networks: BTreeMap::from([(vni, site)]),
            routes: routes.collect(),
            endpoints: endpoints.collect(),
            ..Rows::default()
        }
    }

    /// Returns a node's rows for one chunk of ports ([`rows::Part::Ports`]). A disabled network has no rows.
    ///
    /// A port counts as locally attached if it is in `local`, regardless of its record.
    pub fn port_rows(&self, vni: Vni, chunk: &[(Uuid, Arc<Port>)], local: &LocalState) -> Rows {
        let mut output = Rows::default();
        let mut sets = BTreeMap::new();
        for (id, port) in chunk.iter().filter(|(_, port)| self.is_enabled && port.is_enabled) {
            let groups = port.groups.as_ref();
            let set = *sets.entry(groups).or_insert_with(|| set_number(groups));
            let device = local.devices.get(id);
            for address in &port.addresses {
                let endpoint = endpoint(port, port.mac_for(*address), set, device);
                output.endpoints.extend(endpoint.map(|endpoint| ((vni, *address), endpoint)));
            }
            if let Some(Device { interface, .. }) = device {
                let (row, extra_sources) = local_port_row(vni, port, set);
                output.ports.insert(*interface, rows::Port { is_unrecorded: self.is_unrecorded, ..row });
                let extra_sources =
                    extra_sources.into_iter().map(|(prefix, mac)| ((*interface, prefix, mac), ()));
                output.sources.extend(extra_sources);
            }
        }
        output
    }
}

/// Returns a port's location, or `None` if it is not attached anywhere.
fn endpoint(port: &Port, mac: Mac, set: SetNumber, device: Option<&Device>) -> Option<Endpoint> {
    match device {
        Some(&Device { interface, is_namespace }) => {
            Some(Endpoint::Here { interface, mac, set, is_namespace })
        }
        None => port.machine.map(|node| Endpoint::There { machine: node, mac, set }),
    }
}

/// Returns the row of a locally attached port and its additional allowed sources.
fn local_port_row(network: Vni, port: &Port, set: SetNumber) -> (rows::Port, Vec<(IpNet, Option<Mac>)>) {
    let mut row = rows::Port { network, mac: port.mac, set, ipv4: None, ipv6: None, is_unrecorded: false };
    let mut extra_sources = Vec::new();
    for address in &port.addresses {
        match address {
            IpAddr::V4(address) if row.ipv4.is_none() => row.ipv4 = Some(*address),
            IpAddr::V6(address) if row.ipv6.is_none() => row.ipv6 = Some(*address),
            other => extra_sources.push((IpNet::from(*other), None)),
        }
    }
    let pairs = port.pairs.iter();
    extra_sources.extend(pairs.map(|(prefix, mac)| (prefix.trunc(), mac.filter(|mac| *mac != port.mac))));
    (row, extra_sources)
}

impl From<Hop> for NextHop {
    fn from(hop: Hop) -> Self {
        match hop {
            Hop::Network(network) => Self::Network(network),
            Hop::Port(address) => Self::Port(address),
            Hop::Outside { network, from } => Self::Outside { network, from },
        }
    }
}

impl From<Float> for Endpoint {
    fn from(Float { network, address }: Float) -> Self {
        Self::Float { network, address }
    }
}
