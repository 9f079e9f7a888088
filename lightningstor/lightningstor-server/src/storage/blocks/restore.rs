//! Recovers shards that are missing from their assigned disks.

use std::{collections::BTreeMap, ops::Range};

use crate::storage::placement::ErasureCode;
use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use lightningstor_extents::DiskId;

use super::{BlockError, Blocks};
use crate::storage::shards::ShardId;

impl Blocks {
    /// Reads or reconstructs a whole shard, without using the copy on `excluded_disk`.
    pub(crate) async fn read_whole_shard(
        &self,
        shard: ShardId,
        excluded_disk: Option<DiskId>,
    ) -> Result<Bytes, BlockError> {
        for disk in self.holders(shard).into_iter().filter(|disk| Some(*disk) != excluded_disk) {
            if let Ok(data) = self.disks.read(disk, shard.on_disk(), 0..usize::MAX).await {
                return Ok(data);
            }
        }
        self.restore(shard, 0..usize::MAX, excluded_disk).await
    }

    /// Reads the whole block that a shard belongs to, including the zero padding of its last data shard.
    pub(crate) async fn read_whole_block(&self, id: ShardId) -> Result<Bytes, BlockError> {
        let parts = (0..)
            .take(id.code.data_shards())
            .map(|shard| self.read_whole_shard(ShardId { shard, ..id }, None));
        match try_join_all(parts).await {
            Ok(parts) => Ok(parts.concat().into()),
            Err(_) => self.read_whole_shard(id.as_copy(), None).await,
        }
    }

    /// Recovers a range of a shard that no assigned disk has, from the other shards or from a leftover copy
    /// on any disk.
    pub(super) async fn restore(
        &self,
        target: ShardId,
        part: Range<usize>,
        excluded_disk: Option<DiskId>,
    ) -> Result<Bytes, BlockError> {
        let slots = if target.code == ErasureCode::Copies { 0 } else { target.code.slots() };
        let others = (0..).take(slots).map(|shard| ShardId { shard, ..target });
        let others: Vec<_> = others.filter(|shard| *shard != target).collect();
        // Try the disks in the placement map first, then every disk.
        let mut assigned_sources = Vec::new();
        for shard in &others {
            assigned_sources.extend(self.holders(*shard).into_iter().map(|disk| (*shard, disk)));
        }
        if let Some(data) = self.gather(target, assigned_sources, &part).await? {
            return Ok(data);
        }
        let mut all_sources = Vec::new();
        for disk in self.disks.cluster().view().readable_disks() {
            // The disk that lacks this shard may have another one from an earlier slot.
            let target_shard = (Some(disk) != excluded_disk).then_some(&target);
            all_sources.extend(others.iter().chain(target_shard).map(|shard| (*shard, disk)));
        }
        let data = self.gather(target, all_sources, &part).await?;
        data.ok_or(BlockError::Lost { data: target.data, number: target.number })
    }

    /// Reads from `sources` until the target shard is found or can be reconstructed. Returns `None` if too
    /// few shards are readable.
    async fn gather(
        &self,
        target: ShardId,
        sources: Vec<(ShardId, DiskId)>,
        part: &Range<usize>,
    ) -> Result<Option<Bytes>, BlockError> {
        let read =
            async |shard: ShardId, disk| (shard, self.disks.read(disk, shard.on_disk(), part.clone()).await);
        let mut reads: FuturesUnordered<_> =
            sources.into_iter().map(|(shard, disk)| read(shard, disk)).collect();
        let mut shards: BTreeMap<u8, Bytes> = BTreeMap::new();
        while let Some((shard, result)) = reads.next().await {
            let Ok(data) = result else { continue };
            if shard == target {
                return Ok(Some(data));
            }
            shards.insert(shard.shard, data);
            if shards.len() == target.code.data_shards() {
                return Ok(Some(target.code.reconstruct(&shards, target.shard)?));
            }
        }
        Ok(None)
    }
}
