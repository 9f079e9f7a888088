//! Plans the steps for an instance's disk snapshots.

use uuid::Uuid;

use super::Step;
use crate::{
    metadata::records::SnapshotState,
    plan::Instance,
    reconciler::observed::{Mark, ObservedState},
};

/// The snapshot to which the disks are to go back, if they have not.
pub(super) fn restore(instance: &Instance, observed: &ObservedState) -> Option<Uuid> {
    let restore = instance.record().restore.filter(|restore| restore.count > observed.past.restores);
    restore.map(|restore| restore.snapshot)
}

/// What is to be done. What was done already stays in the records for a moment.
pub(super) fn snapshots(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let needed = restore(instance, observed);
    let step = |(id, state): (Uuid, SnapshotState)| match (state, observed.snapshots.get(&id)) {
        (SnapshotState::Going, _) if needed == Some(id) => None,
        (SnapshotState::Wanted, None) => Some(Step::TakeSnapshot(id)),
        (SnapshotState::Wanted, Some(Mark::Taken(_))) => Some(Step::EndSnapshot(id)),
        (SnapshotState::Going, Some(Mark::Dropped)) => Some(Step::ForgetSnapshot(id)),
        (SnapshotState::Going, Some(Mark::Forgotten)) => None,
        (SnapshotState::Going, _) => Some(Step::DropSnapshot(id)),
        _ => None,
    };
    instance.snapshots.iter().map(|(id, snapshot)| (*id, snapshot.state)).filter_map(step).collect()
}
