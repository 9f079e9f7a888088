//! Deletes blocks that others have replaced, after verifying those.
//!
//! Processes with different maps could each delete a copy because the other has one. A block is therefore
//! marked before its replacements are verified, and a marked block fails every verification.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::{Duration, Instant},
};

use futures::future::join_all;
use lightningstor_extents::{BlockId, DiskId};
use lightningstor_proto::v1;
use parking_lot::Mutex;

use super::{DiskError, Disks, LocalDisk, block_id, block_message, id_bytes, parse_id};

/// How long a block stays marked after its deletion was cancelled, which may still take effect.
const CANCELLED_MARK_TTL: Duration = Duration::from_secs(600);

/// A block, and the blocks that make it unnecessary.
#[derive(Debug, Clone)]
pub(crate) struct Replaced {
    pub(crate) block: BlockId,
    pub(crate) witnesses: Vec<(DiskId, BlockId)>,
}

impl Replaced {
    fn to_message(&self) -> v1::BlockRelease {
        let witness = |&(disk, block): &_| v1::BlockWitness {
            disk_id: id_bytes(disk),
            block: Some(block_message(block)),
        };
        v1::BlockRelease {
            block: Some(block_message(self.block)),
            witnesses: self.witnesses.iter().map(witness).collect(),
        }
    }

    pub(super) fn from_message(message: &v1::BlockRelease) -> Result<Self, DiskError> {
        let parse_block = |block: &Option<v1::Block>| block_id(&block.clone().unwrap_or_default());
        let mut witnesses = Vec::new();
        for witness in &message.witnesses {
            witnesses.push((DiskId(parse_id(&witness.disk_id)?), parse_block(&witness.block)?));
        }
        Ok(Self { block: parse_block(&message.block)?, witnesses })
    }
}

/// A disk's marked blocks, each with the time at which its deletion was cancelled.
#[derive(Debug, Default)]
pub(super) struct Releasing(Mutex<HashMap<BlockId, Option<Instant>>>);

/// The marks of one release.
struct Marks<'a> {
    releasing: &'a Releasing,
    blocks: Vec<BlockId>,
    is_deleting: bool,
}

fn is_in_force(cancelled_at: &Option<Instant>) -> bool {
    cancelled_at.is_none_or(|cancelled_at| cancelled_at.elapsed() < CANCELLED_MARK_TTL)
}

impl Releasing {
    /// Marks those blocks that no other release has marked.
    fn mark(&self, mut blocks: Vec<BlockId>) -> Marks<'_> {
        let mut marked = self.0.lock();
        marked.retain(|_, cancelled_at| is_in_force(cancelled_at));
        blocks.retain(|block| !marked.contains_key(block));
        marked.extend(blocks.iter().map(|block| (*block, None)));
        Marks { releasing: self, blocks, is_deleting: false }
    }

    fn is_marked(&self, block: BlockId) -> bool {
        self.0.lock().get(&block).is_some_and(is_in_force)
    }
}

impl Marks<'_> {
    async fn delete(&mut self, disk: &LocalDisk, blocks: Vec<BlockId>) -> Result<(), DiskError> {
        self.is_deleting = true;
        let result = disk.remove(blocks).await;
        self.is_deleting = false;
        result
    }
}

impl Drop for Marks<'_> {
    fn drop(&mut self) {
        let mut marked = self.releasing.0.lock();
        for block in &self.blocks {
            if self.is_deleting {
                marked.insert(*block, Some(Instant::now()));
            } else {
                marked.remove(block);
            }
        }
    }
}

impl LocalDisk {
    /// Returns, for each block, whether it is intact and stays.
    pub(super) async fn verify(&self, blocks: &[BlockId]) -> Vec<bool> {
        let mut results = Vec::new();
        for block in blocks {
            let is_intact = self.read(*block, 0..usize::MAX).await.is_ok();
            // In this order, a release that ends meanwhile is noticed too.
            results.push(is_intact && !self.releasing.is_marked(*block) && self.has(*block));
        }
        results
    }
}

impl Disks {
    /// Deletes each block whose witnesses are all intact. Returns the number of blocks that were kept.
    pub(crate) async fn release(&self, disk: DiskId, releases: &[Replaced]) -> Result<u64, DiskError> {
        let Some(local) = self.local_disk(disk) else {
            let messages = releases.iter().map(Replaced::to_message).collect();
            let request = v1::ReleaseBlocksRequest { disk_id: id_bytes(disk), releases: messages };
            let call =
                self.peer(disk)?.call_inventories(async move |peer| peer.release_blocks(request).await);
            return Ok(call.await?.map_or(releases.len() as u64, |response| response.kept_blocks));
        };
        let mut marks = local.releasing.mark(releases.iter().map(|release| release.block).collect());
        let mut witnesses = BTreeMap::<DiskId, Vec<BlockId>>::new();
        for (disk, block) in releases.iter().flat_map(|release| &release.witnesses) {
            witnesses.entry(*disk).or_default().push(*block);
        }
        let results = join_all(witnesses.iter().map(|(disk, blocks)| self.verify(*disk, blocks))).await;
        let mut intact = BTreeSet::new();
        for ((disk, blocks), result) in witnesses.into_iter().zip(results) {
            let results = blocks.into_iter().zip(result?);
            intact.extend(results.filter_map(|(block, is_intact)| is_intact.then_some((disk, block))));
        }
        let is_verified = |Replaced { block, witnesses }: &&Replaced| {
            marks.blocks.contains(block)
                && !witnesses.is_empty()
                && witnesses.iter().all(|witness| intact.contains(witness))
        };
        let verified: Vec<_> = releases.iter().filter(is_verified).map(|release| release.block).collect();
        let kept_blocks = releases.len() - verified.len();
        marks.delete(local, verified).await?;
        Ok(kept_blocks as u64)
    }

    async fn verify(&self, disk: DiskId, blocks: &[BlockId]) -> Result<Vec<bool>, DiskError> {
        if let Some(local) = self.local_disk(disk) {
            return Ok(local.verify(blocks).await);
        }
        let messages = blocks.iter().copied().map(block_message).collect();
        let request = v1::FindBlocksRequest { disk_id: id_bytes(disk), blocks: messages };
        let call = self.peer(disk)?.call_inventories(async move |peer| peer.verify_blocks(request).await);
        if let Some(response) = call.await? {
            return Ok(response.is_there);
        }
        // An earlier release checks a block only when it sends it.
        let mut results = Vec::new();
        for block in blocks {
            results.push(self.read(disk, *block, 0..usize::MAX).await.is_ok());
        }
        Ok(results)
    }
}
