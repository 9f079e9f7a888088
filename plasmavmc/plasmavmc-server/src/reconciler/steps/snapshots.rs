//! Plans the steps for an instance's disk snapshots.

use uuid::Uuid;

use super::Step;
use crate::{
    metadata::records::SnapshotState,
    plan::Instance,
    reconciler::observed::{ObservedState, SnapshotProgress},
};

/// Returns the snapshot of a restore request that has not been handled yet.
pub(super) fn pending_restore(instance: &Instance, observed: &ObservedState) -> Option<Uuid> {
    let restore = instance.record().restore.filter(|restore| restore.count > observed.history.restores);
    restore.map(|restore| restore.snapshot)
}

/// Returns the next snapshot step, alone because it may pause and resume the guest. Skips completed ones, which
/// the cached records may not reflect yet.
pub(super) fn snapshot_steps(instance: &Instance, observed: &ObservedState) -> Vec<Step> {
    let restore_source = pending_restore(instance, observed);
    let step = |(id, state): (Uuid, SnapshotState)| match (state, observed.snapshots.get(&id)) {
        (SnapshotState::Going, _) if restore_source == Some(id) => None,
        (SnapshotState::Wanted, None) => Some(Step::TakeSnapshot(id)),
        (SnapshotState::Wanted, Some(SnapshotProgress::Taken(_))) => Some(Step::EndSnapshot(id)),
        (SnapshotState::Going, Some(SnapshotProgress::DeletedFromDisks)) => Some(Step::ForgetSnapshot(id)),
        (SnapshotState::Going, Some(SnapshotProgress::RecordDeleted)) => None,
        (SnapshotState::Going, _) => Some(Step::DropSnapshot(id)),
        _ => None,
    };
    instance.snapshots.iter().map(|(id, snapshot)| (*id, snapshot.state)).filter_map(step).take(1).collect()
}
