//! Re-encodes erasure-coded blocks as copies when the cloud has fewer failure domains than their code has shards.
//!
//! That is so after nodes have left, and after one node with many disks was joined by a few others. The disks that are to have copies make
//! them as they repair anything else. A shard is deleted once all copies of its block are there. Heads stay as they are.

use std::collections::BTreeMap;

use lightningstor_extents::{BlockId, DiskId};
use lightningstor_proto::v1::DiskUsage;

use super::{Repair, RepairError};
use crate::{cluster::View, disks::Disks, placement::ErasureCode, shards::ShardId};

/// What is to be re-encoded at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Recoding {
    failure_domains: usize,
    /// All processes can read the copies, and the nodes have room for them. Otherwise the shards are kept and repaired.
    pub(crate) has_room: bool,
}

impl Recoding {
    pub(crate) fn of(disks: &Disks) -> Self {
        let view = disks.cluster().view();
        let recoding = Self { failure_domains: view.failure_domains(), has_room: false };
        let shard_bytes: u64 =
            view.with_data().filter_map(|disk| Some(recoding.bytes_on(&disks.usage(disk)?))).sum();
        let mut free = BTreeMap::<_, u64>::new();
        for disk in view.used() {
            let usage = disks.usage(disk).filter(|usage| !usage.is_full);
            *free.entry(view.disks.get(&disk).map(|known| &known.address)).or_default() +=
                usage.map_or(0, |usage| usage.free_bytes);
        }
        // Both codes take one and a half times the data. A node takes no more than its share of the copies.
        let (data_bytes, copies) =
            (shard_bytes / 3 * 2, view.used().count().min(ErasureCode::Copies.slots()) as u64);
        let share = data_bytes * copies.div_ceil(free.len().max(1) as u64);
        let fits = free.values().map(|free| share.min(*free)).sum::<u64>() >= data_bytes * copies;
        Self { has_room: fits && disks.all_read_recoded(), ..recoding }
    }

    fn is_unfit(self, code: ErasureCode) -> bool {
        code != ErasureCode::Copies && self.failure_domains < code.slots()
    }

    /// Whether copies are made of blocks of this code.
    pub(super) fn applies_to(self, code: ErasureCode) -> bool {
        self.has_room && self.is_unfit(code)
    }

    /// Bytes of a disk's shards that should become copies.
    pub(crate) fn bytes_on(self, disk: &DiskUsage) -> u64 {
        let coded = [
            (ErasureCode::TwoAndOne, disk.two_and_one_bytes),
            (ErasureCode::FourAndTwo, disk.four_and_two_bytes),
        ];
        coded.into_iter().filter_map(|(code, bytes)| self.is_unfit(code).then_some(bytes)).sum()
    }
}

impl Repair {
    /// Deletes those of these shards whose copies are all there. Returns the blocks that are left to be handed over as they are.
    pub(super) async fn drop_recoded(
        &self,
        view: &View,
        mut blocks: Vec<BlockId>,
    ) -> Result<Vec<BlockId>, RepairError> {
        let disks = self.blocks.disks();
        let (recoding, mut asked) = (Recoding::of(disks), BTreeMap::<DiskId, Vec<ShardId>>::new());
        if !disks.all_read_recoded() {
            return Ok(blocks);
        }
        for shard in blocks
            .iter()
            .filter_map(|block| ShardId::of(*block))
            .filter(|shard| recoding.is_unfit(shard.code))
        {
            for slot in view.map.groups()[shard.group()][..ErasureCode::Copies.slots()].iter().flatten() {
                asked.entry(slot.disk).or_default().push(shard);
            }
        }
        let mut is_copied = BTreeMap::new();
        for (holder, shards) in asked {
            let copies: Vec<_> = shards.iter().map(|shard| shard.as_copy().on_disk()).collect();
            let found = disks.find(holder, &copies).await.unwrap_or_default();
            for (at, shard) in shards.iter().enumerate() {
                *is_copied.entry(shard.on_disk()).or_insert(true) &= found.get(at) == Some(&true);
            }
        }
        blocks.retain(|block| is_copied.get(block).is_none_or(|is_copied| !is_copied && !recoding.has_room));
        let copied = is_copied.into_iter().filter_map(|(block, is_copied)| is_copied.then_some(block));
        self.disk.remove(copied.collect()).await.map_err(RepairError::Write)?;
        Ok(blocks)
    }
}
