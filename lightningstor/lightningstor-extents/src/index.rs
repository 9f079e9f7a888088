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
    record::{ALIGN, room},
};

/// Where a block is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) extent: u32,
    /// In the extent, in units of 4 KiB.
    pub(crate) at: u32,
    pub(crate) bytes: u32,
}

impl Place {
    fn room(&self) -> u32 {
        room(usize::try_from(self.bytes).unwrap_or(usize::MAX))
    }
}

/// An extent, and how it is filled, in units of 4 KiB.
#[derive(Debug)]
pub(crate) struct Filled {
    pub(crate) extent: Extent,
    /// Where its last record ends.
    pub(crate) end: u32,
    /// What is needed of it: blocks, and the notes of which ones were deleted.
    pub(crate) live: u32,
    /// How much was dead when holes were last punched.
    pub(crate) punched: u32,
    pub(crate) is_summarized: bool,
}

impl Filled {
    pub(crate) fn empty(extent: Extent) -> Self {
        Self { extent, end: 1, live: 0, punched: 0, is_summarized: false }
    }

    pub(crate) fn dead(&self) -> u32 {
        self.end.saturating_sub(self.live)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// In order, so that all that there is of a piece of data is found together.
    blocks: BTreeMap<BlockId, Place>,
    pub(crate) extents: BTreeMap<u32, Filled>,
    /// Blocks that were deleted or moved, whose records still lie in so many places. A deletion counts for as long.
    buried: HashMap<BlockId, u32, RandomState>,
    /// Bytes of live blocks, by the top four bits of their index.
    pub(crate) class_bytes: [u64; 16],
    /// Files with content that is not recognized.
    pub(crate) damaged_files: Vec<PathBuf>,
}

impl Index {
    pub(crate) fn place(&self, id: BlockId) -> Option<Place> {
        self.blocks.get(&id).copied()
    }

    /// The extent that a place is in.
    pub(crate) fn extent(&self, place: Place) -> Option<Extent> {
        self.extents.get(&place.extent).map(|filled| filled.extent.clone())
    }

    /// A block lies at this place now. If it has lain elsewhere before, that is dead.
    pub(crate) fn put(&mut self, id: BlockId, place: Place) {
        self.class_bytes[class(id)] += u64::from(place.bytes);
        if let Some(before) = self.blocks.insert(id, place) {
            self.bury(id, before);
        }
        if let Some(filled) = self.extents.get_mut(&place.extent) {
            filled.live += place.room();
        }
    }

    /// There is a record of the block that cannot be used.
    pub(crate) fn pass_over(&mut self, id: BlockId) {
        *self.buried.entry(id).or_default() += 1;
    }

    /// The block is there no more.
    pub(crate) fn delete(&mut self, id: BlockId) {
        if let Some(before) = self.blocks.remove(&id) {
            self.bury(id, before);
        }
    }

    /// An extent says of so many blocks that they were deleted. The room of such a note counts as needed only as far as it
    /// is filled, so that many small ones are put together.
    pub(crate) fn note(&mut self, extent: u32, deleted: usize) {
        let bytes = (deleted * BlockId::BYTES) as u64;
        if let Some(filled) = self.extents.get_mut(&extent) {
            filled.live += u32::try_from(bytes / ALIGN).unwrap_or(0);
        }
    }

    fn bury(&mut self, id: BlockId, place: Place) {
        self.class_bytes[class(id)] -= u64::from(place.bytes);
        self.pass_over(id);
        if let Some(filled) = self.extents.get_mut(&place.extent) {
            filled.live = filled.live.saturating_sub(place.room());
        }
    }

    /// Whether a record of a deleted block still lies somewhere, so that its deletion must not be forgotten.
    pub(crate) fn is_buried(&self, id: BlockId) -> bool {
        self.buried.contains_key(&id)
    }

    /// An extent goes with the records of these blocks, all of which are dead.
    pub(crate) fn remove(&mut self, extent: u32, dead: &[BlockId]) {
        if self.extents.remove(&extent).is_some_and(|filled| filled.live > 0) {
            // There may be blocks whose records cannot be recognized any more.
            for (id, place) in self.blocks.extract_if(.., |_, place| place.extent == extent) {
                self.class_bytes[class(id)] -= u64::from(place.bytes);
            }
        }
        for id in dead {
            if let Entry::Occupied(mut count) = self.buried.entry(*id) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }

    pub(crate) fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Blocks behind one, in order.
    pub(crate) fn behind(&self, block: Option<BlockId>) -> impl Iterator<Item = BlockId> {
        let from = block.map_or(Unbounded, Excluded);
        self.blocks.range((from, Unbounded)).map(|(id, _)| *id)
    }

    /// All blocks of a piece of data.
    pub(crate) fn blocks_of(&self, data: DataId) -> impl Iterator<Item = BlockId> {
        let block = |index| BlockId { data, index };
        self.blocks.range(block(0)..=block(u32::MAX)).map(|(id, _)| *id)
    }

    /// Bytes of all extents, and of what lives in them.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let sum =
            |of: fn(&Filled) -> u32| self.extents.values().map(|filled| u64::from(of(filled)) * ALIGN).sum();
        (sum(|filled| filled.end), sum(|filled| filled.live))
    }
}

fn class(id: BlockId) -> usize {
    (id.index >> 28) as usize
}
