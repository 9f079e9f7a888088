//! What security groups let pass.

use std::sync::Arc;

use prismnet_fabric::{
    Content, Direction, Explanation, Family, Flows, Ip, Payload, Reason, Remote, Rule, Verdict,
};

use crate::fixture::{ALL, GROUP, change, change_rules, frame, icmp, id, ip, rule, send, tcp, town};

const REFUSED_IN: Verdict = Verdict::Dropped(Reason::RefusedIn);

fn to(port: u8) -> Verdict {
    Verdict::Delivered { to: id(port.into()), network: 1 }
}

/// From port 80 of port 11 to port 10.
fn answer() -> Ip {
    ip("10.0.1.11", "10.0.1.10", Payload::Tcp { from: 80, to: 40000, flags: 18 })
}

#[test]
fn answers_pass_although_no_rule_lets_them_in() {
    let (town, mut flows) = (town(), Flows::default());
    assert_eq!(send(&town, 11, answer(), &mut Flows::default()), REFUSED_IN);
    assert_eq!(send(&town, 10, tcp("10.0.1.10", "10.0.1.11", 22), &mut flows), REFUSED_IN);
    assert_eq!(send(&town, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut flows), to(11));
    assert_eq!(send(&town, 11, answer(), &mut flows), to(10));
}

#[test]
fn flows_end_with_the_rule_that_has_allowed_them() {
    let (mut town, mut flows) = (town(), Flows::default());
    let question = || tcp("10.0.1.10", "10.0.1.11", 80);
    assert_eq!(send(&town, 10, question(), &mut flows), to(11));
    change_rules(&mut town, |rules| rules.retain(|rule| rule.id != id(202)));
    assert_eq!(send(&town, 10, question(), &mut flows), REFUSED_IN);
    // Port 11 may send what it wants, but this is still the same flow.
    assert_eq!(send(&town, 11, answer(), &mut flows), Verdict::Dropped(Reason::RefusedOut));
    assert_eq!(send(&town, 10, question(), &mut flows), REFUSED_IN);
}

#[test]
fn rules_for_a_group_count_for_the_own_addresses_of_its_ports() {
    let mut town = town();
    let members = Remote::Group(GROUP);
    let rule = Rule { remote: members, ..rule(300, Direction::Ingress, Some(6), 22..=22, "0.0.0.0/0") };
    change_rules(&mut town, |rules| rules.push(rule));
    change(&mut town, 1, |network| {
        // Nobody's address.
        let ids: Vec<_> = network.ports.keys().copied().collect();
        for id in &ids {
            let port = Arc::make_mut(network.ports.get_mut(id).unwrap());
            port.pairs.insert(("10.0.1.64/27".parse().unwrap(), None));
        }
    });
    for (port, from, expected) in [
        (10, "10.0.1.10", to(11)),
        (10, "10.0.1.70", REFUSED_IN),
        (12, "10.0.1.12", REFUSED_IN),
        // In another network, to which a route leads.
        (20, "10.0.2.20", to(11)),
    ] {
        assert_eq!(send(&town, port, tcp(from, "10.0.1.11", 22), &mut Flows::default()), expected, "{from}");
    }
}

#[test]
fn a_rule_for_ipv4_allows_nothing_of_ipv6() {
    let mut town = town();
    let packet = || tcp("fd00:1::10", "fd00:1::11", 443);
    let rule = rule(300, Direction::Ingress, Some(6), ALL, "::/0");
    let wrong = Rule { family: Family::Ipv4, ..rule.clone() };
    change_rules(&mut town, |rules| rules.push(wrong));
    assert_eq!(send(&town, 10, packet(), &mut Flows::default()), REFUSED_IN);
    change_rules(&mut town, |rules| rules.push(rule));
    assert_eq!(send(&town, 10, packet(), &mut Flows::default()), to(11));
}

#[test]
fn who_is_pinged_may_answer_but_not_ping() {
    let (mut town, mut flows) = (town(), Flows::default());
    change_rules(&mut town, |rules| rules.retain(|rule| rule.id != id(203)));
    assert_eq!(send(&town, 10, ip("10.0.1.10", "10.0.1.12", icmp(8)), &mut flows), to(12));
    assert_eq!(send(&town, 12, ip("10.0.1.12", "10.0.1.10", icmp(8)), &mut flows), REFUSED_IN);
    assert_eq!(send(&town, 12, ip("10.0.1.12", "10.0.1.10", icmp(0)), &mut flows), to(10));
}

#[test]
fn errors_pass_if_they_are_about_a_packet_that_their_receiver_has_sent() {
    let (town, mut flows) = (town(), Flows::default());
    let about = |port| {
        let packet = tcp("10.0.1.10", "10.0.1.11", port);
        Payload::Error { kind: 3, code: 3, about: Box::new(packet) }
    };
    assert_eq!(send(&town, 10, tcp("10.0.1.10", "10.0.1.11", 80), &mut flows), to(11));
    assert_eq!(send(&town, 11, ip("10.0.1.11", "10.0.1.10", about(80)), &mut flows), to(10));
    let unrelated = Verdict::Dropped(Reason::UnrelatedError);
    assert_eq!(send(&town, 11, ip("10.0.1.11", "10.0.1.10", about(443)), &mut flows), unrelated);
    assert_eq!(send(&town, 11, ip("10.0.1.11", "10.0.1.12", about(80)), &mut flows), unrelated);
}

#[test]
fn people_are_told_which_rules_decide() {
    let town = town();
    let explain = |port| {
        let packet = frame(10, Content::Ip(tcp("10.0.1.10", "10.0.1.11", port)));
        town.explain(id(10), &packet, &mut Flows::default())
    };
    let (receiver, egress) = (Some((1, id(11))), Some(id(200)));
    let passed = Explanation { verdict: to(11), route: None, receiver, egress, ingress: Some(id(202)) };
    assert_eq!(explain(80), passed);
    assert_eq!(explain(22), Explanation { verdict: REFUSED_IN, ingress: None, ..passed });
}
