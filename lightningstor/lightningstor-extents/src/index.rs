//! The in-memory index of block locations and dead space per extent, rebuilt from the extents at startup.

mod extents;

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    ops::Bound::{Excluded, Unbounded},
    path::PathBuf,
    sync::Arc,
};

use foldhash::fast::RandomState;

pub(crate) use self::extents::ExtentState;
use self::extents::ExtentTable;
use crate::{
    BlockId, BlockObserver, BlockSize, DataId,
    extent::Extent,
    record::{ALIGN, record_pages},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BlockLocation {
    pub(crate) extent: u32,
    /// The offset in the extent, in 4 KiB pages.
    pub(crate) page: u32,
    pub(crate) bytes: u32,
}

impl BlockLocation {
    pub(crate) fn size(&self) -> BlockSize {
        let stored_bytes = u32::try_from(u64::from(self.pages()) * ALIGN).unwrap_or(u32::MAX);
        BlockSize { bytes: self.bytes, stored_bytes }
    }

    pub(crate) fn pages(&self) -> u32 {
        record_pages(usize::try_from(self.bytes).unwrap_or(usize::MAX))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Sorted, so that blocks with the same data ID are adjacent.
    blocks: BTreeMap<BlockId, BlockLocation>,
    pub(crate) extents: ExtentTable,
    /// The number of obsolete records still on disk, per deleted or moved block. A tombstone must be kept
    /// until they are gone.
    dead_records: HashMap<BlockId, u32, RandomState>,
    /// Bytes of live blocks, by the top four bits of their index.
    pub(crate) class_bytes: [u64; 16],
    /// Files with content that is not recognized.
    pub(crate) damaged_files: Vec<PathBuf>,
    pub(crate) put_count: u64,
    observers: Vec<Arc<dyn BlockObserver>>,
}

impl Index {
    pub(crate) fn new(extent_pages_max: u32) -> Self {
        Self { extents: ExtentTable::new(extent_pages_max), ..Self::default() }
    }

    pub(crate) fn observe(&mut self, observer: Arc<dyn BlockObserver>) {
        for (id, location) in self.blocks.iter() {
            observer.added(*id, location.size());
        }
        self.observers.push(observer);
    }

    pub(crate) fn location(&self, id: BlockId) -> Option<BlockLocation> {
        self.blocks.get(&id).copied()
    }

    pub(crate) fn extent(&self, location: BlockLocation) -> Option<Extent> {
        self.extents.get(location.extent).cloned()
    }

    /// Records a block's location. Its previous record, if any, becomes dead.
    pub(crate) fn put(&mut self, id: BlockId, location: BlockLocation) {
        self.put_count += 1;
        self.extents.update(location.extent, |state| {
            state.live += location.pages();
            state.live_blocks += 1;
        });
        if let Some(previous) = self.blocks.insert(id, location) {
            self.mark_dead(id, previous);
            if previous.bytes == location.bytes {
                return;
            }
            self.report_removed(id, previous);
        }
        self.report_added(id, location);
    }

    pub(crate) fn add_dead_record(&mut self, id: BlockId, location: BlockLocation) {
        *self.dead_records.entry(id).or_default() += 1;
        self.extents.update(location.extent, |state| state.add_dead_block(location.pages()));
    }

    pub(crate) fn delete(&mut self, id: BlockId) {
        if let Some(previous) = self.blocks.remove(&id) {
            self.mark_dead(id, previous);
            self.report_removed(id, previous);
        }
    }

    fn report_added(&mut self, id: BlockId, location: BlockLocation) {
        self.class_bytes[class(id)] += u64::from(location.bytes);
        self.observers.iter().for_each(|observer| observer.added(id, location.size()));
    }

    fn report_removed(&mut self, id: BlockId, location: BlockLocation) {
        self.class_bytes[class(id)] -= u64::from(location.bytes);
        self.observers.iter().for_each(|observer| observer.removed(id, location.size()));
    }

    /// Accounts for a tombstone record. Only its full pages count as live, so that compaction merges small
    /// tombstone records.
    pub(crate) fn add_tombstones(&mut self, extent: u32, count: usize) {
        let bytes = (count * BlockId::BYTES) as u64;
        self.extents.update(extent, |state| {
            state.live += u32::try_from(bytes / ALIGN).unwrap_or(0);
            state.tombstone_records += 1;
        });
    }

    fn mark_dead(&mut self, id: BlockId, location: BlockLocation) {
        self.add_dead_record(id, location);
        self.extents.update(location.extent, |state| {
            state.live = state.live.saturating_sub(location.pages());
            state.live_blocks = state.live_blocks.saturating_sub(1);
        });
    }

    /// Whether an obsolete record of the block is still on disk, so that its tombstone must be kept.
    pub(crate) fn has_dead_records(&self, id: BlockId) -> bool {
        self.dead_records.contains_key(&id)
    }

    /// Removes an extent. `dead` lists its block records, which are all obsolete.
    pub(crate) fn remove(&mut self, extent: u32, dead: &[BlockId]) {
        if self.extents.remove(extent).is_some_and(|state| state.live_blocks > 0) {
            // Drop blocks whose records have become unrecognizable.
            let lost = self.blocks.iter().filter(|(_, location)| location.extent == extent);
            let lost: Vec<_> = lost.map(|(id, location)| (*id, *location)).collect();
            for (id, location) in lost {
                self.blocks.remove(&id);
                self.report_removed(id, location);
            }
        }
        for id in dead {
            if let Entry::Occupied(mut count) = self.dead_records.entry(*id) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }

    pub(crate) fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// Iterates over the blocks after `block`, in ID order.
    pub(crate) fn blocks_after(&self, block: Option<BlockId>) -> impl Iterator<Item = BlockId> {
        let from = block.map_or(Unbounded, Excluded);
        self.blocks.range((from, Unbounded)).map(|(id, _)| *id)
    }

    pub(crate) fn blocks_of(&self, data: DataId) -> impl Iterator<Item = BlockId> {
        let block = |index| BlockId { data, index };
        self.blocks.range(block(0)..=block(u32::MAX)).map(|(id, _)| *id)
    }
}

fn class(id: BlockId) -> usize {
    (id.index >> 28) as usize
}
