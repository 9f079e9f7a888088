//! Tests of flows and refusal counters for which the kernel has no timer.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use super::*;
use crate::{Event, Record};

const TIMEOUT: Duration = Duration::from_secs(60);

fn node_without_timers() -> TestNode {
    let mut node = configured_node();
    node.deny_timers();
    node
}

fn wait_for(description: &str, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting for {description}");
        sleep(Duration::from_millis(20));
    }
}

/// Returns the packets that Ben's port has logged as denied.
fn denied_packets(records: &[Record]) -> u64 {
    let denials = records.iter().filter(|record| record.event == Event::Refused(Reason::RefusedIn));
    denials.map(|record| record.received.packets).sum()
}

#[test]
#[ignore = "needs root"]
fn flows_without_a_timer_pass_and_end_with_their_ports() {
    let mut node = node_without_timers();
    let local = frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80)));
    assert_eq!(node.send(ANN_INTERFACE, &local).0, Outcome::Delivered(BEN_INTERFACE, 1));
    let through_snat = frame(&packet("10.0.1.11", EXTERNAL_HOST, tcp(5_000, 443)));
    assert_eq!(node.send(BEN_INTERFACE, &through_snat).0, Outcome::ToExternal(4));
    assert_eq!((node.flows(), node.untimed()), (4, [4, 0]));

    // A denial's counter takes two runs to go. The flows are in use, so they outlast both.
    let denied = frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from: 5_000, to: 53 }));
    assert_eq!(node.send(ANN_INTERFACE, &denied).0, Outcome::Dropped(Reason::RefusedIn));
    assert_eq!(node.untimed(), [5, 1]);
    wait_for("the counter to expire", || node.untimed()[1] == 0);
    assert_eq!(node.flows(), 5);

    node.apply(&topology(), LocalState::default(), &[]);
    wait_for("the flows to expire", || node.untimed() == [0, 0]);
    assert_eq!(node.flows(), 0);
    let ended = node.records().into_iter().filter(|record| record.event == Event::Ended);
    assert_eq!(ended.count(), 4);
}

#[test]
#[ignore = "needs root"]
fn denials_without_a_timer_are_logged() {
    let mut node = node_without_timers();
    for from in 1_000..1_100 {
        node.send(ANN_INTERFACE, &frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from, to: 53 })));
    }
    wait_for("the counter to expire", || node.untimed()[1] == 0);
    assert_eq!(denied_packets(&node.records()), 100);
}
