//! What the program writes down of flows, and what it says of packets that only try the way.

use std::{thread::sleep, time::Duration};

use super::*;
use crate::{Decision, Event, Record, TestRun};

/// Longer than refusals are counted together.
const A_WHILE: Duration = Duration::from_millis(2_500);
const FLOWS: u16 = 10_000;

/// As the program has rules.
fn number(rule: u128) -> Option<u64> {
    Some(Uuid::from_u128(rule).as_u64_pair().1)
}

fn of_port(records: &[Record], interface: u32) -> Vec<&Record> {
    records.iter().filter(|record| record.interface == interface).collect()
}

#[test]
#[ignore = "needs root"]
fn program_and_crate_have_the_same_steps_and_events() {
    assert_eq!(names("decision"), ["sender", "receiver", "known_flow", "let_out", "let_in", "decisions"]);
    let layout = include_str!("../../bpf/layout.h");
    assert!(layout.contains("enum event { BEGAN, ENDED, REFUSED };"));
}

#[test]
#[ignore = "needs root"]
fn each_flow_is_written_down_at_both_of_its_ends() {
    let mut machine = settled();
    for source in 0..FLOWS {
        let frame = frame(&packet("10.0.1.10", "10.0.1.11", tcp(source, 80)));
        assert_eq!(machine.send(ANNS, &frame).0, Fate::Delivered(BENS, 1));
    }
    let (records, lost) = (machine.records(), machine.lost());
    assert_eq!((records.len(), lost), (2 * usize::from(FLOWS), 0));
    for (interface, is_sent, rule) in [(ANNS, true, 200), (BENS, false, 201)] {
        let own = of_port(&records, interface);
        assert_eq!(own.len(), usize::from(FLOWS));
        let is_right = |record: &&Record| {
            let (mine, other) = (record.sent.packets, record.received.packets);
            record.event == Event::Began
                && record.is_sent == is_sent
                && record.rule == number(rule)
                && (mine, other) == (u64::from(is_sent), u64::from(!is_sent))
        };
        assert!(own.iter().all(is_right), "{:?}", own[0]);
    }
}

#[test]
#[ignore = "needs root"]
fn next_connection_with_the_same_ports_is_another_flow() {
    let mut machine = settled();
    for flags in [2, 4, 2] {
        let payload = Payload::Tcp { from: 5_000, to: 80, flags };
        machine.send(ANNS, &frame(&packet("10.0.1.10", "10.0.1.11", payload)));
    }
    let records = machine.records();
    let events: Vec<_> = of_port(&records, ANNS).into_iter().map(|record| record.event).collect();
    assert_eq!(events, [Event::Began, Event::Ended, Event::Began]);
    let own = of_port(&records, ANNS);
    assert_eq!((own[0].began, own[1].sent.packets), (own[1].began, 2));
    assert!(own[1].began < own[2].began);
}

#[test]
#[ignore = "needs root"]
fn flood_that_is_refused_is_one_record() {
    let mut machine = settled();
    let udp = |from| frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from, to: 53 }));
    (1_000..2_000).for_each(|source| drop(machine.send(ANNS, &udp(source))));
    sleep(A_WHILE);
    let records = machine.records();
    let refused = of_port(&records, BENS);
    assert!(refused.iter().all(|record| record.event == Event::Refused(Reason::RefusedIn)), "{refused:?}");
    // A second may have ended meanwhile.
    assert!(refused.len() <= 2, "{refused:?}");
    assert_eq!(refused.iter().map(|record| record.received.packets).sum::<u64>(), 1_000);
}

#[test]
#[ignore = "needs root"]
fn network_without_records_has_none() {
    let mut machine = settled();
    let mut town = town();
    Arc::make_mut(town.networks.get_mut(&1).unwrap()).is_unrecorded = true;
    machine.apply(&town, here(), &[]);
    machine.send(ANNS, &frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80))));
    machine.send(ANNS, &frame(&packet("10.0.1.10", "10.0.1.99", tcp(5_000, 80))));
    sleep(A_WHILE);
    assert!(machine.records().is_empty());
}

#[test]
#[ignore = "needs root"]
fn trial_says_what_is_decided_and_changes_nothing() {
    let mut machine = settled();
    let other = ip("192.0.2.2");
    machine.apply(&town(), here(), &[other]);
    let decisions = |trial: &TestRun| trial.steps.iter().map(|step| step.decision).collect::<Vec<_>>();
    let there = frame(&packet("10.0.1.10", "10.0.1.11", tcp(5_000, 80)));
    let trial = machine.try_out(ANNS, &there);
    assert_eq!(trial.fate, crate::Disposition::Delivered(BENS));
    let all = [Decision::Sender, Decision::Receiver, Decision::LetOut, Decision::LetIn];
    assert_eq!(decisions(&trial), all);
    assert_eq!([2, 3].map(|step| trial.steps[step].rule), [200, 201].map(number));
    assert_eq!(trial.steps[1].ends, (ip("10.0.1.10"), ip("10.0.1.11")));

    let refused = frame(&packet("10.0.1.10", "10.0.1.11", Payload::Udp { from: 5_000, to: 53 }));
    let trial = machine.try_out(ANNS, &refused);
    assert_eq!((trial.fate, trial.steps.len()), (crate::Disposition::Dropped(Reason::RefusedIn), 3));
    // Outside, Ben has a port of the address that everybody shares, and gets none for a trial.
    let outside = frame(&packet("10.0.1.11", STRANGER, tcp(5_000, 443)));
    let trial = machine.try_out(BENS, &outside);
    assert_eq!((trial.fate, frames::read(&trial.frame).0), (crate::Disposition::Released, ip(SHARED)));
    let trial = machine.try_in(other, 1, &frame(&packet("10.0.1.12", "10.0.1.11", tcp(5_000, 80))));
    assert_eq!(trial.fate, crate::Disposition::Delivered(BENS));
    assert_eq!(decisions(&trial), [Decision::Receiver, Decision::LetIn]);

    sleep(A_WHILE);
    assert_eq!((machine.flows(), machine.records().len(), machine.dropped(Reason::RefusedIn)), (0, 0, 0));
    // What is there already is said, and stays as it is.
    machine.send(ANNS, &there);
    assert!(decisions(&machine.try_out(ANNS, &there)).contains(&Decision::KnownFlow));
    assert_eq!((machine.flows(), machine.records().len()), (2, 2));
}
