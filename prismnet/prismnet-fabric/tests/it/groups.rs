//! Tests of security groups.

use std::sync::Arc;

use prismnet_fabric::{
    Content, Direction, Explanation, Family, Flows, Ip, Payload, Reason, Remote, Rule, Verdict,
};

use crate::fixture::{
    ALL_PORTS, GROUP, change_network, change_rules, frame, icmp, id, ip, rule, send, tcp, topology,
};

const REFUSED_IN: Verdict = Verdict::Dropped(Reason::RefusedIn);

fn delivered_to(port: u8) -> Verdict {
    Verdict::Delivered { to: id(port.into()), network: 1 }
}

/// A SYN-ACK from 10.0.1.11:80 to port 10.
fn reply() -> Ip {
    ip("10.0.1.11", "10.0.1.10", Payload::Tcp { from: 80, to: 40000, flags: 18 })
}

#[test]
fn replies_need_no_ingress_rule() {
    let fabric = topology();
    let mut flows = Flows::default();
    assert_eq!(send(&fabric, 11, reply(), &mut Flows::default()), REFUSED_IN);
    assert_eq!(send(&fabric, 10, tcp("10.0.1.10", "10.0.1.11", 22), &mut flows), REFUSED_IN);
    assert_eq!(send(&fabric, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut flows), delivered_to(11));
    assert_eq!(send(&fabric, 11, reply(), &mut flows), delivered_to(10));
}

#[test]
fn removing_rule_cuts_existing_flows() {
    let mut fabric = topology();
    let mut flows = Flows::default();
    let request = || tcp("10.0.1.10", "10.0.1.11", 80);
    assert_eq!(send(&fabric, 10, request(), &mut flows), delivered_to(11));
    change_rules(&mut fabric, |rules| rules.retain(|rule| rule.id != id(202)));
    assert_eq!(send(&fabric, 10, request(), &mut flows), REFUSED_IN);
    // Port 11 allows all egress, but this packet belongs to the denied flow.
    assert_eq!(send(&fabric, 11, reply(), &mut flows), Verdict::Dropped(Reason::RefusedOut));
    assert_eq!(send(&fabric, 10, request(), &mut flows), REFUSED_IN);
}

#[test]
fn remote_group_matches_only_fixed_ips() {
    let mut fabric = topology();
    let members = Remote::Group(GROUP);
    let rule = Rule { remote: members, ..rule(300, Direction::Ingress, Some(6), 22..=22, "0.0.0.0/0") };
    change_rules(&mut fabric, |rules| rules.push(rule));
    change_network(&mut fabric, 1, |network| {
        // Allow source addresses that are no port's fixed IP.
        let ids: Vec<_> = network.ports.keys().copied().collect();
        for id in &ids {
            let port = Arc::make_mut(network.ports.get_mut(id).unwrap());
            port.pairs.insert(("10.0.1.64/27".parse().unwrap(), None));
        }
    });
    for (port, from, expected) in [
        (10, "10.0.1.10", delivered_to(11)),
        (10, "10.0.1.70", REFUSED_IN),
        (12, "10.0.1.12", REFUSED_IN),
        // A group member in another, routed network.
        (20, "10.0.2.20", delivered_to(11)),
    ] {
        assert_eq!(
            send(&fabric, port, tcp(from, "10.0.1.11", 22), &mut Flows::default()),
            expected,
            "{from}"
        );
    }
}

#[test]
fn ipv4_rule_does_not_match_ipv6() {
    let mut fabric = topology();
    let packet = || tcp("fd00:1::10", "fd00:1::11", 443);
    let rule = rule(300, Direction::Ingress, Some(6), ALL_PORTS, "::/0");
    let ipv4_rule = Rule { family: Family::Ipv4, ..rule.clone() };
    change_rules(&mut fabric, |rules| rules.push(ipv4_rule));
    assert_eq!(send(&fabric, 10, packet(), &mut Flows::default()), REFUSED_IN);
    change_rules(&mut fabric, |rules| rules.push(rule));
    assert_eq!(send(&fabric, 10, packet(), &mut Flows::default()), delivered_to(11));
}

#[test]
fn ping_allows_reply_but_not_reverse_ping() {
    let mut fabric = topology();
    let mut flows = Flows::default();
    change_rules(&mut fabric, |rules| rules.retain(|rule| rule.id != id(203)));
    assert_eq!(send(&fabric, 10, ip("10.0.1.10", "10.0.1.12", icmp(8)), &mut flows), delivered_to(12));
    assert_eq!(send(&fabric, 12, ip("10.0.1.12", "10.0.1.10", icmp(8)), &mut flows), REFUSED_IN);
    assert_eq!(send(&fabric, 12, ip("10.0.1.12", "10.0.1.10", icmp(0)), &mut flows), delivered_to(10));
}

#[test]
fn icmp_error_must_quote_tracked_flow() {
    let fabric = topology();
    let mut flows = Flows::default();
    let error_for = |port| {
        let packet = tcp("10.0.1.10", "10.0.1.11", port);
        Payload::Error { kind: 3, code: 3, about: Box::new(packet) }
    };
    assert_eq!(send(&fabric, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut flows), delivered_to(11));
    assert_eq!(send(&fabric, 11, ip("10.0.1.11", "10.0.1.10", error_for(80)), &mut flows), delivered_to(10));
    let unrelated = Verdict::Dropped(Reason::UnrelatedError);
    assert_eq!(send(&fabric, 11, ip("10.0.1.11", "10.0.1.10", error_for(443)), &mut flows), unrelated);
    assert_eq!(send(&fabric, 11, ip("10.0.1.11", "10.0.1.12", error_for(80)), &mut flows), unrelated);
}

#[test]
fn explanation_names_matching_rules() {
    let fabric = topology();
    let explain = |port| {
        let packet = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.1.11", port)));
        fabric.explain(id(10), &packet, &mut Flows::default())
    };
    let receiver = Some((1, id(11)));
    let egress = Some(id(200));
    let passed =
        Explanation { verdict: delivered_to(11), route: None, receiver, egress, ingress: Some(id(202)) };
    assert_eq!(explain(80), passed);
    assert_eq!(explain(22), Explanation { verdict: REFUSED_IN, ingress: None, ..passed });
}
