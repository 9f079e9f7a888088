//! Networks and security groups as rows of the kernel's tables.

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
    rows::{self, Endpoint, Rows, SetNumber, Site, Way},
    sets::set_number,
};

impl Fabric {
    /// What a set of security groups allows: the rows of [`rows::Part::Set`]. `sets`: all sets of groups that any port is in.
    ///
    /// Ports come and go without changing them. A prefix has all that wider ones allow, so a narrow one costs as many services as all rules that
    /// cover it.
    pub fn set_rows(&self, set: &BTreeSet<Uuid>, sets: &BTreeSet<BTreeSet<Uuid>>) -> Rows {
        self.bounded_set_rows(set, sets, usize::MAX).unwrap_or_default()
    }

    /// Like [`Self::set_rows`], but returns `None` as soon as the rules expand to more than `entries_max` entries.
    pub fn bounded_set_rows(
        &self,
        set: &BTreeSet<Uuid>,
        sets: &BTreeSet<BTreeSet<Uuid>>,
        entries_max: usize,
    ) -> Option<Rows> {
        let groups = set.iter().filter_map(|id| self.groups.get(id));
        let rules = groups.flat_map(|group| &group.rules).collect();
        let mut lists = Lists::new(set_number(Some(set)), rules, entries_max);
        let (remotes, peers) = (lists.remotes(), lists.peers(sets));
        lists.is_complete().then(|| Rows { services: lists.services(), remotes, peers, ..Rows::default() })
    }

    /// All that a machine knows of a network: its own rows, and those of its ports.
    pub fn network_rows(&self, vni: Vni, here: &LocalState) -> Rows {
        let Some(network) = self.networks.get(&vni) else { return Rows::default() };
        let mut all = network.own_rows(vni, here);
        for some in network.ports.sheets() {
            let Rows { endpoints, sources, ports, .. } = network.port_rows(vni, some, here);
            all.endpoints.extend(endpoints);
            all.sources.extend(sources);
            all.ports.extend(ports);
        }
        all
    }
}

impl Network {
    /// A network without its ports, as a machine knows it: the rows of [`rows::Part::Network`]. One that is disabled has none.
    pub fn own_rows(&self, vni: Vni, here: &LocalState) -> Rows {
        if !self.is_enabled {
            return Rows::default();
        }
        let site = Site { mtu: self.mtu, interface: here.outsides.get(&vni).copied() };
        let routes = self.routes.iter().map(|(prefix, hop)| ((vni, prefix.trunc()), Way::from(*hop)));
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

    /// Some ports of the network, as a machine knows them: the rows of [`rows::Part::Ports`]. Those of a network that is disabled have none.
    ///
    /// A port that is plugged in here is in `here`, whatever its record says.
    pub fn port_rows(&self, vni: Vni, some: &[(Uuid, Arc<Port>)], here: &LocalState) -> Rows {
        let (mut known, mut sets) = (Rows::default(), BTreeMap::new());
        for (id, port) in some.iter().filter(|(_, port)| self.is_enabled && port.is_enabled) {
            let groups = port.groups.as_ref();
            let set = *sets.entry(groups).or_insert_with(|| set_number(groups));
            let device = here.devices.get(id);
            if let Some(endpoint) = endpoint(port, set, device) {
                known.endpoints.extend(port.addresses.iter().map(|address| ((vni, *address), endpoint)));
            }
            if let Some(Device { interface, .. }) = device {
                let (row, others) = own(vni, port, set);
                known.ports.insert(*interface, rows::Port { is_unrecorded: self.is_unrecorded, ..row });
                let others = others.into_iter().map(|(prefix, mac)| ((*interface, prefix, mac), ()));
                known.sources.extend(others);
            }
        }
        known
    }
}

/// Where the others find a port; `None`: it is plugged in nowhere.
fn endpoint(port: &Port, set: SetNumber, device: Option<&Device>) -> Option<Endpoint> {
    let mac = port.mac;
    match device {
        Some(&Device { interface, is_namespace }) => {
            Some(Endpoint::Here { interface, mac, set, is_namespace })
        }
        None => port.machine.map(|machine| Endpoint::There { machine, mac, set }),
    }
}

/// The row of a port that is plugged in here, and what it may send from besides.
fn own(network: Vni, port: &Port, set: SetNumber) -> (rows::Port, Vec<(IpNet, Option<Mac>)>) {
    let mut row = rows::Port { network, mac: port.mac, set, ipv4: None, ipv6: None, is_unrecorded: false };
    let mut others = Vec::new();
    for address in &port.addresses {
        match address {
            IpAddr::V4(address) if row.ipv4.is_none() => row.ipv4 = Some(*address),
            IpAddr::V6(address) if row.ipv6.is_none() => row.ipv6 = Some(*address),
            other => others.push((IpNet::from(*other), None)),
        }
    }
    let pairs = port.pairs.iter();
    others.extend(pairs.map(|(prefix, mac)| (prefix.trunc(), mac.filter(|mac| *mac != port.mac))));
    (row, others)
}

impl From<Hop> for Way {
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
