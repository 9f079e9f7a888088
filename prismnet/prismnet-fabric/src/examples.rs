//! Generates random topologies and packets for differential tests.
//!
//! A router connects networks 1 and 2, and both use external network 4. Network 3 overlaps network 1 and has
//! a route to network 2, which has no route back. The address and port ranges are small, so that packets
//! often match rules and routes.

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
#[allow(deprecated, reason = "re-exports released names")]
pub use crate::deprecated::{MACHINES, here};
use crate::{
    Device, Direction, Fabric, Family, Float, Group, Hop, LocalState, Mac, Network, Port, Remote, Rule, Vni,
};

/// The tunnel addresses of the nodes to which ports are attached.
pub const NODES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 3)),
];

/// The external network.
pub const OUTSIDE: Vni = 4;

const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;
/// A MAC address that several ports may use.
const SHARED_MAC: Mac = Mac([0, 0, 0x5e, 0, 1, 7]);

/// Generates random networks, ports and security groups.
pub fn fabric(rng: &mut StdRng) -> Fabric {
    let ids: Vec<Uuid> = (0..4).map(|_| id(rng)).collect();
    let networks = (1..=OUTSIDE).map(|vni| (vni, Arc::new(network(rng, vni, &ids)))).collect();
    let groups = ids.iter().map(|id| (*id, Arc::new(group(rng, &ids)))).collect();
    Fabric { networks, groups }
}

/// Returns the local state of one of [`NODES`]. Port interface indexes start at 100.
pub fn local_state(fabric: &Fabric, node: IpAddr) -> LocalState {
    let ports = fabric.networks.values().flat_map(|network| &network.ports);
    let local_ports = ports.filter(|(_, port)| port.machine == Some(node)).zip(100..);
    let devices =
        local_ports.map(|((id, _), interface)| (*id, Device { interface, is_namespace: interface % 2 == 0 }));
    LocalState { devices: devices.collect(), outsides: BTreeMap::from([(OUTSIDE, 99)]) }
}

fn network(rng: &mut StdRng, vni: Vni, groups: &[Uuid]) -> Network {
    let hosts = 10..rng.random_range(12..16);
    Network {
        is_enabled: !one_in(rng, 30),
        mtu: pick(rng, &[1280, 1450, 1500]),
        ports: hosts.map(|host| (id(rng), Arc::new(port(rng, vni, host, groups)))).collect(),
        gateways: BTreeSet::from(FAMILIES.map(|family| address(vni, family, 1))),
        routes: FAMILIES.into_iter().flat_map(|family| routes(rng, vni, family)).collect(),
        floats: if vni == OUTSIDE { floating_ips(rng) } else { BTreeMap::new() },
        is_unrecorded: false,
    }
}

fn port(rng: &mut StdRng, vni: Vni, host: u8, groups: &[Uuid]) -> Port {
    let mut addresses = BTreeSet::from(FAMILIES.map(|family| address(vni, family, host)));
    if one_in(rng, 4) {
        addresses.extend(FAMILIES.map(|family| address(vni, family, host + 100)));
    }
    let pairs = FAMILIES
        .into_iter()
        .flat_map(|family| [(forwarded_prefix(family), None), (subnet(1, family), Some(SHARED_MAC))]);
    Port {
        is_enabled: !one_in(rng, 20),
        mac: Mac([0x0a, 0x50, 0x4e, 1, 0, host]),
        addresses,
        pairs: pairs.filter(|_| one_in(rng, 5)).collect(),
        groups: (!one_in(rng, 6)).then(|| groups.iter().copied().filter(|_| one_in(rng, 2)).collect()),
        machine: (!one_in(rng, 20)).then(|| pick(rng, &NODES)),
    }
}

fn routes(rng: &mut StdRng, vni: Vni, family: Family) -> Vec<(IpNet, Hop)> {
    let default_prefix = IpNet::new_assert(address(vni, family, 0), 0).trunc();
    let snat_ip = (!one_in(rng, 4)).then(|| address(OUTSIDE, family, 1));
    let default_route = (default_prefix, Hop::Outside { network: OUTSIDE, from: snat_ip });
    let connected = (subnet(vni, family), Hop::Network(vni));
    let routes = match vni {
        1 => vec![
            connected,
            (subnet(2, family), Hop::Network(2)),
            (forwarded_prefix(family), Hop::Network(2)),
            default_route,
        ],
        2 => {
            let forwarder = Hop::Port(address(2, family, 10));
            vec![
                connected,
                (subnet(1, family), Hop::Network(1)),
                (forwarded_prefix(family), forwarder),
                default_route,
            ]
        }
        OUTSIDE => vec![default_route],
        _ => vec![connected, (subnet(2, family), Hop::Network(2))],
    };
    routes.into_iter().filter(|_| !one_in(rng, 6)).collect()
}

/// Assigns floating IPs to some of the first ports in networks 1 and 2.
fn floating_ips(rng: &mut StdRng) -> BTreeMap<IpAddr, Float> {
    let targets = FAMILIES.into_iter().flat_map(|family| (10..14).map(move |host| (family, host)));
    let float = |(family, host): (Family, u8)| {
        let network = 1 + u32::from(host % 2 == 0);
        (address(OUTSIDE, family, host + 200), Float { network, address: address(network, family, host) })
    };
    targets.filter(|_| one_in(rng, 2)).map(float).collect()
}

fn group(rng: &mut StdRng, groups: &[Uuid]) -> Group {
    let count = rng.random_range(2..12);
    Group { rules: (0..count).map(|_| rule(rng, groups)).collect() }
}

fn rule(rng: &mut StdRng, groups: &[Uuid]) -> Rule {
    let family = pick(rng, &FAMILIES);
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
    let (protocol, ports) = pick(rng, &services);
    let remote = if one_in(rng, 3) {
        Remote::Group(pick(rng, groups))
    } else {
        let count = rng.random_range(1..4);
        Remote::Prefixes((0..count).map(|_| prefix(rng, family)).collect())
    };
    Rule {
        id: id(rng),
        direction: pick(rng, &[Direction::Ingress, Direction::Egress]),
        family,
        protocol,
        ports,
        remote,
    }
}

/// Generates overlapping prefixes of various lengths, occasionally in the wrong family for their rule.
fn prefix(rng: &mut StdRng, family: Family) -> IpNet {
    let family = if one_in(rng, 10) { pick(rng, &FAMILIES) } else { family };
    let bits = match family {
        Family::Ipv4 => [0, 8, 24, 31, 32],
        Family::Ipv6 => [0, 16, 32, 127, 128],
    };
    let vni = rng.random_range(1..=OUTSIDE);
    let host = rng.random_range(10..16);
    IpNet::new_assert(address(vni, family, host), pick(rng, &bits))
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

/// Returns a prefix that is reachable only through a forwarding port.
fn forwarded_prefix(family: Family) -> IpNet {
    match family {
        Family::Ipv4 => IpNet::new_assert(Ipv4Addr::new(192, 168, 0, 0).into(), 16),
        Family::Ipv6 => IpNet::new_assert(Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0).into(), 16),
    }
}

fn id(rng: &mut StdRng) -> Uuid {
    Uuid::from_u128(rng.random())
}

fn one_in(rng: &mut StdRng, count: u32) -> bool {
    rng.random_range(0..count) == 0
}

fn pick<T: Clone>(rng: &mut StdRng, items: &[T]) -> T {
    items[rng.random_range(0..items.len())].clone()
}
