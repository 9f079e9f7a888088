//! Builds instances' status records and messages. This module does no I/O.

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

/// The status message while an image is being downloaded to the node.
pub(super) const FETCHING: &str = "its image is being fetched";
/// The status message of an instance that booted instead of resuming from its template.
pub(super) const BOOTED_WITHOUT_TEMPLATE: &str = "it was booted because its node did not have the template yet; the next instance on that node will resume from it";
/// The checks recognize a guest that waits for its disk by this text, also in the reports of older nodes.
pub(crate) const IO_ERROR: &str =
    "a write has failed, usually because the node's disk is full; the guest continues when it succeeds";
/// Likewise, the start of the status message after a crash.
pub(crate) const RESTARTED: &str = "it was restarted, because the guest exited";
const UNBOOTABLE: &str =
    "its BIOS has found nothing to boot; an image for UEFI needs `photon vm update NAME --firmware uefi`";
/// The remaining shutdown time is rounded up to a multiple of this.
const COUNTDOWN_STEP_S: u64 = 5;

/// Returns the status while steps are running or the worker is waiting.
pub(super) fn busy(
    instance: &Instance,
    observed: &ObservedState,
    active_steps: &[Step],
    now: Instant,
) -> GuestRecord {
    let record = instance.record();
    let reason = match active_steps.iter().find_map(|step| step_message(*step)) {
        _ if active_steps == [Step::Resume] && observed.run.as_ref().is_some_and(|run| run.has_io_error) => {
            IO_ERROR.to_owned()
        }
        Some(message) => message.to_owned(),
        None => wait_reason(record, observed, now),
    };
    let is_powering_off = active_steps.contains(&Step::SwitchOff);
    let state = if is_powering_off { GuestState::Stopping } else { current_state(record, observed) };
    let percent = record.destination.as_ref().map_or(0, |_| observed.replication.percent());
    GuestRecord { percent, ..guest_record(observed, observed.history.generation, state, reason) }
}

/// Returns the status once the desired state is reached or nothing more can be done.
pub(super) fn settled(instance: &Instance, observed: &ObservedState) -> GuestRecord {
    let record = instance.record();
    let crash = observed.crash.as_ref().filter(|crash| crash.generation == record.generation);
    let (state, reason) = match (&observed.run, crash) {
        (Some(run), _) if run.has_io_error => (GuestState::Paused, IO_ERROR.to_owned()),
        (Some(run), _) if run.is_unbootable => (current_state(record, observed), UNBOOTABLE.to_owned()),
        (Some(_), None) => (current_state(record, observed), observed.replication.failover_warning(instance)),
        (Some(_), Some(crash)) => {
            let warning = observed.replication.failover_warning(instance);
            let separator = if warning.is_empty() { "" } else { "; " };
            (current_state(record, observed), format!("{RESTARTED}: {}{separator}{warning}", crash.reason))
        }
        (None, Some(crash)) if steps::is_crash_looping(record, observed) && record.power != Power::Off => {
            let reason = format!("the guest has crashed {} times in a row: {}", crash.count, crash.reason);
            (GuestState::Failed, reason)
        }
        (None, _) if steps::has_powered_itself_off(record, observed) => {
            (GuestState::Off, "the guest has switched itself off".to_owned())
        }
        (None, _) => (GuestState::Off, String::new()),
    };
    let refusal = observed
        .rejection
        .iter()
        .chain(&record.rollback)
        .find(|(generation, _)| *generation == record.generation)
        .map(|(_, message)| message.clone());
    let percent = observed.replication.percent();
    GuestRecord { refusal, percent, ..guest_record(observed, record.generation, state, reason) }
}

