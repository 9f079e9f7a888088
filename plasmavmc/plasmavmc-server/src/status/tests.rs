//! Tests of the statuses and operation outcomes derived from records and node reports.

use uuid::Uuid;

use super::*;
use crate::{metadata::records::Power, plan::examples};

const CHANGED_UNIX_MS: u64 = 1_000;

/// Returns an instance record with the given desired power state and latest change.
fn instance(power: Power, generation: u64, change: &str) -> InstanceRecord {
    InstanceRecord {
        power,
        generation,
        change: change.to_owned(),
        changed_unix_ms: CHANGED_UNIX_MS,
        ..examples::instance(&[], &[])
    }
}

fn guest(generation: u64, state: GuestState) -> Option<GuestRecord> {
    Some(GuestRecord {
        platform: None,
        refusal: None,
        generation,
        state,
        reason: "so".to_owned(),
        percent: 7,
        since_unix_ms: 5,
        is_unresponsive: false,
    })
}

#[test]
fn status_reflects_node_availability_and_deletion() {
    let record = instance(Power::Running, 1, "create");
    let running = InstanceStatus::new(&record, guest(1, GuestState::Running), true);
    assert_eq!((running.state, running.reason.as_str(), running.since_unix_ms), (State::Running, "so", 5));
    let node_down = InstanceStatus::new(&record, guest(1, GuestState::Running), false);
    assert_eq!((node_down.state, node_down.since_unix_ms, node_down.generation), (State::Unknown, 0, 1));
    assert_eq!(node_down.reason, "node host-1 is down; the instance was running");
    let unreported = InstanceStatus::new(&record, None, true);
    assert_eq!(
        (unreported.state, unreported.since_unix_ms, unreported.generation),
        (State::Preparing, CHANGED_UNIX_MS, 0)
    );
    let deleting = InstanceRecord { is_going: true, ..record };
    for is_node_up in [true, false] {
        assert_eq!(
            InstanceStatus::new(&deleting, guest(1, GuestState::Off), is_node_up).state,
            State::Deleting
        );
    }
    for guest in [guest(1, GuestState::Off), None] {
        let status = InstanceStatus::new(&deleting, guest, false);
        assert!(status.reason.ends_with(": photon node remove host-1 --service vm"), "{}", status.reason);
    }
}

#[test]
fn unresponsive_guest_is_not_running() {
    let record = instance(Power::Running, 1, "create");
    let report = guest(1, GuestState::Running).map(|guest| GuestRecord { is_unresponsive: true, ..guest });

    let status = InstanceStatus::new(&record, report, true);

    assert_eq!((status.state, status.reason.as_str()), (State::Unknown, "so"));
}

/// Returns the outcome of an operation that requested `change` at generation 5.
fn outcome(
    change: (&str, Power),
    latest: &InstanceRecord,
    guest: Option<GuestRecord>,
    now_unix_ms: u64,
) -> Outcome {
    let operation = Operation { instance: Uuid::nil(), generation: 5 };
    let requested = operation.requested_change(&instance(change.1, 5, change.0));
    let status = InstanceStatus::new(latest, guest, true);
    operation.outcome(requested.as_ref(), (latest, &status), now_unix_ms)
}

#[test]
fn operation_ends_when_node_reports_its_generation() {
    let start = ("start", Power::Running);
    let record = instance(Power::Running, 5, "start");
    let outcome_at = |guest, now| outcome(start, &record, guest, now);
    assert_eq!(outcome_at(None, CHANGED_UNIX_MS), Outcome::Running);
    assert_eq!(outcome_at(guest(4, GuestState::Failed), CHANGED_UNIX_MS), Outcome::Running);
    assert_eq!(outcome_at(guest(5, GuestState::Running), CHANGED_UNIX_MS), Outcome::Done);
    assert_eq!(outcome_at(guest(5, GuestState::Failed), CHANGED_UNIX_MS), Outcome::Failed("so".to_owned()));
    // The operation fails at its deadline.
    let overdue = outcome_at(guest(4, GuestState::Preparing), CHANGED_UNIX_MS + 31 * 60 * 1_000);
    assert_eq!(overdue, Outcome::Failed("it took too long; so".to_owned()));
}

#[test]
fn only_conflicting_change_supersedes_operation() {
    let start = ("start", Power::Running);
    let attach = ("attach volume", Power::Running);
    let stopped = instance(Power::Off, 6, "stop");
    let newer_report = || guest(6, GuestState::Off);
    assert_eq!(outcome(start, &stopped, guest(4, GuestState::Off), CHANGED_UNIX_MS), Outcome::Superseded);
    assert_eq!(outcome(start, &stopped, newer_report(), CHANGED_UNIX_MS), Outcome::Superseded);
    // The start completed before the stop was applied.
    assert_eq!(outcome(start, &stopped, guest(5, GuestState::Running), CHANGED_UNIX_MS), Outcome::Done);
    assert_eq!(outcome(attach, &stopped, guest(4, GuestState::Off), CHANGED_UNIX_MS), Outcome::Running);
    assert_eq!(outcome(attach, &stopped, newer_report(), CHANGED_UNIX_MS), Outcome::Done);
    let deleting = InstanceRecord { is_going: true, ..instance(Power::Off, 6, "delete") };
    assert_eq!(outcome(attach, &deleting, newer_report(), CHANGED_UNIX_MS), Outcome::Superseded);
}

#[test]
fn operation_id_round_trips() {
    let operation = Operation { instance: Uuid::from_u128(7), generation: 12 };
    let id = operation.to_string();
    assert_eq!(id, "00000000-0000-0000-0000-000000000007.12");
    assert_eq!(id.parse(), Ok(operation));
    for input in ["", "7", "7.1", "00000000-0000-0000-0000-000000000007.", "x.y"] {
        assert!(input.parse::<Operation>().is_err(), "{input}");
    }
}
