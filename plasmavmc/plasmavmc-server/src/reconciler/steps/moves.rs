//! Migration steps. Snapshots and disks are copied while the instance runs; then its memory is copied, or it reboots on the target. For
//! a stopped instance, a paused QEMU copies the disks.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::{Next, Step, all, changes, is_at_rest, one, preparations, snapshots, stop};
use crate::{
    hypervisor::MirrorState,
    metadata::records::{InstanceRecord, Power},
    plan::Instance,
    reconciler::{observed::ObservedState, run::Run},
};

/// Between two looks at how much is copied.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Until the copy of the records knows that the instance is elsewhere.
const KNOWN_WITHIN: Duration = Duration::from_millis(100);

/// A guest runs, or stands.
pub(super) fn depart(instance: &Instance, observed: &ObservedState, run: &Run, now: Instant) -> Next {
    let urgent = all(observed.copies.urgent(instance, run)).or_else(|| all(snapshots(instance, observed)));
    if let Some(steps) = urgent {
        return steps;
    }
    let (record, copies) = (instance.record(), &observed.copies);
    let is_live = record.live_move.is_some()
        && record.power != Power::Off
        && !run.stands
        && run.restarts == record.restarts;
    if is_live {
        match (record.power, run.is_paused && !run.has_io_error) {
            (Power::Running, true) => return one(Step::Resume),
            (Power::Paused, false) if !run.is_paused => return one(Step::Pause),
            _ => {}
        }
        if let Some(steps) = all(changes(instance, observed, run)) {
            return steps;
        }
    }
    let step = |id: Uuid| match copies.pair(instance, id) {
        MirrorState::Alone if lacks_snapshots(instance, observed, id) => {
            Some(Step::SendSnapshots(id, record.generation))
        }
        _ if lacks_snapshots(instance, observed, id) => Some(Step::PartCopy(id)),
        MirrorState::Filling(_) => None,
        MirrorState::Joined if copies.counts(instance, id) => None,
        MirrorState::Filled | MirrorState::Joined => Some(Step::CountCopy(id)),
        MirrorState::Alone | MirrorState::Failed => Some(Step::FillCopy(id)),
    };
    if let Some(step) = run.disks.iter().copied().find_map(step) {
        one(step)
    } else if copies.is_filling() {
        Next::Wait(LOOK_EVERY)
    } else if is_live {
        one(Step::Migrate)
    } else if run.stands || record.power == Power::Off || is_at_rest(record, observed) {
        one(Step::SwitchOff)
    } else {
        stop(instance, observed, run, now)
    }
}

/// Nothing runs.
pub(super) fn arrive(instance: &Instance, observed: &ObservedState) -> Next {
    if observed.done.contains(&Step::Arrive) {
        return Next::Wait(KNOWN_WITHIN);
    }
    if let Some(steps) = all(snapshots(instance, observed)) {
        return steps;
    }
    let has_data = |id: &Uuid| instance.volumes.get(id).is_some_and(|volume| volume.machine.is_some());
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    if ids
        .filter(has_data)
        .all(|id| observed.copies.counts(instance, id) && !lacks_snapshots(instance, observed, id))
    {
        return one(Step::Arrive);
    }
    // Only a guest's process copies disks. It stands from the beginning.
    all(preparations(instance, observed)).unwrap_or_else(|| Next::Do(vec![Step::Start]))
}

/// A guest has got its memory from another node, and the instance is here now.
pub(super) fn activate(record: &InstanceRecord, observed: &ObservedState, run: &Run) -> Next {
    if run.awaited_migration != record.migration {
        // The instance came in another way, and its disks are newer than this memory.
        one(Step::SwitchOff)
    } else if run.is_leased && !observed.holds_lease {
        Next::Wait(KNOWN_WITHIN)
    } else {
        one(Step::Activate)
    }
}

/// Whether a disk has snapshots that the destination does not have.
fn lacks_snapshots(instance: &Instance, observed: &ObservedState, disk: Uuid) -> bool {
    let has_some = instance.snapshots.values().any(|snapshot| snapshot.volumes.contains(&disk));
    has_some && !observed.done.contains(&Step::SendSnapshots(disk, instance.record().generation))
}
