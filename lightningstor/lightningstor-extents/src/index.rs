//! The in-memory index of block locations and dead space per extent, rebuilt from the extents at startup.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    ops::Bound::{Excluded, Unbounded},
    path::PathBuf,
};

use foldhash::fast::RandomState;

use crate::{
    BlockId, DataId,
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
    fn pages(&self) -> u32 {
        record_pages(usize::try_from(self.bytes).unwrap_or(usize::MAX))
    }
}

/// An extent and its space usage, in 4 KiB pages.
#[derive(Debug)]
pub(crate) struct ExtentState {
    pub(crate) extent: Extent,
    /// The end of the last record.
    pub(crate) end: u32,
    /// The pages of live blocks and tombstones.
    pub(crate) live: u32,
    /// The number of dead pages when holes were last punched.
    pub(crate) punched: u32,
    pub(crate) is_summarized: bool,
}

impl ExtentState {
    pub(crate) fn empty(extent: Extent) -> Self {
        Self { extent, end: 1, live: 0, punched: 0, is_summarized: false }
    }

    pub(crate) fn dead(&self) -> u32 {
        self.end.saturating_sub(self.live)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Sorted, so that blocks with the same data ID are adjacent.
    blocks: BTreeMap<BlockId, BlockLocation>,
    pub(crate) extents: BTreeMap<u32, ExtentState>,
    /// The number of obsolete records still on disk, per deleted or moved block. A tombstone must be kept
    /// until they are gone.
    dead_records: HashMap<BlockId, u32, RandomState>,
    /// Bytes of live blocks, by the top four bits of their index.
    pub(crate) class_bytes: [u64; 16],
    /// Files with content that is not recognized.
    pub(crate) damaged_files: Vec<PathBuf>,
    pub(crate) put_count: u64,
}

impl Index {
    pub(crate) fn location(&self, id: BlockId) -> Option<BlockLocation> {
        self.blocks.get(&id).copied()
    }

    pub(crate) fn extent(&self, location: BlockLocation) -> Option<Extent> {
        self.extents.get(&location.extent).map(|state| state.extent.clone())
    }

    /// Records a block's location. Its previous record, if any, becomes dead.
    pub(crate) fn put(&mut self, id: BlockId, location: BlockLocation) {
        self.put_count += 1;
        self.class_bytes[class(id)] += u64::from(location.bytes);
        if let Some(previous) = self.blocks.insert(id, location) {
            self.mark_dead(id, previous);
        }
        if let Some(state) = self.extents.get_mut(&location.extent) {
            state.live += location.pages();
        }
    }

    pub(crate) fn add_dead_record(&mut self, id: BlockId) {
        *self.dead_records.entry(id).or_default() += 1;
    }

    pub(crate) fn delete(&mut self, id: BlockId) {
        if let Some(previous) = self.blocks.remove(&id) {
            self.mark_dead(id, previous);
        }
    }

    /// Accounts for a tombstone record. Only its full pages count as live, so that compaction merges small
    /// tombstone records.
    pub(crate) fn add_tombstones(&mut self, extent: u32, count: usize) {
        let bytes = (count * BlockId::BYTES) as u64;
        if let Some(state) = self.extents.get_mut(&extent) {
            state.live += u32::try_from(bytes / ALIGN).unwrap_or(0);
        }
    }

    fn mark_dead(&mut self, id: BlockId, location: BlockLocation) {
        self.class_bytes[class(id)] -= u64::from(location.bytes);
        self.add_dead_record(id);
        if let Some(state) = self.extents.get_mut(&location.extent) {
            state.live = state.live.saturating_sub(location.pages());
        }
    }

    /// Whether an obsolete record of the block is still on disk, so that its tombstone must be kept.
    pub(crate) fn has_dead_records(&self, id: BlockId) -> bool {
        self.dead_records.contains_key(&id)
    }

    /// Removes an extent. `dead` lists its block records, which are all obsolete.
    pub(crate) fn remove(&mut self, extent: u32, dead: &[BlockId]) {
        if self.extents.remove(&extent).is_some_and(|state| state.live > 0) {
            // Drop blocks whose records have become unrecognizable.
            for (id, location) in self.blocks.extract_if(.., |_, location| location.extent == extent) {
                self.class_bytes[class(id)] -= u64::from(location.bytes);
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

    /// Returns the total and the live size of all extents.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let sum = |pages: fn(&ExtentState) -> u32| {
            self.extents.values().map(|state| u64::from(pages(state)) * ALIGN).sum()
        };
        (sum(|state| state.end), sum(|state| state.live))
    }
}

fn class(id: BlockId) -> usize {
    (id.index >> 28) as usize
}
