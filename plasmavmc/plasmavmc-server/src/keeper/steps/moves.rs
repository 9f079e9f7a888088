//! How an instance moves: its snapshots and disks are copied while it runs. Then its memory is copied, or it shuts down and boots there.
//! For one that is off, a paused QEMU copies the disks.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::{Next, Step, all, changes, is_at_rest, one, preparations, snapshots, stop};
use crate::{
    hypervisor::Pair,
    keeper::{run::Run, there::There},
    metadata::records::{InstanceRecord, Power},
    plan::Instance,
};

/// Between two looks at how much is copied.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Until the copy of the records knows that the instance is elsewhere.
const KNOWN_WITHIN: Duration = Duration::from_millis(100);

/// A guest runs, or stands.
pub(super) fn depart(instance: &Instance, there: &There, run: &Run, now: Instant) -> Next {
    let urgent = all(there.copies.urgent(instance, run)).or_else(|| all(snapshots(instance, there)));
    if let Some(steps) = urgent {
        return steps;
    }
    let (record, copies) = (instance.record(), &there.copies);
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
        if let Some(steps) = all(changes(instance, there, run)) {
            return steps;
        }
    }
    let step = |id: Uuid| match copies.pair(instance, id) {
        Pair::Alone if lacks_snapshots(instance, there, id) => {
            Some(Step::SendSnapshots(id, record.generation))
        }
        _ if lacks_snapshots(instance, there, id) => Some(Step::PartCopy(id)),
        Pair::Filling(_) => None,
        Pair::Joined if copies.counts(instance, id) => None,
        Pair::Filled | Pair::Joined => Some(Step::CountCopy(id)),
        Pair::Alone | Pair::Torn => Some(Step::FillCopy(id)),
    };
    if let Some(step) = run.disks.iter().copied().find_map(step) {
        one(step)
    } else if copies.is_filling() {
        Next::Wait(LOOK_EVERY)
    } else if is_live {
        one(Step::Migrate)
    } else if run.stands || record.power == Power::Off || is_at_rest(record, there) {
        one(Step::SwitchOff)
    } else {
        stop(instance, there, run, now)
    }
}

/// Nothing runs.
pub(super) fn arrive(instance: &Instance, there: &There) -> Next {
    if there.done.contains(&Step::Arrive) {
        return Next::Wait(KNOWN_WITHIN);
    }
    if let Some(steps) = all(snapshots(instance, there)) {
        return steps;
    }
    let has_data = |id: &Uuid| instance.volumes.get(id).is_some_and(|volume| volume.machine.is_some());
    let ids = instance.record().disks.iter().map(|disk| disk.volume);
    if ids
        .filter(has_data)
        .all(|id| there.copies.counts(instance, id) && !lacks_snapshots(instance, there, id))
    {
        return one(Step::Arrive);
    }
    // Only a guest's process copies disks. It stands from the beginning.
    all(preparations(instance, there)).unwrap_or_else(|| Next::Do(vec![Step::Start]))
}

/// A guest has got its memory from another node, and the instance is here now.
pub(super) fn activate(record: &InstanceRecord, there: &There, run: &Run) -> Next {
    if run.awaited_migration != record.migration {
        // The instance came in another way, and its disks are newer than this memory.
        one(Step::SwitchOff)
    } else if run.is_leased && !there.holds_lease {
        Next::Wait(KNOWN_WITHIN)
    } else {
        one(Step::Activate)
    }
}

/// Whether a disk has snapshots that the destination does not have.
fn lacks_snapshots(instance: &Instance, there: &There, disk: Uuid) -> bool {
    let has_some = instance.snapshots.values().any(|snapshot| snapshot.volumes.contains(&disk));
    has_some && !there.done.contains(&Step::SendSnapshots(disk, instance.record().generation))
}