/// Returns the status after a step has failed.
pub(super) fn failed(
    instance: &Instance,
    observed: &ObservedState,
    backoff: &Backoff,
    now: Instant,
) -> GuestRecord {
    let record = instance.record();
    let message = backoff.last().map_or("", |failure| failure.reason.as_str());
    match backoff.should_report_failure(now) {
        // The requested change failed, but the guest is still running.
        true if observed.run.is_some() => GuestRecord {
            refusal: Some(message.to_owned()),
            ..guest_record(observed, record.generation, current_state(record, observed), message.to_owned())
        },
        true => guest_record(observed, record.generation, GuestState::Failed, message.to_owned()),
        false => guest_record(
            observed,
            observed.history.generation,
            current_state(record, observed),
            format!("{message}; retrying"),
        ),
    }
}

fn guest_record(observed: &ObservedState, generation: u64, state: GuestState, reason: String) -> GuestRecord {
    let platform = observed.run.as_ref().and_then(|run| run.platform.clone());
    GuestRecord {
        platform,
        refusal: None,
        generation,
        state,
        reason,
        percent: 0,
        since_unix_ms: 0,
        is_unresponsive: false,
    }
}

/// Derives the state to report while the guest may not have reached the desired state.
fn current_state(record: &InstanceRecord, observed: &ObservedState) -> GuestState {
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

/// Describes what the worker is waiting for.
fn wait_reason(record: &InstanceRecord, observed: &ObservedState, now: Instant) -> String {
    if let Some(stop) = observed.run.as_ref().and_then(|run| run.stop) {
        let remaining_s = stop.remaining(record, now).as_secs().next_multiple_of(COUNTDOWN_STEP_S);
        return format!("the guest was asked to switch itself off, and may take {remaining_s} s more");
    }
    if let Some(node) = &record.destination {
        let subject = if observed.replication.is_sending_snapshots() { "snapshots" } else { "disks" };
        return format!("its {subject} are being copied to node {node}");
    }
    if observed.run.is_none() && record.power != Power::Off && record.recovers && !observed.holds_lease {
        return "it is waiting for this node to acquire its lease in the metadata store".to_owned();
    }
    if observed.run.is_none() && record.power != Power::Off && observed.is_start_delayed(record) {
        return "it is waiting for the instances with an earlier start order".to_owned();
    }
    let crash = observed.crash.as_ref();
    crash.map_or_else(String::new, |crash| format!("it is about to be started again: {}", crash.reason))
}

/// Returns a step's status message, or `None` if the step has no message of its own.
fn step_message(step: Step) -> Option<&'static str> {
    Some(match step {
        Step::PressPowerButton
        | Step::SettleLease
        | Step::LimitIo
        | Step::EndSnapshot(_)
        | Step::ForgetSnapshot(_) => {
            return None;
        }
        Step::Find => "its state is being determined",
        Step::Disk(_) | Step::GrowDisk(_) => "its disks are being prepared",
        Step::Kernel(_) => "its kernel is being prepared",
        Step::Port(_) | Step::AddNic(_) => "its network interfaces are being plugged in",
        Step::RemoveNic(_) => "a network is being detached; waiting for the guest to release its interface",
        Step::Unplug(_) | Step::ReleasePort(_) => "a network is being detached",
        Step::Seed | Step::Start => "it is being started",
        Step::SwitchOff => "it is being switched off",
        Step::Pause => "it is being paused",
        Step::Resume => "it is being resumed",
        Step::AddDisk(_) => "a volume is being attached",
        Step::RemoveDisk(_) | Step::ReleaseVolume(_) => {
            "a volume is being detached; waiting for the guest to release it"
        }
        Step::JoinCopy(_)
        | Step::PartCopy(_)
        | Step::FillCopy(_)
        | Step::CountCopy(_)
        | Step::SendSnapshots(_)
        | Step::CommitSnapshots(_) => "its disk copies on another node are being synchronized",
        Step::Arrive | Step::RedirectCopies | Step::Migrate | Step::SettleMigration | Step::Activate => {
            "it is being moved"
        }
        Step::Iso(_) | Step::ChangeCdrom(_) | Step::ChangeDriverCdrom(_) => "its CD is being changed",
        Step::FetchForRebuild(_) => FETCHING,
        Step::Rebuild(_) => "its new boot disk is being created",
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
