//! Closed destinations, budgets and rate limits in the program.

use std::time::Instant;

use prismnet_fabric::{reserved::NAT_NETWORK, set_number};

use super::*;
use crate::{Isolation, PortKind, PortPolicy};

const REFUSED: Outcome = Outcome::Dropped(Reason::RefusedOut);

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
    let ports = [ANN_INTERFACE, BEN_INTERFACE].map(|account| (account, PortPolicy { account, ..policy }));
    Isolation { ports: ports.into(), ..Isolation::default() }
}

fn send(node: &TestNode, interface: u32, to: &str, payload: Payload) -> Outcome {
    let from = if interface == ANN_INTERFACE { "10.0.1.10" } else { "10.0.1.11" };
    node.send(interface, &frame(&packet(from, to, payload))).0
}

#[test]
#[ignore = "needs root"]
fn closed_destination_gets_only_replies_and_exceptions() {
    let mut node = configured_node();
    assert_eq!(send(&node, BEN_INTERFACE, EXTERNAL_HOST, tcp(5_000, 22)), Outcome::ToExternal(4));
    let closed = BTreeSet::from([ip(EXTERNAL_HOST).into()]);
    node.isolate(&Isolation { closed: closed.clone(), ..two_projects(|_| {}) });
    assert_eq!(send(&node, BEN_INTERFACE, EXTERNAL_HOST, tcp(5_000, 22)), REFUSED);
    assert_eq!(send(&node, BEN_INTERFACE, "198.51.100.8", tcp(5_000, 22)), Outcome::ToExternal(4));

    let request = Packet { to: Mac([0; 6]), ..packet(EXTERNAL_HOST, FLOATING_IP, tcp(5_000, 80)) };
    node.receive_external(UPLINK, &frame(&request)).unwrap();
    assert_eq!(send(&node, ANN_INTERFACE, EXTERNAL_HOST, tcp(80, 5_000)), Outcome::ToExternal(4));

    // A flow that a guest on another node has created with the closed address as its source.
    node.apply(&topology(), local_state(), &[ip("192.0.2.2")]);
    let forged = frame(&packet(EXTERNAL_HOST, "10.0.1.10", tcp(22, 6_000)));
    assert_eq!(node.receive(ip("192.0.2.2"), 1, &forged).0, Outcome::Delivered(ANN_INTERFACE, 1));
    send(&node, ANN_INTERFACE, EXTERNAL_HOST, tcp(6_000, 22));
    assert_eq!(
        send(&node, ANN_INTERFACE, EXTERNAL_HOST, Payload::Tcp { from: 6_000, to: 22, flags: 2 }),
        REFUSED
    );

    let exceptions = set_number(Some(&[GROUP].into()));
    node.isolate(&Isolation { closed, ..two_projects(|port| port.exceptions = exceptions) });
    assert_eq!(send(&node, BEN_INTERFACE, EXTERNAL_HOST, tcp(5_000, 22)), Outcome::ToExternal(4));

    node.isolate(&two_projects(|port| port.kind = PortKind::Host));
    assert_eq!(send(&node, BEN_INTERFACE, EXTERNAL_HOST, tcp(5_000, 22)), REFUSED);
    assert_eq!(send(&node, BEN_INTERFACE, "10.0.1.10", tcp(5_000, 22)), Outcome::Delivered(ANN_INTERFACE, 1));
}

#[test]
#[ignore = "needs root"]
fn flow_budgets_leave_capacity_for_other_projects() {
    let mut node = load();
    let mut fabric = topology();
    let external = fabric.networks.remove(&4).unwrap();
    let nat_network = Network { floats: BTreeMap::new(), ..Network::clone(&external) };
    fabric.networks.insert(NAT_NETWORK, Arc::new(nat_network));
    let nat = Hop::Outside { network: NAT_NETWORK, from: Some(ip(SNAT_IP)) };
    let internal = Arc::make_mut(fabric.networks.get_mut(&1).unwrap());
    internal.routes.insert("0.0.0.0/0".parse().unwrap(), nat);
    node.apply(&fabric, LocalState { outsides: [(NAT_NETWORK, UPLINK)].into(), ..local_state() }, &[]);
    let count_allowed = |node: &TestNode, interface| {
        let outcomes = (2_000..2_100).map(|port| send(node, interface, EXTERNAL_HOST, tcp(port, 80)));
        outcomes.filter(|outcome| *outcome == Outcome::ToExternal(NAT_NETWORK)).count()
    };

    node.isolate(&two_projects(|port| port.flows_max = 10));
    assert_eq!(count_allowed(&node, ANN_INTERFACE), 10);
    node.isolate(&two_projects(|port| port.host_flows_max = 20));
    assert_eq!(count_allowed(&node, ANN_INTERFACE), 20);
    let account = node.isolation.accounts().unwrap()[&ANN_INTERFACE];
    assert_eq!([account.host_flows, account.flow_drops, account.host_flow_drops], [20, 90, 80]);

    node.isolate(&two_projects(|port| port.host_flows_shared = 80));
    assert_eq!(count_allowed(&node, ANN_INTERFACE), 40);
    assert_eq!(count_allowed(&node, BEN_INTERFACE), 20);
    node.isolate(&two_projects(|port| port.host_flows_max = 1));
    assert_eq!(count_allowed(&node, ANN_INTERFACE), 40, "a lower budget ends no connection");
}

#[test]
#[ignore = "needs root"]
fn rate_limits_admit_a_burst_and_then_the_rate() {
    let mut node = configured_node();
    node.isolate(&two_projects(|_| {}));
    let query = |interface| send(&node, interface, "169.254.169.254", Payload::Udp { from: 5_000, to: 53 });
    let start = Instant::now();
    let served = (0..1_000).filter(|_| query(ANN_INTERFACE) == Outcome::ToServices).count();
    assert!((50..=52 + start.elapsed().as_millis()).contains(&(served as u128)), "{served}");
    assert_eq!(query(BEN_INTERFACE), Outcome::ToServices);

    for limited in [ANN_INTERFACE, BEN_INTERFACE] {
        let mut isolation = two_projects(|_| {});
        isolation.ports.get_mut(&limited).unwrap().bandwidth_mbps = 1;
        node.isolate(&isolation);
        let start = Instant::now();
        let outcomes = (0..2_000).map(|_| send(&node, ANN_INTERFACE, "10.0.1.11", tcp(5_000, 80)));
        let delivered =
            outcomes.filter(|outcome| *outcome == Outcome::Delivered(BEN_INTERFACE, 1)).count() as u64;
        let bits = u128::from(delivered * 114 * 8);
        assert!((250_000..=251_000 + start.elapsed().as_micros()).contains(&bits), "{bits}");
        assert_eq!(node.isolation.accounts().unwrap()[&limited].bandwidth_drops, 2_000 - delivered);
    }
}
