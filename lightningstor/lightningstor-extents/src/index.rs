//! The in-memory index of block locations and dead space per extent, rebuilt from the extents at startup.

mod block_map;
mod extents;

use std::{path::PathBuf, sync::Arc};

pub(crate) use self::extents::ExtentState;
use self::{block_map::BlockMap, extents::ExtentTable};
use crate::{
    BlockId, BlockObserver, BlockSize, DataId,
    extent::ExtentHandle,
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
    blocks: BlockMap<BlockLocation>,
    pub(crate) extents: ExtentTable,
    /// The number of obsolete records still on disk, per deleted or moved block. A tombstone must be kept
    /// until they are gone.
    dead_records: BlockMap<u32>,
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
            observer.added(id, location.size());
        }
        self.observers.push(observer);
    }

    pub(crate) fn location(&self, id: BlockId) -> Option<BlockLocation> {
        self.blocks.get(id)
    }

    pub(crate) fn extent(&self, location: BlockLocation) -> Option<ExtentHandle> {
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
        if let Some(count) = self.dead_records.insert(id, 1) {
            self.dead_records.insert(id, count + 1);
        }
        self.extents.update(location.extent, |state| state.add_dead_block(location.pages()));
    }

    pub(crate) fn delete(&mut self, id: BlockId) {
        if let Some(previous) = self.blocks.remove(id) {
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
        self.dead_records.get(id).is_some()
    }

    /// Removes an extent.
    pub(crate) fn remove(&mut self, extent: u32) {
        if self.extents.remove(extent).is_some_and(|state| state.live_blocks > 0) {
            // Drop blocks whose records have become unrecognizable.
            let lost = self.blocks.iter().filter(|(_, location)| location.extent == extent);
            let lost: Vec<_> = lost.collect();
            for (id, location) in lost {
                self.blocks.remove(id);
                self.report_removed(id, location);
            }
        }
    }

    /// Accounts for obsolete records that are no longer on disk.
    pub(crate) fn remove_dead_records(&mut self, ids: &[BlockId]) {
        for id in ids {
            if let Some(count @ 2..) = self.dead_records.remove(*id) {
                self.dead_records.insert(*id, count - 1);
            }
        }
    }

    pub(crate) fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// Iterates over the blocks after `block`, in ID order.
    pub(crate) fn blocks_after(&self, block: Option<BlockId>) -> impl Iterator<Item = BlockId> {
        let first = block.unwrap_or(BlockId { data: DataId([0; 16]), index: 0 });
        self.blocks.ids_from(first).skip_while(move |id| Some(*id) == block)
    }

    pub(crate) fn blocks_of(&self, data: DataId) -> impl Iterator<Item = BlockId> {
        self.blocks.ids_from(BlockId { data, index: 0 }).take_while(move |id| id.data == data)
    }
}

fn class(id: BlockId) -> usize {
    (id.index >> 28) as usize
}
