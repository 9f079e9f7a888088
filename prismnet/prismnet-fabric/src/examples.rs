//! Random networks, and packets that somebody in them may send. Two programs that must agree are both asked about them.
//!
//! Networks 1 and 2 are connected by a router, and lead outside by network 4. Network 3 has the same addresses as network 1, and leads to network 2,
//! which does not lead back. Addresses and ports are few, so that rules, routes and packets often meet.

mod packets;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
    sync::Arc,
};

use ipnet::IpNet;
use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

pub use self::packets::{packet, reply};
use crate::{
    Device, Direction, Fabric, Family, Float, Group, Hop, LocalState, Mac, Network, Port, Remote, Rule, Vni,
};

/// Where the machines get packets at which ports are plugged in.
pub const MACHINES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 3)),
];

/// The external network.
pub const OUTSIDE: Vni = 4;

const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;
/// A MAC address that several ports may use.
const SHARED: Mac = Mac([0, 0, 0x5e, 0, 1, 7]);

/// Networks, ports and security groups.
pub fn fabric(dice: &mut StdRng) -> Fabric {
    let ids: Vec<Uuid> = (0..4).map(|_| id(dice)).collect();
    let networks = (1..=OUTSIDE).map(|vni| (vni, Arc::new(network(dice, vni, &ids)))).collect();
    let groups = ids.iter().map(|id| (*id, Arc::new(group(dice, &ids)))).collect();
    Fabric { networks, groups }
}

/// What is at one of [`MACHINES`]. Interfaces of ports have numbers from 100 on.
pub fn here(fabric: &Fabric, machine: IpAddr) -> LocalState {
    let ports = fabric.networks.values().flat_map(|network| &network.ports);
    let own = ports.filter(|(_, port)| port.machine == Some(machine)).zip(100..);
    let devices =
        own.map(|((id, _), interface)| (*id, Device { interface, is_namespace: interface % 2 == 0 }));
    LocalState { devices: devices.collect(), outsides: BTreeMap::from([(OUTSIDE, 99)]) }
}

fn network(dice: &mut StdRng, vni: Vni, groups: &[Uuid]) -> Network {
    let hosts = 10..dice.random_range(12..16);
    Network {
        is_enabled: !one_in(dice, 30),
        mtu: pick(dice, &[1280, 1450, 1500]),
        ports: hosts.map(|host| (id(dice), Arc::new(port(dice, vni, host, groups)))).collect(),
        gateways: BTreeSet::from(FAMILIES.map(|family| address(vni, family, 1))),
        routes: FAMILIES.into_iter().flat_map(|family| routes(dice, vni, family)).collect(),
        floats: if vni == OUTSIDE { floats(dice) } else { BTreeMap::new() },
        is_unrecorded: false,
    }
}

fn port(dice: &mut StdRng, vni: Vni, host: u8, groups: &[Uuid]) -> Port {
    let mut addresses = BTreeSet::from(FAMILIES.map(|family| address(vni, family, host)));
    if one_in(dice, 4) {
        addresses.extend(FAMILIES.map(|family| address(vni, family, host + 100)));
    }
    let pairs =
        FAMILIES.into_iter().flat_map(|family| [(beyond(family), None), (subnet(1, family), Some(SHARED))]);
    Port {
        is_enabled: !one_in(dice, 20),
        mac: Mac([0x0a, 0x50, 0x4e, 1, 0, host]),
        addresses,
        pairs: pairs.filter(|_| one_in(dice, 5)).collect(),
        groups: (!one_in(dice, 6)).then(|| groups.iter().copied().filter(|_| one_in(dice, 2)).collect()),
        machine: (!one_in(dice, 20)).then(|| pick(dice, &MACHINES)),
    }
}

fn routes(dice: &mut StdRng, vni: Vni, family: Family) -> Vec<(IpNet, Hop)> {
    let everywhere = IpNet::new_assert(address(vni, family, 0), 0).trunc();
    let from = (!one_in(dice, 4)).then(|| address(OUTSIDE, family, 1));
    let outside = (everywhere, Hop::Outside { network: OUTSIDE, from });
    let own = (subnet(vni, family), Hop::Network(vni));
    let routes = match vni {
        1 => vec![own, (subnet(2, family), Hop::Network(2)), (beyond(family), Hop::Network(2)), outside],
        2 => {
            let forwarder = Hop::Port(address(2, family, 10));
            vec![own, (subnet(1, family), Hop::Network(1)), (beyond(family), forwarder), outside]
        }
        OUTSIDE => vec![outside],
        _ => vec![own, (subnet(2, family), Hop::Network(2))],
    };
    routes.into_iter().filter(|_| !one_in(dice, 6)).collect()
}

