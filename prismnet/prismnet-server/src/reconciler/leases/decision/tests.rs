//! Tests of the decisions for one guest, beside one other port.

use std::sync::Arc;

use super::*;
use crate::{metadata::records::PairRecord, plan::fixtures};

const GUEST: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);
const LEASE: &str = "192.0.2.5";
const STATIC: &str = "192.0.2.50";
const HELD: &str = "192.0.2.6";
const NODE: &str = "192.0.2.1";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn port(address: &str, allowed: &[&str]) -> PortRecord {
    let pairs =
        allowed.iter().map(|prefix| PairRecord { prefix: prefix.parse().unwrap(), mac: None }).collect();
    PortRecord { pairs, ..fixtures::port((Uuid::nil(), Uuid::nil()), ip(address), "host-1") }
}

fn stopped(record: PortRecord) -> PortRecord {
    PortRecord { is_stopped: true, ..record }
}

/// A running guest with these leases, which used these addresses so many seconds ago.
fn running(leases: &[&str], idle: &[(&str, u64)]) -> Observation {
    let mut observation = Observation { is_running: true, ..Observation::default() };
    observation.evidence.leases = leases.iter().map(|text| ip(text)).collect();
    observation.idle = idle.iter().map(|(text, age_s)| (ip(text), Duration::from_secs(*age_s))).collect();
    observation
}

fn decide(record: &PortRecord, other: &PortRecord, mut observation: Observation) -> Decision {
    let ports = [(GUEST, Arc::new(record.clone())), (OTHER, Arc::new(other.clone()))].into_iter().collect();
    observation.has_left_address = observation.suggests_move(record);
    Lan::new(&ports, &|node| node == "lost", &|address| address == ip(NODE)).decide(
        GUEST,
        record,
        &observation,
    )
}

fn publish(addresses: &[&str], is_stopped: bool) -> LanAddressChange {
    let addresses = addresses.iter().map(|text| ip(text)).collect();
    LanAddressChange::Publish { port: GUEST, node: "host-1".to_owned(), addresses, is_stopped }
}

fn yields(address: &str, failed_node: Option<&str>) -> LanAddressChange {
    LanAddressChange::Yield { port: OTHER, address: ip(address), failed_node: failed_node.map(str::to_owned) }
}

#[test]
fn only_a_guest_that_is_off_yields_to_an_acknowledgement() {
    for address in [HELD, "2001:db8::6"] {
        let acknowledged = || {
            let mut observation = running(&[], &[]);
            observation.evidence.acknowledged.insert(ip(address));
            observation
        };
        let guest = PortRecord { addresses: Vec::new(), ..port(LEASE, &[]) };
        let holder = port(address, &[]);
        for (holder, failed_node) in [
            (stopped(holder.clone()), None),
            (PortRecord { binding: None, ..holder.clone() }, None),
            (fixtures::port((Uuid::nil(), Uuid::nil()), ip(address), "lost"), Some("lost")),
        ] {
            let decision = decide(&guest, &holder, acknowledged());
            assert_eq!(decision.changes, [yields(address, failed_node), publish(&[address], false)]);
            assert_eq!(decision.refusal, None);
        }
        let decision = decide(&guest, &holder, acknowledged());
        assert_eq!(decision.changes, []);
        assert_eq!(decision.refusal.unwrap().cause, RefusalCause::Taken);
    }
}

#[test]
fn own_claim_takes_no_address() {
    let guest = port(LEASE, &["192.0.2.0/24"]);
    for address in [HELD, "2001:db8::6"] {
        let holder = port(address, &[]);
        for holder in [stopped(holder.clone()), PortRecord { binding: None, ..holder }] {
            let observation = match address {
                HELD => running(&[LEASE], &[(HELD, 0)]),
                _ => running(&[LEASE, address], &[]),
            };
            assert_eq!(decide(&guest, &holder, observation).changes, []);
        }
    }
}

#[test]
fn address_that_is_allowed_to_both_follows_the_running_guest() {
    let allowed = ["192.0.2.50/32"];
    let decision =
        decide(&port(LEASE, &allowed), &stopped(port(STATIC, &allowed)), running(&[], &[(STATIC, 0)]));
    assert_eq!(decision.changes, [yields(STATIC, None), publish(&[STATIC], false)]);
}

#[test]
fn stopped_guest_keeps_only_what_its_record_and_the_router_leave_it() {
    let off = |leases| Observation { is_running: false, ..running(leases, &[]) };
    let other = port(HELD, &[]);
    assert_eq!(decide(&port(LEASE, &[]), &other, off(&[LEASE])).changes, [publish(&[LEASE], true)]);
    assert_eq!(decide(&stopped(port(STATIC, &["192.0.2.50/32"])), &other, off(&[])).changes, []);

    let yielded = PortRecord { addresses: Vec::new(), ..stopped(port(LEASE, &[])) };
    let decision = decide(&yielded, &other, off(&[LEASE]));
    assert_eq!((decision.changes, decision.revoked), (Vec::new(), [ip(LEASE)].into()));

    let mut reassigned = off(&[LEASE]);
    reassigned.evidence.reassigned = Some(ip(LEASE));
    assert_eq!(decide(&stopped(port(LEASE, &[])), &other, reassigned).changes, [publish(&[], true)]);
}

#[test]
fn address_in_use_is_published() {
    let allowed = ["192.0.2.40/32", "192.0.2.50/32", "192.0.2.60/32"];
    let other = port(HELD, &["192.0.2.40/32"]);
    for (current, idle, expected) in [
        (LEASE, &[(LEASE, 3), (STATIC, 0)][..], LEASE),
        (LEASE, &[(LEASE, 900)], LEASE),
        (LEASE, &[(LEASE, 20), (STATIC, 1)], STATIC),
        // The other port shares the first.
        (LEASE, &[("192.0.2.40", 0), (STATIC, 1)], STATIC),
        (LEASE, &[("192.0.2.99", 0)], LEASE),
        (STATIC, &[(STATIC, 900), (LEASE, 2_000)], STATIC),
        (STATIC, &[(STATIC, 3), (LEASE, 0)], LEASE),
        (STATIC, &[(STATIC, 20), ("192.0.2.60", 0)], "192.0.2.60"),
        // An address that is no longer allowed.
        ("192.0.2.99", &[("192.0.2.99", 0)], LEASE),
    ] {
        let changes = decide(&port(current, &allowed), &other, running(&[LEASE], idle)).changes;
        let expected = Vec::from_iter((expected != current).then(|| publish(&[expected], false)));
        assert_eq!(changes, expected, "{current} {idle:?}");
    }
}

#[test]
fn refusal_blocks_only_a_guest_without_another_address_in_use() {
    for (address, lease_idle_s, expected) in [
        (STATIC, 20, (RefusalCause::NotAllowed, true)),
        (STATIC, 1, (RefusalCause::NotAllowed, false)),
        (HELD, 20, (RefusalCause::Taken, true)),
        (NODE, 20, (RefusalCause::Reserved, true)),
        ("2001:db8::6", 20, (RefusalCause::Taken, false)),
    ] {
        let mut observation = running(&[LEASE], &[(LEASE, lease_idle_s)]);
        observation.evidence.refused.insert(ip(address), Duration::ZERO);
        let refusal = decide(&port(LEASE, &[]), &port(HELD, &[]), observation).refusal.unwrap();
        assert_eq!((refusal.address, (refusal.cause, refusal.is_blocking)), (ip(address), expected));
    }
}
