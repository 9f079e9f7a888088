//! What is told of an instance, in words for people. Pure.

use std::time::Instant;

use super::{
    setbacks::Setbacks,
    steps::{self, Step},
    there::There,
};
use crate::{
    metadata::records::{GuestRecord, GuestState, InstanceRecord, Power},
    plan::Instance,
};

/// What is told while an image is on its way to the machine.
pub(super) const FETCHING: &str = "its image is being fetched";
/// What is told of an instance that did not begin with its template.
pub(super) const BOOTED: &str =
    "it has booted, as its machine did not have its template yet; the next one there goes on from that";
const IO_ERROR: &str =
    "a write has failed, usually because the node's disk is full; the guest continues when it succeeds";
const UNBOOTABLE: &str = "its BIOS has found nothing to boot; an image for UEFI needs --firmware uefi";
/// How exactly it is told how long a guest may still take.
const SECONDS_EACH: u64 = 5;

/// While steps are done, or while it is waited for something.
pub(super) fn busy(instance: &Instance, there: &There, doing: &[Step], now: Instant) -> GuestRecord {
    let record = instance.record();
    let reason = match doing.iter().find_map(|step| phrase(*step)) {
        _ if doing == [Step::Resume] && there.run.as_ref().is_some_and(|run| run.has_io_error) => {
            IO_ERROR.to_owned()
        }
        Some(phrase) => phrase.to_owned(),
        None => waiting(record, there, now),
    };
    let is_going_off = doing.contains(&Step::SwitchOff);
    let state = if is_going_off { GuestState::Stopping } else { state(record, there) };
    let percent = record.destination.as_ref().map_or(0, |_| there.copies.percent());
    GuestRecord { percent, ..told(there.past.generation, state, reason) }
}

/// Everything is as it is wanted, or as good as it gets.
pub(super) fn settled(instance: &Instance, there: &There) -> GuestRecord {
    let record = instance.record();
    let crash = there.crash.as_ref().filter(|crash| crash.generation == record.generation);
    let (state, reason) = match (&there.run, crash) {
        (Some(run), _) if run.has_io_error => (GuestState::Paused, IO_ERROR.to_owned()),
        (Some(run), _) if run.is_unbootable => (state(record, there), UNBOOTABLE.to_owned()),
        (Some(_), None) => (state(record, there), there.copies.reason(instance)),
        (Some(_), Some(crash)) => {
            (state(record, there), format!("it was started again, as the guest has ended: {}", crash.why))
        }
        (None, Some(crash)) if steps::is_hopeless(record, there) && record.power != Power::Off => {
            let reason = format!("the guest has ended {} times in a row: {}", crash.count, crash.why);
            (GuestState::Failed, reason)
        }
        (None, _) if steps::is_at_rest(record, there) => {
            (GuestState::Off, "the guest has switched itself off".to_owned())
        }
        (None, _) => (GuestState::Off, String::new()),
    };
    let refusal = there
        .refusal
        .iter()
        .chain(&record.rollback)
        .find(|(generation, _)| *generation == record.generation)
        .map(|(_, why)| why.clone());
    GuestRecord { refusal, ..told(record.generation, state, reason) }
}

/// Something does not work.
pub(super) fn failed(instance: &Instance, there: &There, setbacks: &Setbacks, now: Instant) -> GuestRecord {
    let record = instance.record();
    let why = setbacks.last().map_or("", |failure| failure.why.as_str());
    match setbacks.is_given_up(now) {
        // The order has failed, and the guest has not.
        true if there.run.is_some() => GuestRecord {
            refusal: Some(why.to_owned()),
            ..told(record.generation, state(record, there), why.to_owned())
        },
        true => told(record.generation, GuestState::Failed, why.to_owned()),
        false => told(there.past.generation, state(record, there), format!("{why}; it is tried again")),
    }
}

fn told(generation: u64, state: GuestState, reason: String) -> GuestRecord {
    GuestRecord { refusal: None, generation, state, reason, percent: 0, since_unix_ms: 0 }
}

/// What it does while it is not as it is wanted.
fn state(record: &InstanceRecord, there: &There) -> GuestState {
    match &there.run {
        Some(run) if run.stop.is_some_and(|stop| stop.generation == record.generation) => {
            GuestState::Stopping
        }
        Some(run) if run.is_paused => GuestState::Paused,
        Some(_) => GuestState::Running,
        None if record.power == Power::Off || record.is_going => GuestState::Off,
        None => GuestState::Preparing,
    }
}

/// What is being waited for.
fn waiting(record: &InstanceRecord, there: &There, now: Instant) -> String {
    if let Some(stop) = there.run.as_ref().and_then(|run| run.stop) {
        let left_s = stop.left(record, now).as_secs().next_multiple_of(SECONDS_EACH);
        return format!("the guest was asked to switch itself off, and may take {left_s} s more");
    }
    if let Some(machine) = &record.destination {
        return format!("its disks are being copied to machine {machine}");
    }
    if there.run.is_none() && record.power != Power::Off && record.recovers && !there.holds_lease {
        return "it waits until the metadata store lets this machine run it".to_owned();
    }
    let crash = there.crash.as_ref();
    crash.map_or_else(String::new, |crash| format!("it is about to be started again: {}", crash.why))
}

/// What a step is for; `None`: for something that is told otherwise.
fn phrase(step: Step) -> Option<&'static str> {
    Some(match step {
        Step::PressPowerButton | Step::SettleLease | Step::EndSnapshot(_) | Step::ForgetSnapshot(_) => {
            return None;
        }
        Step::Find => "it is being looked for",
        Step::Disk(_) | Step::GrowDisk(_) => "its disks are being made ready",
        Step::Kernel(_) => "its kernel is being made ready",
        Step::Port(_) | Step::AddNic(_) | Step::RemoveNic(_) | Step::Unplug(_) => {
            "its network interfaces are being plugged in"
        }
        Step::Seed | Step::Start => "it is being started",
        Step::SwitchOff => "it is being switched off",
        Step::Pause => "it is being paused",
        Step::Resume => "it is being resumed",
        Step::AddDisk(_) => "a volume is being attached",
        Step::RemoveDisk(_) | Step::ReleaseVolume(_) => {
            "a volume is being detached; the guest has to let go of it"
        }
        Step::JoinCopy(_) | Step::PartCopy(_) | Step::FillCopy(_) | Step::CountCopy(_) => {
            "the copies of its disks at another machine are being looked after"
        }
        Step::Arrive | Step::SendSnapshots(..) | Step::Migrate | Step::SettleMigration | Step::Activate => {
            "it is being moved"
        }
        Step::Iso(_) | Step::ChangeCdrom(_) => "its CD is being changed",
        Step::TakeSnapshot(_) => "a snapshot is being taken",
        Step::DropSnapshot(_) => "a snapshot is being deleted",
        Step::CheckRestore(_) | Step::Restore(_) => "its disks are being taken back to a snapshot",
        Step::DeletePorts | Step::LeaveDisk(_) | Step::ForgetGuest | Step::ForgetInstance => {
            "what it had is being deleted"
        }
    })
}

#[cfg(test)]
mod tests;