/// Some of the first ports in networks 1 and 2 have floating IPs.
fn floats(dice: &mut StdRng) -> BTreeMap<IpAddr, Float> {
    let targets = FAMILIES.into_iter().flat_map(|family| (10..14).map(move |host| (family, host)));
    let float = |(family, host): (Family, u8)| {
        let network = 1 + u32::from(host % 2 == 0);
        (address(OUTSIDE, family, host + 200), Float { network, address: address(network, family, host) })
    };
    targets.filter(|_| one_in(dice, 2)).map(float).collect()
}

fn group(dice: &mut StdRng, groups: &[Uuid]) -> Group {
    let count = dice.random_range(2..12);
    Group { rules: (0..count).map(|_| rule(dice, groups)).collect() }
}

fn rule(dice: &mut StdRng, groups: &[Uuid]) -> Rule {
    let family = pick(dice, &FAMILIES);
    let (icmp, ping) = match family {
        Family::Ipv4 => (1, 8 << 8),
        Family::Ipv6 => (58, 128 << 8),
    };
    let services = [
        (None, ALL_PORTS),
        (None, 80..=80),
        (Some(6), ALL_PORTS),
        (Some(6), 80..=80),
        (Some(6), 23..=443),
        (Some(17), ALL_PORTS),
        (Some(17), 53..=53),
        (Some(icmp), ALL_PORTS),
        (Some(icmp), ping..=ping + 255),
        (Some(47), ALL_PORTS),
    ];
    let (protocol, ports) = pick(dice, &services);
    let remote = if one_in(dice, 3) {
        Remote::Group(pick(dice, groups))
    } else {
        let count = dice.random_range(1..4);
        Remote::Prefixes((0..count).map(|_| prefix(dice, family)).collect())
    };
    Rule {
        id: id(dice),
        direction: pick(dice, &[Direction::Ingress, Direction::Egress]),
        family,
        protocol,
        ports,
        remote,
    }
}

/// Wide and narrow ones that have addresses in common, and now and then one that is of the other family than its rule.
fn prefix(dice: &mut StdRng, family: Family) -> IpNet {
    let family = if one_in(dice, 10) { pick(dice, &FAMILIES) } else { family };
    let bits = match family {
        Family::Ipv4 => [0, 8, 24, 31, 32],
        Family::Ipv6 => [0, 16, 32, 127, 128],
    };
    let (vni, host) = (dice.random_range(1..=OUTSIDE), dice.random_range(10..16));
    IpNet::new_assert(address(vni, family, host), pick(dice, &bits))
}

fn address(vni: Vni, family: Family, host: u8) -> IpAddr {
    let subnet: u8 = match vni {
        1 | 3 => 1,
        2 => 2,
        _ => 9,
    };
    match family {
        Family::Ipv4 => Ipv4Addr::new(10, 0, subnet, host).into(),
        Family::Ipv6 => Ipv6Addr::new(0xfd00, subnet.into(), 0, 0, 0, 0, 0, host.into()).into(),
    }
}

fn subnet(vni: Vni, family: Family) -> IpNet {
    let bits = match family {
        Family::Ipv4 => 24,
        Family::Ipv6 => 32,
    };
    IpNet::new_assert(address(vni, family, 0), bits)
}

/// Where only a port leads that forwards.
fn beyond(family: Family) -> IpNet {
    match family {
        Family::Ipv4 => IpNet::new_assert(Ipv4Addr::new(192, 168, 0, 0).into(), 16),
        Family::Ipv6 => IpNet::new_assert(Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0).into(), 16),
    }
}

fn id(dice: &mut StdRng) -> Uuid {
    Uuid::from_u128(dice.random())
}

fn one_in(dice: &mut StdRng, count: u32) -> bool {
    dice.random_range(0..count) == 0
}

fn pick<T: Clone>(dice: &mut StdRng, things: &[T]) -> T {
    things[dice.random_range(0..things.len())].clone()
}
