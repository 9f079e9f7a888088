//! Migration steps. Snapshots and disks are copied while the instance runs; then its memory is copied, or it
//! reboots on the target. For a stopped instance, a paused QEMU copies the disks.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::{
    Next, Step, batch, has_powered_itself_off, hotplug_steps, plan_shutdown, preparation_steps, single,
    snapshots::snapshot_steps,
};
use crate::{
    metadata::records::{InstanceRecord, Power},
    plan::Instance,
    reconciler::{
        observed::ObservedState,
        replication::{has_pending_snapshot, lacks_snapshots},
        run::Run,
    },
};

/// Interval between checks of the disk copy's progress.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between checks while waiting for the cached records to show the move, or for the lease.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Plans the move of an instance whose guest is running or paused.
pub(super) fn plan_running_move(
    instance: &Instance,
    observed: &ObservedState,
    run: &Run,
    now: Instant,
) -> Next {
    let blocking = batch(observed.replication.blocking_steps(instance, run))
        .or_else(|| batch(snapshot_steps(instance, observed)));
    if let Some(steps) = blocking {
        return steps;
    }
    let record = instance.record();
    let replication = &observed.replication;
    let is_live = record.live_move.is_some()
        && record.power != Power::Off
        && !run.has_never_run
        && run.restarts == record.restarts;
    if is_live {
        match (record.power, run.is_paused && !run.has_io_error) {
            (Power::Running, true) => return single(Step::Resume),
            (Power::Paused, false) if !run.is_paused => return single(Step::Pause),
            _ => {}
        }
        if let Some(steps) = batch(hotplug_steps(instance, observed, run)) {
            return steps;
        }
    }
    // A failed replica pauses the guest, and the next copy may take long.
    if record.power == Power::Running && run.is_paused && !run.has_never_run && !run.has_io_error {
        return single(Step::Resume);
    }
    if let Some(next) = plan_redirection(instance) {
        return next;
    }
    if let Some(step) = run.disks.iter().find_map(|id| replication.copy_step(instance, *id)) {
        single(step)
    } else if replication.is_syncing() || replication.is_sending_snapshots() {
        Next::Wait(PROGRESS_POLL_INTERVAL)
    } else if is_live {
        single(Step::Migrate)
    } else if run.has_never_run || record.power == Power::Off || has_powered_itself_off(record, observed) {
        single(Step::SwitchOff)
    } else {
        plan_shutdown(instance, observed, run, now)
    }
}

/// Plans the move of an instance that has no guest process.
pub(super) fn plan_stopped_move(instance: &Instance, observed: &ObservedState) -> Next {
    if observed.completed_steps.contains(&Step::Arrive) {
        return Next::Wait(RECHECK_INTERVAL);
    }
    if let Some(steps) = batch(snapshot_steps(instance, observed)) {
        return steps;
    }
    if let Some(next) = plan_redirection(instance) {
        return next;
    }
    let has_data = |id: &Uuid| instance.volumes.get(id).is_some_and(|volume| volume.machine.is_some());
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    if ids
        .filter(has_data)
        .all(|id| observed.replication.is_in_sync(instance, id) && !lacks_snapshots(instance, id))
    {
        return single(Step::Arrive);
    }
    // Only a guest's QEMU process can copy disks, so start one. It stays paused.
    batch(preparation_steps(instance, observed)).unwrap_or_else(|| Next::Do(vec![Step::Start]))
}

/// Plans for a guest that has received its memory from another node, once the instance is assigned to this
/// one.
pub(super) fn plan_activation(record: &InstanceRecord, observed: &ObservedState, run: &Run) -> Next {
    if run.awaited_migration != record.migration {
        // The instance arrived through a different move, so its disks are newer than this memory state.
        single(Step::SwitchOff)
    } else if run.is_leased && !observed.holds_lease {
        Next::Wait(RECHECK_INTERVAL)
    } else {
        single(Step::Activate)
    }
}

/// Plans what must precede the copy: the cached records show every snapshot, and the replicas are on the
/// destination.
fn plan_redirection(instance: &Instance) -> Option<Next> {
    if has_pending_snapshot(instance) {
        return Some(Next::Wait(RECHECK_INTERVAL));
    }
    let record = instance.record();
    let mut volumes = record.disks.iter().filter_map(|disk| instance.volumes.get(&disk.volume));
    let is_elsewhere = volumes.any(|volume| volume.machine.is_some() && volume.twin != record.destination);
    is_elsewhere.then(|| single(Step::RedirectCopies))
}
