//! Plans an instance's next steps from its desired and observed state. This module does no I/O.
//!
//! Steps that are returned together are independent and run concurrently. Steps that concern the disks'
//! current content come first. A guest that must stop is stopped before any other change is applied.

mod io_limits;
mod moves;
mod prepare;
mod snapshots;

use std::time::{Duration, Instant};

use uuid::Uuid;

use self::{
    io_limits::limit_io_first,
    prepare::{disk_steps, may_need_resize, preparation_steps, unplug_steps},
    snapshots::{pending_restore, snapshot_steps},
};
use super::{observed::ObservedState, run::Run};
use crate::{
    metadata::records::{Format, InstanceRecord, Power},
    plan::Instance,
};

/// Interval between power button presses. The guest may not have been ready to handle an earlier one.
const POWER_BUTTON_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of whether the node holds its lease, or whether it is a guest's turn to start.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A guest is not restarted after this many consecutive crashes, each soon after its start.
pub(super) const CRASHES_MAX: u32 = 5;

/// One reconciliation action. The variant names appear in logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Check whether a guest is already running, and adopt it.
    Find,
    /// Prepare a volume's file, fetching its image or backup if needed.
    Disk(Uuid),
    /// Fetch the kernel to boot.
    Kernel(Uuid),
    /// Plug in a port.
    Port(Uuid),
    /// Build the seed disk with the first-boot configuration.
    Seed,
    /// Record whether the guest is tied to the node's lease, to match the instance's `recovers` setting.
    SettleLease,
    Start,
    PressPowerButton,
    SwitchOff,
    Pause,
    Resume,
    AddDisk(Uuid),
    RemoveDisk(Uuid),
    GrowDisk(Uuid),
    /// Start mirroring the guest's writes to a replica that is identical to the disk.
    JoinCopy(Uuid),
    /// Mark a replica as out of sync and detach it.
    PartCopy(Uuid),
    /// Start synchronizing a new replica.
    FillCopy(Uuid),
    /// Record a fully synchronized replica as in sync.
    CountCopy(Uuid),
    AddNic(Uuid),
    RemoveNic(Uuid),
    /// Unplug a port that the instance no longer has.
    Unplug(Uuid),
    /// Delete or release the port of a detached interface, and remove it from the record.
    ReleasePort(Uuid),
    /// Apply the instance's limits on disk I/O.
    LimitIo,
    TakeSnapshot(Uuid),
    /// Record a snapshot's outcome in the store.
    EndSnapshot(Uuid),
    /// Delete a snapshot from the disks.
    DropSnapshot(Uuid),
    /// Delete a snapshot's record.
    ForgetSnapshot(Uuid),
    /// Check that all disks contain the snapshot to restore. If not, the restore request is rejected.
    CheckRestore(Uuid),
    /// Restore the disks to a snapshot.
    Restore(Uuid),
    /// Fetch the image of the rebuild with this new volume, while the guest still runs.
    FetchForRebuild(Uuid),
    /// Create this volume's file, and make it the boot disk.
    Rebuild(Uuid),
    /// Fetch the image for the CD drive.
    Iso(Uuid),
    ChangeCdrom(Option<Uuid>),
    ChangeDriverCdrom(Option<Uuid>),
    /// Record that no guest uses a detaching volume any more.
    ReleaseVolume(Uuid),
    /// Start copying a disk's snapshots to the node of its replica, which is in sync but lacks some.
    SendSnapshots(Uuid),
    /// Replace a detached replica with the file that has received the snapshots.
    CommitSnapshots(Uuid),
    /// Read the disks, and then give up their replicas for ones on the destination.
    RedirectCopies,
    /// Copy the guest's memory to the destination, and try to commit the move.
    Migrate,
    /// Resolve a move whose commit has an unknown outcome, rolling it back if it was not committed.
    SettleMigration,
    /// Resume an incoming guest whose memory has arrived.
    Activate,
    /// Reassign a stopped instance to its destination.
    Arrive,
    DeletePorts,
    /// Stop using a volume. Unless it is deleted with the instance, delete the instance's snapshots from it.
    LeaveDisk(Uuid),
    /// Delete the guest's directory and release its UID.
    ForgetGuest,
    /// Delete the instance's records.
    ForgetInstance,
}

