//! Re-encodes erasure-coded blocks as replicas when the cloud has fewer failure domains than their code has
//! shards.
//!
//! This happens after nodes leave, or when a single node with many disks is joined by a few others. Disks
//! create the replicas as part of normal repair. A shard is deleted once all replicas of its block exist.
//! Heads are not changed.

use std::collections::BTreeMap;

use lightningstor_extents::{BlockId, DiskId};
use lightningstor_proto::v1::DiskUsage;

use super::{Repair, RepairError};
use crate::storage::{cluster::View, disks::Disks, placement::ErasureCode, shards::ShardId};

/// Decides which codes must currently be re-encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Recoding {
    failure_domains: usize,
    /// Whether all processes can read the replicas and the nodes have space for them. Otherwise the shards
    /// are kept and repaired.
    pub(crate) is_possible: bool,
}

impl Recoding {
    pub(crate) fn assess(disks: &Disks) -> Self {
        let view = disks.cluster().view();
        let recoding = Self { failure_domains: view.failure_domains(), is_possible: false };
        let shard_bytes: u64 =
            view.readable_disks().filter_map(|disk| Some(recoding.bytes_on(&disks.usage(disk)?))).sum();
        let mut free = BTreeMap::<_, u64>::new();
        for disk in view.active_disks() {
            let usage = disks.usage(disk).filter(|usage| !usage.is_full);
            *free.entry(view.disks.get(&disk).map(|known| &known.address)).or_default() +=
                usage.map_or(0, |usage| usage.free_bytes);
        }
        // Both codes use 1.5 times the size of the data. Each node stores at most its share of the replicas.
        let data_bytes = shard_bytes / 3 * 2;
        let copies = view.active_disks().count().min(ErasureCode::Copies.slots()) as u64;
        let share = data_bytes * copies.div_ceil(free.len().max(1) as u64);
        let fits = free.values().map(|free| share.min(*free)).sum::<u64>() >= data_bytes * copies;
        Self { is_possible: fits && disks.all_support_replica_fallback(), ..recoding }
    }

    fn needs_recoding(self, code: ErasureCode) -> bool {
        code != ErasureCode::Copies && self.failure_domains < code.slots()
    }

    /// Whether blocks of this code are being re-encoded.
    pub(super) fn applies_to(self, code: ErasureCode) -> bool {
        self.is_possible && self.needs_recoding(code)
    }

    /// Bytes of a disk's shards that should become copies.
    pub(crate) fn bytes_on(self, disk: &DiskUsage) -> u64 {
        let coded = [
            (ErasureCode::TwoAndOne, disk.two_and_one_bytes),
            (ErasureCode::FourAndTwo, disk.four_and_two_bytes),
        ];
        coded.into_iter().filter_map(|(code, bytes)| self.needs_recoding(code).then_some(bytes)).sum()
    }
}

impl Repair {
    /// Deletes the shards whose replicas all exist. Returns the remaining blocks that are eligible for
    /// handoff.
    pub(super) async fn drop_recoded(
        &self,
        view: &View,
        mut blocks: Vec<BlockId>,
    ) -> Result<Vec<BlockId>, RepairError> {
        let disks = self.blocks.disks();
        let recoding = Recoding::assess(disks);
        let mut shards_by_holder = BTreeMap::<DiskId, Vec<ShardId>>::new();
        if !disks.all_support_replica_fallback() {
            return Ok(blocks);
        }
        for shard in blocks
            .iter()
            .filter_map(|block| ShardId::from_block_id(*block))
            .filter(|shard| recoding.needs_recoding(shard.code))
        {
            for slot in view.map.groups()[shard.group()][..ErasureCode::Copies.slots()].iter().flatten() {
                shards_by_holder.entry(slot.disk).or_default().push(shard);
            }
        }
        let mut is_copied = BTreeMap::new();
        for (holder, shards) in shards_by_holder {
            let copies: Vec<_> = shards.iter().map(|shard| shard.as_copy().on_disk()).collect();
            let presence = disks.find(holder, &copies).await.unwrap_or_default();
            for (index, shard) in shards.iter().enumerate() {
                *is_copied.entry(shard.on_disk()).or_insert(true) &= presence.get(index) == Some(&true);
            }
        }
        blocks
            .retain(|block| is_copied.get(block).is_none_or(|is_copied| !is_copied && !recoding.is_possible));
        let copied = is_copied.into_iter().filter_map(|(block, is_copied)| is_copied.then_some(block));
        self.disk.remove(copied.collect()).await.map_err(RepairError::Write)?;
        Ok(blocks)
    }
}
