//! Tests of flow log records and of simulated frames.

use std::{
    os::fd::AsFd as _,
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use nix::poll::{PollFd, PollFlags, poll};

use super::*;
use crate::{Decision, Event, Record, TestRun};

/// Longer than the window in which denials are aggregated.
const AGGREGATION_WAIT: Duration = Duration::from_millis(2_500);
const FLOWS: u16 = 10_000;

/// Returns the number by which the program identifies a rule.
fn rule_number(rule: u128) -> Option<u64> {
    Some(Uuid::from_u128(rule).as_u64_pair().1)
}

fn records_for(records: &[Record], interface: u32) -> Vec<&Record> {
    records.iter().filter(|record| record.interface == interface).collect()
}

#[test]
#[ignore = "needs root"]
fn decisions_and_events_match_c_enums() {
    assert_eq!(
        c_enum_variants("decision"),
        ["sender", "receiver", "known_flow", "let_out", "let_in", "decisions"]
    );
    let layout = include_str!("../../bpf/layout.h");
    assert!(layout.contains("enum event { BEGAN, ENDED, REFUSED };"));
}

#[test]
#[ignore = "needs root"]
fn flow_is_logged_at_both_ports() {
    let mut node = configured_node();
    for source in 0..FLOWS {
        let frame = frame(&packet("10.0.1.10", "10.0.1.11", tcp(source, 80)));
        assert_eq!(node.send(ANN_INTERFACE, &frame).0, Outcome::Delivered(BEN_INTERFACE, 1));
    }
    let records = node.records();
    let lost = node.lost();
    assert_eq!((records.len(), lost), (2 * usize::from(FLOWS), 0));
    for (interface, is_sent, rule) in [(ANN_INTERFACE, true, 200), (BEN_INTERFACE, false, 201)] {
        let port_records = records_for(&records, interface);
        assert_eq!(port_records.len(), usize::from(FLOWS));
        let is_expected = |record: &&Record| {
            let sent = record.sent.packets;
            let received = record.received.packets;
            record.event == Event::Began
                && record.is_sent == is_sent
                && record.rule == rule_number(rule)
                && (sent, received) == (u64::from(is_sent), u64::from(!is_sent))
        };
        assert!(port_records.iter().all(is_expected), "{:?}", port_records[0]);
    }
}

#[test]
#[ignore = "needs root"]
fn record_wakes_a_reader_that_has_unmapped_the_buffer() {
    let mut node = configured_node();
    let buffer = node.records.as_fd().try_clone_to_owned().unwrap();
    let is_readable =
        |timeout_ms: u16| poll(&mut [PollFd::new(buffer.as_fd(), PollFlags::POLLIN)], timeout_ms) == Ok(1);
    for source in 5_000..5_003 {
        assert!(!is_readable(0));
        let started = Instant::now();
        scope(|threads| {
            let reader = threads.spawn(|| is_readable(u16::MAX));
            // Let the reader block. Otherwise it finds the record without a wake-up.
            sleep(Duration::from_millis(20));
            node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", "10.0.1.11", tcp(source, 80))));
            assert!(reader.join().unwrap());
        });
        assert!(started.elapsed().as_millis() < u16::MAX.into(), "the reader was not woken");

        let records = node.records();
        let ports: Vec<_> =
            records_for(&records, ANN_INTERFACE).iter().map(|record| record.local.1).collect();
        assert_eq!(ports, [source]);
        node.records.unmap();
    }
}

#[test]
#[ignore = "needs root"]
fn reused_ports_start_new_flow() {
    let mut node = configured_node();
    for flags in [2, 4, 2] {
        let payload = Payload::Tcp { from: 5_000, to: 80, flags };
        node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", "10.0.1.11", payload)));
    }
    let records = node.records();
    let events: Vec<_> =
        records_for(&records, ANN_INTERFACE).into_iter().map(|record| record.event).collect();
    assert_eq!(events, [Event::Began, Event::Ended, Event::Began]);
    let port_records = records_for(&records, ANN_INTERFACE);
    assert_eq!((port_records[0].began, port_records[1].sent.packets), (port_records[1].began, 2));
    assert!(port_records[1].began < port_records[2].began);
}

#[test]
#[ignore = "needs root"]
fn denied_flood_is_aggregated() {
    let mut node = configured_node();
    let udp = |from| frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from, to: 53 }));
    (1_000..2_000).for_each(|source| drop(node.send(ANN_INTERFACE, &udp(source))));
    sleep(AGGREGATION_WAIT);
    let records = node.records();
    let refused = records_for(&records, BEN_INTERFACE);
    assert!(refused.iter().all(|record| record.event == Event::Refused(Reason::RefusedIn)), "{refused:?}");
    // The flood may span two one-second windows.
    assert!(refused.len() <= 2, "{refused:?}");
    assert_eq!(refused.iter().map(|record| record.received.packets).sum::<u64>(), 1_000);
}