/// The planner's decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    /// Run these steps concurrently.
    Do(Vec<Step>),
    /// Wait for this long, or until the next event.
    Wait(Duration),
    /// The desired state is reached, or nothing more can be done.
    Settled,
    /// Nothing of the instance is left on this node.
    Removed,
}

impl Step {
    /// Returns whether the step can be cancelled at any point and restarted later. Such a step may take
    /// minutes.
    pub(super) fn is_preparation(self) -> bool {
        matches!(
            self,
            Self::Disk(_)
                | Self::Kernel(_)
                | Self::Port(_)
                | Self::Unplug(_)
                | Self::ReleasePort(_)
                | Self::Seed
                | Self::Iso(_)
                | Self::FetchForRebuild(_)
                | Self::RedirectCopies
        )
    }
}

/// Plans the next steps. `instance` is `None` if the instance is not assigned to this node.
pub(super) fn next(instance: Option<&Instance>, observed: &ObservedState, now: Instant) -> Next {
    if observed.is_guest_unknown {
        return single(Step::Find);
    }
    let Some(instance) = instance else { return plan_cleanup(observed) };
    let record = instance.record();
    let is_checked = record.restore.is_some_and(|restore| observed.checked_restore == Some(restore.count));
    let is_ending = record.is_going || observed.run.as_ref().is_some_and(|run| run.epoch != record.epoch);
    if let Some(snapshot) = pending_restore(instance, observed).filter(|_| !is_checked && !is_ending) {
        return single(Step::CheckRestore(snapshot));
    }
    let is_released =
        |id: &&Uuid| !is_ending && observed.run.as_ref().is_none_or(|run| !run.disks.contains(id));
    if let Some(volume) = record.detaching.iter().find(is_released) {
        return single(Step::ReleaseVolume(*volume));
    }
    // A restore comes before a move, because the destination takes it for completed.
    let is_moving = record.destination.is_some() && pending_restore(instance, observed).is_none();
    match &observed.run {
        Some(run) if run.epoch != record.epoch => single(Step::SwitchOff),
        Some(run) if record.is_going => plan_last_shutdown(instance, observed, run, now),
        None if record.is_going => plan_deletion(instance, observed),
        Some(run) if run.is_departing => single(Step::SettleMigration),
        Some(run) if run.awaited_migration.is_some() => moves::plan_activation(record, observed, run),
        Some(run) if is_moving => {
            limit_io_first(instance, observed, run, moves::plan_running_move(instance, observed, run, now))
        }
        None if is_moving => moves::plan_stopped_move(instance, observed),
        Some(run) => limit_io_first(instance, observed, run, plan_running(instance, observed, run, now)),
        None => plan_stopped(instance, observed, now),
    }
}

/// Returns the instance's image if it is a directly booted kernel.
pub(super) fn kernel_image(instance: &Instance) -> Option<Uuid> {
    let record = instance.record();
    let image = record.image?;
    // If the image's record is missing, assume a kernel if the instance has no disks.
    let is_kernel = instance
        .images
        .get(&image)
        .map_or(record.disks.is_empty(), |image_record| image_record.format == Format::Kernel);
    is_kernel.then_some(image)
}

/// Returns whether the guest powered itself off and the desired state has not changed since.
pub(super) fn has_powered_itself_off(record: &InstanceRecord, observed: &ObservedState) -> bool {
    observed.history.rests_at == Some(record.generation)
}

/// Returns whether the guest has crashed too often to be restarted.
pub(super) fn is_crash_looping(record: &InstanceRecord, observed: &ObservedState) -> bool {
    let crash = observed.crash.as_ref().filter(|crash| crash.generation == record.generation);
    crash.is_some_and(|crash| crash.count >= CRASHES_MAX)
}

