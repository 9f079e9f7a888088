//! Restores shards that are not where they should be.

use std::{collections::BTreeMap, ops::Range};

use crate::placement::ErasureCode;
use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use lightningstor_extents::DiskId;

use super::{BlockError, Blocks};
use crate::shards::ShardId;

impl Blocks {
    /// A whole shard, for a disk that lacks it.
    pub(crate) async fn whole_shard(
        &self,
        shard: ShardId,
        lacking: Option<DiskId>,
    ) -> Result<Bytes, BlockError> {
        for disk in self.holders(shard).into_iter().filter(|disk| Some(*disk) != lacking) {
            if let Ok(data) = self.disks.read(disk, shard.on_disk(), 0..usize::MAX).await {
                return Ok(data);
            }
        }
        self.restore(shard, 0..usize::MAX, lacking).await
    }

    /// The whole block that a shard is of, with the zeros that fill up its last part.
    pub(crate) async fn whole_block(&self, of: ShardId) -> Result<Bytes, BlockError> {
        let parts = (0..).take(of.code.parts()).map(|shard| self.whole_shard(ShardId { shard, ..of }, None));
        match try_join_all(parts).await {
            Ok(parts) => Ok(parts.concat().into()),
            Err(_) => self.whole_shard(of.as_copy(), None).await,
        }
    }

    /// Makes a part of a shard that no holder has: of others, or of what any disk still has of it.
    pub(super) async fn restore(
        &self,
        wanted: ShardId,
        part: Range<usize>,
        lacking: Option<DiskId>,
    ) -> Result<Bytes, BlockError> {
        let slots = if wanted.code == ErasureCode::Copies { 0 } else { wanted.code.slots() };
        let others = (0..).take(slots).map(|shard| ShardId { shard, ..wanted });
        let others: Vec<_> = others.filter(|shard| *shard != wanted).collect();
        // First where the map says, then wherever there is a disk.
        let mut near = Vec::new();
        for shard in &others {
            near.extend(self.holders(*shard).into_iter().map(|disk| (*shard, disk)));
        }
        if let Some(restored) = self.gather(wanted, near, &part).await? {
            return Ok(restored);
        }
        let mut everywhere = Vec::new();
        for disk in self.disks.cluster().view().with_data() {
            // The disk that lacks this shard may have another one from an earlier slot.
            let itself = (Some(disk) != lacking).then_some(&wanted);
            everywhere.extend(others.iter().chain(itself).map(|shard| (*shard, disk)));
        }
        let restored = self.gather(wanted, everywhere, &part).await?;
        restored.ok_or(BlockError::Lost { data: wanted.data, number: wanted.number })
    }

    /// Asks disks for shards until there are enough of them; `None`: there are not.
    async fn gather(
        &self,
        wanted: ShardId,
        asked: Vec<(ShardId, DiskId)>,
        part: &Range<usize>,
    ) -> Result<Option<Bytes>, BlockError> {
        let read =
            async |shard: ShardId, disk| (shard, self.disks.read(disk, shard.on_disk(), part.clone()).await);
        let mut reads: FuturesUnordered<_> =
            asked.into_iter().map(|(shard, disk)| read(shard, disk)).collect();
        let mut there: BTreeMap<u8, Bytes> = BTreeMap::new();
        while let Some((shard, read)) = reads.next().await {
            let Ok(read) = read else { continue };
            if shard == wanted {
                return Ok(Some(read));
            }
            there.insert(shard.shard, read);
            if there.len() == wanted.code.parts() {
                return Ok(Some(wanted.code.restore(&there, wanted.shard)?));
            }
        }
        Ok(None)
    }
}
