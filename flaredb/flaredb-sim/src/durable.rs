//! The durability check: an acknowledged entry must survive on a quorum of disks.
//!
//! The check searches the synced part of each log for the proposed bytes, so it does not rely on the code
//! under test. If the entry has been purged from a log, that node's state must have been flushed past it.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::disk::Disk;

/// Tracks the durable data of all nodes. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct DurabilityTracker(Arc<Mutex<BTreeMap<u64, NodeStorage>>>);

struct NodeStorage {
    disk: Arc<Disk>,
    /// The log index up to which the node's state is flushed.
    flushed_index: u64,
    /// The cluster's last log index when this node's disk was replaced. Entries up to it still count for this
    /// node, which may have acknowledged them. Other nodes still have them, because only one disk is replaced
    /// at a time.
    lost_index: u64,
}

impl fmt::Debug for DurabilityTracker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DurabilityTracker")
    }
}

impl DurabilityTracker {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, NodeStorage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, node: u64, disk: Arc<Disk>) {
        self.lock().insert(node, NodeStorage { disk, flushed_index: 0, lost_index: 0 });
    }

    /// Records that a node's state is flushed up to `index`.
    pub(crate) fn record_flush(&self, node: u64, index: u64) {
        if let Some(storage) = self.lock().get_mut(&node) {
            storage.flushed_index = storage.flushed_index.max(index);
        }
    }

    /// Records that a node's disk was replaced while the longest log ended at the given index.
    pub(crate) fn record_disk_loss(&self, node: u64, last_index: u64) {
        if let Some(storage) = self.lock().get_mut(&node) {
            storage.flushed_index = 0;
            storage.lost_index = last_index;
        }
    }

    /// Counts the nodes that would still have `command`, applied at `index`, if all lost power now.
    pub(crate) fn holders(&self, command: &[u8], index: u64) -> usize {
        let has_entry = |storage: &&NodeStorage| {
            storage.flushed_index.max(storage.lost_index) >= index || storage.disk.has_synced(command)
        };
        self.lock().values().filter(has_entry).count()
    }
}

/// Returns the quorum size for one voter fewer than `voters`, because a membership change may be in progress.
pub(crate) fn quorum(voters: usize) -> usize {
    voters.saturating_sub(1) / 2 + 1
}

#[cfg(test)]
mod tests {
    use flaredb_raft::simulation::SimulatedDisk as _;

    use super::*;
    use crate::rng::SeededRng;

    #[test]
    fn disk_holds_an_entry_once_it_is_synced_or_flushed() {
        let dir = tempfile::tempdir().unwrap();
        let durable = DurabilityTracker::default();
        let disk = Disk::new(SeededRng::new(1));
        durable.add(1, Arc::clone(&disk));
        let file = disk.mount().create(&dir.path().join("log")).unwrap();
        file.write_at(3, b"entry").unwrap();
        assert_eq!(durable.holders(b"entry", 7), 0);
        file.sync().unwrap();
        assert_eq!(durable.holders(b"entry", 7), 1);
        assert_eq!(durable.holders(b"other", 7), 0);
        durable.record_flush(1, 7);
        assert_eq!(durable.holders(b"other", 7), 1);
        durable.record_disk_loss(1, 5);
        assert_eq!([5, 7].map(|index| durable.holders(b"other", index)), [1, 0]);
    }

    #[test]
    fn quorum_allows_for_membership_change() {
        assert_eq!([3, 4, 5, 6].map(quorum), [2, 2, 3, 3]);
    }
}