#[test]
#[ignore = "needs root"]
fn disabled_flow_log_records_nothing() {
    let mut node = configured_node();
    let mut fabric = topology();
    Arc::make_mut(fabric.networks.get_mut(&1).unwrap()).is_unrecorded = true;
    node.apply(&fabric, local_state(), &[]);
    node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80))));
    node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", "10.0.1.99", tcp(5_000, 80))));
    sleep(AGGREGATION_WAIT);
    assert!(node.records().is_empty());
}

#[test]
#[ignore = "needs root"]
fn simulation_reports_decisions_without_side_effects() {
    let mut node = configured_node();
    let peer = ip("192.0.2.2");
    node.apply(&topology(), local_state(), &[peer]);
    let decisions = |run: &TestRun| run.steps.iter().map(|step| step.decision).collect::<Vec<_>>();
    let request = frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80)));
    let run = node.try_sent(ANN_INTERFACE, &request);
    assert_eq!(run.fate, crate::Disposition::Delivered(BEN_INTERFACE));
    let expected = [Decision::Sender, Decision::Receiver, Decision::LetOut, Decision::LetIn];
    assert_eq!(decisions(&run), expected);
    assert_eq!([2, 3].map(|step| run.steps[step].rule), [200, 201].map(rule_number));
    assert_eq!(run.steps[1].ends, (ip("10.0.1.10"), ip("10.0.1.11")));

    let refused = frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from: 5_000, to: 53 }));
    let run = node.try_sent(ANN_INTERFACE, &refused);
    assert_eq!((run.fate, run.steps.len()), (crate::Disposition::Dropped(Reason::RefusedIn), 3));
    // Ben's external traffic uses SNAT, but a simulation allocates no port.
    let outbound = frame(&packet("10.0.1.11", EXTERNAL_HOST, tcp(5_000, 443)));
    let run = node.try_sent(BEN_INTERFACE, &outbound);
    assert_eq!((run.fate, frames::verify(&run.frame).0), (crate::Disposition::Released, ip(SNAT_IP)));
    let run = node.try_received(peer, 1, &frame(&packet("10.0.1.12", "10.0.1.11", tcp(5_000, 80))));
    assert_eq!(run.fate, crate::Disposition::Delivered(BEN_INTERFACE));
    assert_eq!(decisions(&run), [Decision::Receiver, Decision::LetIn]);

    sleep(AGGREGATION_WAIT);
    assert_eq!((node.flows(), node.records().len(), node.dropped(Reason::RefusedIn)), (0, 0, 0));
    // A simulation reports an existing flow and leaves it unchanged.
    node.send(ANN_INTERFACE, &request);
    assert!(decisions(&node.try_sent(ANN_INTERFACE, &request)).contains(&Decision::KnownFlow));
    assert_eq!((node.flows(), node.records().len()), (2, 2));
}