fn single(step: Step) -> Next {
    Next::Do(vec![step])
}

fn batch(steps: Vec<Step>) -> Option<Next> {
    (!steps.is_empty()).then_some(Next::Do(steps))
}

/// Plans for an instance that has moved to another node or no longer exists.
fn plan_cleanup(observed: &ObservedState) -> Next {
    if observed.run.is_some() {
        single(Step::SwitchOff)
    } else if observed.completed_steps.contains(&Step::ForgetGuest) {
        Next::Removed
    } else {
        single(Step::ForgetGuest)
    }
}

/// Plans for a running instance that is being deleted. Its guest may finish writing the volumes that stay.
fn plan_last_shutdown(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let can_write = !run.is_departing && run.awaited_migration.is_none() && !run.is_unbootable;
    if !can_write || !instance.record().has_lasting_volumes() {
        return single(Step::SwitchOff);
    }
    batch(observed.replication.blocking_steps(instance, run))
        .unwrap_or_else(|| plan_shutdown(instance, observed, run, now))
}

/// Returns the next step of a pending rebuild.
fn rebuild_step(record: &InstanceRecord, observed: &ObservedState) -> Option<Step> {
    let volume = record.rebuild.as_ref()?.volume;
    let fetch = Step::FetchForRebuild(volume);
    Some(if observed.completed_steps.contains(&fetch) { Step::Rebuild(volume) } else { fetch })
}

/// Plans for a stopped instance that is being deleted.
fn plan_deletion(instance: &Instance, observed: &ObservedState) -> Next {
    let disks = instance.record().disks.iter().map(|disk| Step::LeaveDisk(disk.volume));
    let steps = disks.chain([Step::DeletePorts, Step::ForgetGuest]);
    let last = match observed.completed_steps.contains(&Step::ForgetInstance) {
        true => Next::Removed,
        false => single(Step::ForgetInstance),
    };
    batch(steps.filter(|step| !observed.completed_steps.contains(step)).collect()).unwrap_or(last)
}

/// Plans for an instance whose guest is running.
fn plan_running(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let record = instance.record();
    if let Some(steps) = batch(observed.replication.blocking_steps(instance, run)) {
        return steps;
    }
    if let Some(steps) = batch(snapshot_steps(instance, observed)) {
        return steps;
    }
    // A restore of the metadata can bring back the boot disk from before a rebuild.
    let needs_restart = run.restarts != record.restarts
        || record.own_boot_disk().is_some_and(|disk| !run.disks.is_empty() && !run.disks.contains(&disk));
    if record.power == Power::Off || needs_restart || pending_restore(instance, observed).is_some() {
        return plan_shutdown(instance, observed, run, now);
    }
    match rebuild_step(record, observed) {
        // A guest that was paused for its replicas must not wait for the download.
        Some(Step::FetchForRebuild(_))
            if record.power == Power::Running && run.is_paused && !run.has_io_error => {}
        Some(step @ Step::FetchForRebuild(_)) => return single(step),
        Some(_) if run.is_unbootable => return single(Step::SwitchOff),
        Some(_) => return plan_shutdown(instance, observed, run, now),
        None => {}
    }
    if run.is_leased && !record.recovers {
        return single(Step::SettleLease);
    }
    match (record.power, run.is_paused) {
        (Power::Running, true) => single(Step::Resume),
        (Power::Paused, false) => single(Step::Pause),
        _ => batch(hotplug_steps(instance, observed, run)).unwrap_or(Next::Settled),
    }
}

/// Plans a shutdown: presses the power button repeatedly, then powers off when the timeout expires.
fn plan_shutdown(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let record = instance.record();
    // A restore discards whatever the guest would still write, so it needs no graceful shutdown.
    if record.patience_s == 0 || run.has_never_run || pending_restore(instance, observed).is_some() {
        return single(Step::SwitchOff);
    }
    let Some(stop) = run.stop.filter(|stop| stop.generation == record.generation) else {
        return single(Step::PressPowerButton);
    };
    let remaining = stop.remaining(record, now);
    let since_last_press = now.saturating_duration_since(stop.last_pressed_at);
    if remaining.is_zero() {
        single(Step::SwitchOff)
    } else if since_last_press >= POWER_BUTTON_INTERVAL {
        single(Step::PressPowerButton)
    } else {
        Next::Wait(remaining.min(POWER_BUTTON_INTERVAL.saturating_sub(since_last_press)))
    }
}

