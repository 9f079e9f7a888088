//! A disk's totals per placement group, which each write and deletion updates. Comparing them with other
//! disks' shows missing and misplaced blocks without a walk of any index.

use std::collections::{BTreeMap, BTreeSet};

use lightningstor_extents::{BlockId, BlockObserver, BlockSize};
use lightningstor_proto::v1::ShardTotal;
use parking_lot::Mutex;

use crate::storage::{placement::Tally, shards::ShardId};

#[derive(Debug)]
pub(super) struct Inventory(Mutex<Totals>);

#[derive(Debug)]
struct Totals {
    /// By `ShardTotal`'s group and kind.
    tallies: BTreeMap<(u32, u32), Tally>,
    /// Blocks that failed a read and have not been replaced. The tallies include them.
    damaged: BTreeSet<BlockId>,
    bytes: u64,
    version: u64,
}

impl Inventory {
    pub(super) fn new() -> Self {
        // A random start makes the other processes notice a restart.
        Self(Mutex::new(Totals {
            tallies: BTreeMap::new(),
            damaged: BTreeSet::new(),
            bytes: 0,
            version: rand::random(),
        }))
    }

    pub(super) fn version(&self) -> u64 {
        self.0.lock().version
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    pub(super) fn totals(&self) -> Vec<ShardTotal> {
        let totals = self.0.lock();
        let tallies = totals.tallies.iter().filter(|(_, tally)| tally.blocks > 0);
        tallies
            .map(|(&(group, kind), &Tally { blocks, bytes, digest })| ShardTotal {
                group,
                kind,
                blocks,
                bytes,
                digest,
            })
            .collect()
    }

    /// Returns whether the block's state changed.
    pub(super) fn set_damaged(&self, id: BlockId, is_damaged: bool) -> bool {
        let mut totals = self.0.lock();
        let has_changed = if is_damaged { totals.damaged.insert(id) } else { totals.damaged.remove(&id) };
        totals.version = totals.version.wrapping_add(has_changed.into());
        has_changed
    }

    pub(super) fn damaged(&self, limit: usize) -> Vec<BlockId> {
        self.0.lock().damaged.iter().copied().take(limit).collect()
    }

    pub(super) fn damaged_count(&self) -> usize {
        self.0.lock().damaged.len()
    }

    fn update(&self, id: BlockId, size: BlockSize, apply: fn(u64, u64) -> u64) {
        let Some(shard) = ShardId::from_block_id(id) else { return };
        let kind = if shard.is_manifest() { id.index } else { id.index - shard.number };
        let group = u32::try_from(shard.group()).unwrap_or_default();
        let mut totals = self.0.lock();
        totals.version = totals.version.wrapping_add(1);
        totals.bytes = apply(totals.bytes, size.stored_bytes.into());
        let tally = totals.tallies.entry((group, kind)).or_default();
        tally.blocks = apply(tally.blocks, 1);
        tally.bytes = apply(tally.bytes, size.stored_bytes.into());
        tally.digest = apply(tally.digest, block_hash(shard));
    }
}

impl BlockObserver for Inventory {
    fn added(&self, id: BlockId, size: BlockSize) {
        self.update(id, size, u64::wrapping_add);
    }

    fn removed(&self, id: BlockId, size: BlockSize) {
        self.update(id, size, u64::wrapping_sub);
        self.set_damaged(id, false);
    }
}

/// Processes of all releases compare these hashes, so the function must never change.
fn block_hash(shard: ShardId) -> u64 {
    let (halves, _) = shard.data.0.as_chunks();
    let words = halves.iter().copied().map(u64::from_be_bytes).chain([shard.number.into(), 0]);
    words.fold(1, |hash, word| {
        let product = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ product >> 32
    })
}
