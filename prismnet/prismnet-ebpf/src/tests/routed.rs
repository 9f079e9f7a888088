//! Traffic between a node and the guests of a routed subnet.

use prismnet_fabric::{Flows, Verdict, reserved::ROUTED_NETWORK};

use super::*;

const NODE_IP: &str = "fd00:1::2";
const UPLINK_MAC: Mac = Mac([0; 6]);

fn ipv6_packet(from: &str, to: &str) -> Packet {
    let ip = Ip { from: ip(from), to: ip(to), hops: 64, bytes: 100, fragment: None, payload: tcp(80, 80) };
    Packet { from: port(10).mac, to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) }
}

#[test]
#[ignore = "needs root"]
fn node_and_guest_reach_each_other_without_the_router() {
    let outside = Hop::Outside { network: ROUTED_NETWORK, from: None };
    let prefix = "fd00:1::/64".parse().unwrap();
    let internal = Network {
        is_enabled: true,
        mtu: 1_450,
        ports: [(ANN, Arc::new(Port { groups: None, ..Port::clone(&port(10)) }))].into_iter().collect(),
        routes: [(prefix, Hop::Network(1)), (ip(NODE_IP).into(), outside)].into(),
        ..Network::default()
    };
    let routes = [(prefix, Hop::Network(1))].into();
    let external = Network { is_enabled: true, mtu: 1_500, routes, ..Network::default() };
    let networks = [(1, Arc::new(internal)), (ROUTED_NETWORK, Arc::new(external))].into();
    let fabric = Fabric { networks, groups: BTreeMap::new() };
    let mut node_rows = Rows::default();
    node_rows.describe_node([ip(NODE_IP)], None, 4_789);
    let mut node = load();
    let local = LocalState { outsides: [(ROUTED_NETWORK, UPLINK)].into(), ..local_state() };
    node.apply_with(&fabric, local, node_rows);

    let request = ipv6_packet("fd00:1::10", NODE_IP);
    let verdict = fabric.judge(ANN, &request, &mut Flows::default());
    assert_eq!(verdict, Verdict::Outside { network: ROUTED_NETWORK, from: ip("fd00:1::10") });
    let (outcome, sent) = node.send(ANN_INTERFACE, &frame(&request));
    assert_eq!(outcome, Outcome::ToExternal(ROUTED_NETWORK));
    assert_eq!(sent[..6], UPLINK_MAC.0);
    assert_eq!(node.receive_external(UPLINK, &sent), None, "the node's stack gets it");

    let turned = node.send_from_node(&frame(&ipv6_packet(NODE_IP, "fd00:1::10"))).unwrap();
    assert_eq!(node.receive_external(UPLINK, &turned).unwrap().0, Outcome::Delivered(ANN_INTERFACE, 1));
    assert_eq!(node.send_from_node(&frame(&ipv6_packet(NODE_IP, "fd00:2::10"))), None);
}
