//! Closed destinations, budgets and rate limits in the program.

use std::time::Instant;

use prismnet_fabric::{reserved::NAT_NETWORK, set_number};

use super::*;
use crate::{Isolation, PortKind, PortPolicy};

const REFUSED: Fate = Fate::Dropped(Reason::RefusedOut);

/// Puts the two ports into different projects, whose account numbers are their interfaces.
fn two_projects(change: impl Fn(&mut PortPolicy)) -> Isolation {
    let mut policy = PortPolicy {
        flows_max: 1_000,
        host_flows_max: 1_000,
        host_flows_shared: 10_000,
        service_packets_per_s: 1_000,
        ..PortPolicy::default()
    };
    change(&mut policy);
    let ports = [ANNS, BENS].map(|account| (account, PortPolicy { account, ..policy }));
    Isolation { ports: ports.into(), ..Isolation::default() }
}

fn send(node: &Machine, interface: u32, to: &str, payload: Payload) -> Fate {
    let from = if interface == ANNS { "10.0.1.10" } else { "10.0.1.11" };
    node.send(interface, &frame(&packet(from, to, payload))).0
}

#[test]
#[ignore = "needs root"]
fn closed_destination_gets_only_replies_and_exceptions() {
    let mut node = settled();
    assert_eq!(send(&node, BENS, STRANGER, tcp(5_000, 22)), Fate::Released(4));
    let closed = BTreeSet::from([ip(STRANGER).into()]);
    node.isolate(&Isolation { closed: closed.clone(), ..two_projects(|_| {}) });
    assert_eq!(send(&node, BENS, STRANGER, tcp(5_000, 22)), REFUSED);
    assert_eq!(send(&node, BENS, "198.51.100.8", tcp(5_000, 22)), Fate::Released(4));

    let request = Packet { to: Mac([0; 6]), ..packet(STRANGER, FLOATING, tcp(5_000, 80)) };
    node.let_in(OUTSIDE, &frame(&request)).unwrap();
    assert_eq!(send(&node, ANNS, STRANGER, tcp(80, 5_000)), Fate::Released(4));

    // A flow that a guest on another node has created with the closed address as its source.
    node.apply(&town(), here(), &[ip("192.0.2.2")]);
    let forged = frame(&packet(STRANGER, "10.0.1.10", tcp(22, 6_000)));
    assert_eq!(node.receive(ip("192.0.2.2"), 1, &forged).0, Fate::Delivered(ANNS, 1));
    send(&node, ANNS, STRANGER, tcp(6_000, 22));
    assert_eq!(send(&node, ANNS, STRANGER, Payload::Tcp { from: 6_000, to: 22, flags: 2 }), REFUSED);

    let exceptions = set_number(Some(&[GROUP].into()));
    node.isolate(&Isolation { closed, ..two_projects(|port| port.exceptions = exceptions) });
    assert_eq!(send(&node, BENS, STRANGER, tcp(5_000, 22)), Fate::Released(4));

    node.isolate(&two_projects(|port| port.kind = PortKind::Host));
    assert_eq!(send(&node, BENS, STRANGER, tcp(5_000, 22)), REFUSED);
    assert_eq!(send(&node, BENS, "10.0.1.10", tcp(5_000, 22)), Fate::Delivered(ANNS, 1));
}

#[test]
#[ignore = "needs root"]
fn flow_budgets_leave_capacity_for_other_projects() {
    let mut node = load();
    let mut fabric = town();
    let external = fabric.networks.remove(&4).unwrap();
    fabric
        .networks
        .insert(NAT_NETWORK, Arc::new(Network { floats: BTreeMap::new(), ..Network::clone(&external) }));
    let nat = Hop::Outside { network: NAT_NETWORK, from: Some(ip(SHARED)) };
    Arc::make_mut(fabric.networks.get_mut(&1).unwrap()).routes.insert("0.0.0.0/0".parse().unwrap(), nat);
    node.apply(&fabric, LocalState { outsides: [(NAT_NETWORK, OUTSIDE)].into(), ..here() }, &[]);
    let passing = |node: &Machine, interface| {
        let fates = (2_000..2_100).map(|port| send(node, interface, STRANGER, tcp(port, 80)));
        fates.filter(|fate| *fate == Fate::Released(NAT_NETWORK)).count()
    };

    node.isolate(&two_projects(|port| port.flows_max = 10));
    assert_eq!(passing(&node, ANNS), 10);
    node.isolate(&two_projects(|port| port.host_flows_max = 20));
    assert_eq!(passing(&node, ANNS), 20);
    let account = node.isolation.accounts().unwrap()[&ANNS];
    assert_eq!([account.host_flows, account.flow_drops, account.host_flow_drops], [20, 90, 80]);

    node.isolate(&two_projects(|port| port.host_flows_shared = 80));
    assert_eq!(passing(&node, ANNS), 40);
    assert_eq!(passing(&node, BENS), 20);
    node.isolate(&two_projects(|port| port.host_flows_max = 1));
    assert_eq!(passing(&node, ANNS), 40, "a lower budget ends no connection");
}

#[test]
#[ignore = "needs root"]
fn rate_limits_admit_a_burst_and_then_the_rate() {
    let mut node = settled();
    node.isolate(&two_projects(|_| {}));
    let query = |interface| send(&node, interface, "169.254.169.254", Payload::Udp { from: 5_000, to: 53 });
    let start = Instant::now();
    let served = (0..1_000).filter(|_| query(ANNS) == Fate::Served).count();
    assert!((50..=52 + start.elapsed().as_millis()).contains(&(served as u128)), "{served}");
    assert_eq!(query(BENS), Fate::Served);

    for limited in [ANNS, BENS] {
        let mut isolation = two_projects(|_| {});
        isolation.ports.get_mut(&limited).unwrap().bandwidth_mbps = 1;
        node.isolate(&isolation);
        let start = Instant::now();
        let fates = (0..2_000).map(|_| send(&node, ANNS, "10.0.1.11", tcp(5_000, 80)));
        let delivered = fates.filter(|fate| *fate == Fate::Delivered(BENS, 1)).count() as u64;
        let bits = u128::from(delivered * 114 * 8);
        assert!((250_000..=251_000 + start.elapsed().as_micros()).contains(&bits), "{bits}");
        assert_eq!(node.isolation.accounts().unwrap()[&limited].bandwidth_drops, 2_000 - delivered);
    }
}
