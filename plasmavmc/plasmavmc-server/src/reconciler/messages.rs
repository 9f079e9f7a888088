//! Status messages of instances. Pure.

use std::time::Instant;

use super::{
    backoff::Backoff,
    observed::ObservedState,
    steps::{self, Step},
};
use crate::{
    metadata::records::{GuestRecord, GuestState, InstanceRecord, Power},
    plan::Instance,
};

/// What is told while an image is on its way to the machine.
pub(super) const FETCHING: &str = "its image is being fetched";
/// What is told of an instance that did not begin with its template.
pub(super) const BOOTED: &str =
    "it has booted, as its node did not have its template yet; the next one there will resume from it";
const IO_ERROR: &str =
    "a write has failed, usually because the node's disk is full; the guest continues when it succeeds";
const UNBOOTABLE: &str = "its BIOS has found nothing to boot; an image for UEFI needs --firmware uefi";
/// How exactly it is told how long a guest may still take.
const SECONDS_EACH: u64 = 5;

/// While steps are done, or while it is waited for something.
pub(super) fn busy(
    instance: &Instance,
    observed: &ObservedState,
    doing: &[Step],
    now: Instant,
) -> GuestRecord {
    let record = instance.record();
    let reason = match doing.iter().find_map(|step| phrase(*step)) {
        _ if doing == [Step::Resume] && observed.run.as_ref().is_some_and(|run| run.has_io_error) => {
            IO_ERROR.to_owned()
        }
        Some(phrase) => phrase.to_owned(),
        None => waiting(record, observed, now),
    };
    let is_going_off = doing.contains(&Step::SwitchOff);
    let state = if is_going_off { GuestState::Stopping } else { state(record, observed) };
    let percent = record.destination.as_ref().map_or(0, |_| observed.copies.percent());
    GuestRecord { percent, ..told(observed.past.generation, state, reason) }
}

/// Everything is as it is wanted, or as good as it gets.
pub(super) fn settled(instance: &Instance, observed: &ObservedState) -> GuestRecord {
    let record = instance.record();
    let crash = observed.crash.as_ref().filter(|crash| crash.generation == record.generation);
    let (state, reason) = match (&observed.run, crash) {
        (Some(run), _) if run.has_io_error => (GuestState::Paused, IO_ERROR.to_owned()),
        (Some(run), _) if run.is_unbootable => (state(record, observed), UNBOOTABLE.to_owned()),
        (Some(_), None) => (state(record, observed), observed.copies.reason(instance)),
        (Some(_), Some(crash)) => {
            (state(record, observed), format!("it was restarted, because the guest exited: {}", crash.why))
        }
        (None, Some(crash)) if steps::is_hopeless(record, observed) && record.power != Power::Off => {
            let reason = format!("the guest has crashed {} times in a row: {}", crash.count, crash.why);
            (GuestState::Failed, reason)
        }
        (None, _) if steps::is_at_rest(record, observed) => {
            (GuestState::Off, "the guest has switched itself off".to_owned())
        }
        (None, _) => (GuestState::Off, String::new()),
    };
    let refusal = observed
        .refusal
        .iter()
        .chain(&record.rollback)
        .find(|(generation, _)| *generation == record.generation)
        .map(|(_, why)| why.clone());
    GuestRecord { refusal, ..told(record.generation, state, reason) }
}

/// Something does not work.
pub(super) fn failed(
    instance: &Instance,
    observed: &ObservedState,
    backoff: &Backoff,
    now: Instant,
) -> GuestRecord {
    let record = instance.record();
    let why = backoff.last().map_or("", |failure| failure.why.as_str());
    match backoff.is_given_up(now) {
        // The order has failed, and the guest has not.
        true if observed.run.is_some() => GuestRecord {
            refusal: Some(why.to_owned()),
            ..told(record.generation, state(record, observed), why.to_owned())
        },
        true => told(record.generation, GuestState::Failed, why.to_owned()),
        false => told(observed.past.generation, state(record, observed), format!("{why}; retrying")),
    }
}

fn told(generation: u64, state: GuestState, reason: String) -> GuestRecord {
    GuestRecord { refusal: None, generation, state, reason, percent: 0, since_unix_ms: 0 }
}

/// What it does while it is not as it is wanted.
fn state(record: &InstanceRecord, observed: &ObservedState) -> GuestState {
    match &observed.run {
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
fn waiting(record: &InstanceRecord, observed: &ObservedState, now: Instant) -> String {
    if let Some(stop) = observed.run.as_ref().and_then(|run| run.stop) {
        let left_s = stop.left(record, now).as_secs().next_multiple_of(SECONDS_EACH);
        return format!("the guest was asked to switch itself off, and may take {left_s} s more");
    }
    if let Some(machine) = &record.destination {
        return format!("its disks are being copied to node {machine}");
    }
    if observed.run.is_none() && record.power != Power::Off && record.recovers && !observed.holds_lease {
        return "it waits until the metadata store lets this node run it".to_owned();
    }
    let crash = observed.crash.as_ref();
    crash.map_or_else(String::new, |crash| format!("it is about to be started again: {}", crash.why))
}

/// What a step is for; `None`: for something that is told otherwise.
fn phrase(step: Step) -> Option<&'static str> {
    Some(match step {
        Step::PressPowerButton | Step::SettleLease | Step::EndSnapshot(_) | Step::ForgetSnapshot(_) => {
            return None;
        }
        Step::Find => "its state is being determined",
        Step::Disk(_) | Step::GrowDisk(_) => "its disks are being prepared",
        Step::Kernel(_) => "its kernel is being prepared",
        Step::Port(_) | Step::AddNic(_) | Step::RemoveNic(_) | Step::Unplug(_) => {
            "its network interfaces are being plugged in"
        }
        Step::Seed | Step::Start => "it is being started",
        Step::SwitchOff => "it is being switched off",
        Step::Pause => "it is being paused",
        Step::Resume => "it is being resumed",
        Step::AddDisk(_) => "a volume is being attached",
        Step::RemoveDisk(_) | Step::ReleaseVolume(_) => {
            "a volume is being detached; waiting for the guest to release it"
        }
        Step::JoinCopy(_) | Step::PartCopy(_) | Step::FillCopy(_) | Step::CountCopy(_) => {
            "its disk copies on another node are being synchronized"
        }
        Step::Arrive | Step::SendSnapshots(..) | Step::Migrate | Step::SettleMigration | Step::Activate => {
            "it is being moved"
        }
        Step::Iso(_) | Step::ChangeCdrom(_) => "its CD is being changed",
        Step::TakeSnapshot(_) => "a snapshot is being taken",
        Step::DropSnapshot(_) => "a snapshot is being deleted",
        Step::CheckRestore(_) | Step::Restore(_) => "its disks are being restored from a snapshot",
        Step::DeletePorts | Step::LeaveDisk(_) | Step::ForgetGuest | Step::ForgetInstance => {
            "its resources are being deleted"
        }
    })
}

#[cfg(test)]
mod tests;