/// Returns the steps that make a running guest's devices match its record.
fn hotplug_steps(instance: &Instance, observed: &ObservedState, run: &Run) -> Vec<Step> {
    let record = instance.record();
    let mut steps = Vec::new();
    for id in record.disks.iter().map(|disk| disk.volume) {
        match (run.disks.contains(&id), observed.disks.contains_key(&id)) {
            (true, _) if may_need_resize(instance, observed, id) => steps.push(Step::GrowDisk(id)),
            (true, _) => {}
            (false, true) => steps.push(Step::AddDisk(id)),
            (false, false) => steps.push(Step::Disk(id)),
        }
    }
    for id in record.nics.iter().map(|nic| nic.port) {
        match (run.nics.contains(&id), observed.nics.contains_key(&id)) {
            (true, _) => {}
            (false, true) => steps.push(Step::AddNic(id)),
            (false, false) => steps.push(Step::Port(id)),
        }
    }
    let is_desired = |id: &&Uuid| record.disks.iter().any(|disk| disk.volume == **id);
    steps.extend(run.disks.iter().filter(|id| !is_desired(id)).map(|id| Step::RemoveDisk(*id)));
    let is_desired = |id: &&Uuid| record.nics.iter().any(|nic| nic.port == **id);
    steps.extend(run.nics.iter().filter(|id| !is_desired(id)).map(|id| Step::RemoveNic(*id)));
    steps.extend(unplug_steps(record, observed));
    steps.extend(prepare::cdrom_step(record, observed, run));
    // Run quick steps first, so that slow preparations do not delay them.
    let (slow, quick): (Vec<Step>, Vec<Step>) = steps.into_iter().partition(|step| step.is_preparation());
    if quick.is_empty() { slow } else { quick }
}

/// Plans for an instance that has no running guest.
fn plan_stopped(instance: &Instance, observed: &ObservedState, now: Instant) -> Next {
    let record = instance.record();
    if observed.is_leased(record) != record.recovers {
        return single(Step::SettleLease);
    }
    let snapshots = snapshot_steps(instance, observed);
    let restore = pending_restore(instance, observed);
    if !snapshots.is_empty() || restore.is_some() {
        let restores = restore.map(Step::Restore).into_iter().collect();
        let steps = if snapshots.is_empty() { restores } else { snapshots };
        return batch(disk_steps(instance, observed)).unwrap_or(Next::Do(steps));
    }
    if let Some(step) = rebuild_step(record, observed) {
        return single(step);
    }
    if record.power == Power::Off
        || has_powered_itself_off(record, observed)
        || is_crash_looping(record, observed)
    {
        // Restore disks from their backup now, because it may be deleted before the instance starts.
        let is_from_backup = instance.volumes.values().any(|volume| volume.backup.is_some());
        let backup_restores = disk_steps(instance, observed).into_iter().filter(|_| is_from_backup);
        let steps = unplug_steps(record, observed).chain(backup_restores).collect();
        return batch(steps).unwrap_or(Next::Settled);
    }
    if let Some(steps) = batch(preparation_steps(instance, observed)) {
        return steps;
    }
    let delay = observed
        .crash
        .as_ref()
        .map_or(Duration::ZERO, |crash| crash.remaining_backoff(record.generation, now));
    if !delay.is_zero() {
        Next::Wait(delay)
    } else if (record.recovers && !observed.holds_lease) || observed.is_start_delayed(record) {
        Next::Wait(LEASE_POLL_INTERVAL)
    } else {
        single(Step::Start)
    }
}

#[cfg(test)]
mod tests;
