//! What people are told, by what is wanted and what a machine says.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::*;
use crate::metadata::records::{FirstBootRecord, Power, Stamp};

const BEGAN: u64 = 1_000;

/// An instance that is to be so, and was changed last for this.
fn instance(power: Power, generation: u64, change: &str) -> InstanceRecord {
    InstanceRecord {
        hardware: None,
        cdrom: None,
        live_move: None,
        migration: None,
        detaching: [].into(),
        devices: [].into(),
        rollback: None,
        backup_schedule: None,
        name: "web".to_owned(),
        description: String::new(),
        cpus: 1,
        memory_mib: 128,
        image: None,
        template: None,
        disks: Vec::new(),
        nics: Vec::new(),
        first_boot: FirstBootRecord::default(),
        power,
        restarts: 0,
        patience_s: 60,
        restore: None,
        machine: "host-1".to_owned(),
        destination: None,
        epoch: 1,
        group: None,
        recovers: false,
        is_leased: false,
        tags: BTreeMap::new(),
        generation,
        change: change.to_owned(),
        changed_unix_ms: BEGAN,
        is_going: false,
        token: String::new(),
        stamp: Stamp::default(),
    }
}

fn guest(generation: u64, state: GuestState) -> Option<GuestRecord> {
    Some(GuestRecord {
        refusal: None,
        generation,
        state,
        reason: "so".to_owned(),
        percent: 7,
        since_unix_ms: 5,
    })
}

#[test]
fn machine_that_is_away_says_nothing_any_more() {
    let record = instance(Power::Running, 1, "create");
    let running = InstanceStatus::new(&record, guest(1, GuestState::Running), true);
    assert_eq!((running.state, running.reason.as_str(), running.since_unix_ms), (State::Running, "so", 5));
    let lost = InstanceStatus::new(&record, guest(1, GuestState::Running), false);
    assert_eq!((lost.state, lost.since_unix_ms, lost.generation), (State::Unknown, 0, 1));
    assert_eq!(lost.reason, "node host-1 is down; the instance was running");
    let new = InstanceStatus::new(&record, None, true);
    assert_eq!((new.state, new.since_unix_ms, new.generation), (State::Preparing, BEGAN, 0));
    let going = InstanceRecord { is_going: true, ..record };
    for is_there in [true, false] {
        assert_eq!(InstanceStatus::new(&going, guest(1, GuestState::Off), is_there).state, State::Deleting);
    }
    for guest in [guest(1, GuestState::Off), None] {
        let left = InstanceStatus::new(&going, guest, false);
        assert!(left.reason.ends_with(": photon vm machine remove host-1"), "{}", left.reason);
    }
}

/// What becomes of the operation of generation 5, that was for `change`.
fn outcome(
    change: (&str, Power),
    latest: &InstanceRecord,
    guest: Option<GuestRecord>,
    now_unix_ms: u64,
) -> Outcome {
    let operation = Operation { instance: Uuid::nil(), generation: 5 };
    let order = operation.order(&instance(change.1, 5, change.0));
    let standing = InstanceStatus::new(latest, guest, true);
    operation.outcome(order.as_ref(), (latest, &standing), now_unix_ms)
}

#[test]
fn operation_ends_when_its_machine_has_that_generation() {
    let (start, record) = (("start", Power::Running), instance(Power::Running, 5, "start"));
    let ends = |guest, now| outcome(start, &record, guest, now);
    assert_eq!(ends(None, BEGAN), Outcome::Running);
    assert_eq!(ends(guest(4, GuestState::Failed), BEGAN), Outcome::Running);
    assert_eq!(ends(guest(5, GuestState::Running), BEGAN), Outcome::Done);
    assert_eq!(ends(guest(5, GuestState::Failed), BEGAN), Outcome::Failed("so".to_owned()));
    // It does not last for ever.
    let late = ends(guest(4, GuestState::Preparing), BEGAN + 31 * 60 * 1_000);
    assert_eq!(late, Outcome::Failed("it took too long; so".to_owned()));
}

#[test]
fn newer_change_ends_an_operation_only_if_it_contradicts() {
    let (start, attach) = (("start", Power::Running), ("attach volume", Power::Running));
    let stopped = instance(Power::Off, 6, "stop");
    let ahead = || guest(6, GuestState::Off);
    assert_eq!(outcome(start, &stopped, guest(4, GuestState::Off), BEGAN), Outcome::Superseded);
    assert_eq!(outcome(start, &stopped, ahead(), BEGAN), Outcome::Superseded);
    // It was done before that.
    assert_eq!(outcome(start, &stopped, guest(5, GuestState::Running), BEGAN), Outcome::Done);
    assert_eq!(outcome(attach, &stopped, guest(4, GuestState::Off), BEGAN), Outcome::Running);
    assert_eq!(outcome(attach, &stopped, ahead(), BEGAN), Outcome::Done);
    let going = InstanceRecord { is_going: true, ..instance(Power::Off, 6, "delete") };
    assert_eq!(outcome(attach, &going, ahead(), BEGAN), Outcome::Superseded);
}

#[test]
fn id_of_an_operation_is_read_back() {
    let operation = Operation { instance: Uuid::from_u128(7), generation: 12 };
    let id = operation.to_string();
    assert_eq!(id, "00000000-0000-0000-0000-000000000007.12");
    assert_eq!(id.parse(), Ok(operation));
    for wrong in ["", "7", "7.1", "00000000-0000-0000-0000-000000000007.", "x.y"] {
        assert!(wrong.parse::<Operation>().is_err(), "{wrong}");
    }
}
