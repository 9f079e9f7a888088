//! Anti-entropy repair: each disk acquires the shards assigned to it, and hands off all others.
//!
//! A disk lists the blocks of the other disks in its groups, and copies or reconstructs what it lacks. This
//! one mechanism covers new disks, lost disks, missed writes and damaged blocks.

mod recoding;
mod scrub;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::storage::placement::{ErasureCode, GROUPS};
use futures::{TryStreamExt as _, stream};
use lightningstor_extents::{BlockId, DiskId};
use metadata_store::StoreError;
use parking_lot::Mutex;
use photon_dial::next_tick;
use photon_runtime::errors::chain;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{recoding::Recoding, scrub::scrub};
use crate::{
    background::throttle::Throttle,
    metadata::records::DiskState,
    storage::{
        blocks::{BlockError, Blocks},
        cluster::View,
        disks::{DiskError, LocalDisk, RepairWork},
        shards::ShardId,
    },
};

/// How often a disk compares all of its groups with the other disks, as a safety net.
const FULL_PASS_INTERVAL: Duration = Duration::from_secs(3_600);
/// How often a disk retries handing off misplaced blocks.
const TRIM_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The initial delay between passes while shards remain to be re-encoded.
const RECODING_BACKOFF_MIN: Duration = Duration::from_secs(1);
const REPAIR_CONCURRENCY: usize = 4;
/// The number of blocks checked for handoff at a time.
const TRIM_BATCH_MAX: usize = 5_000;
/// The number of blocks and unresponsive disks that a pass may skip. Beyond that, too much is unavailable to
/// make progress.
const SKIPPED_MAX: usize = 10_000;

/// The repair task of one local disk.
#[derive(Debug)]
pub(crate) struct Repair {
    pub(crate) disk: LocalDisk,
    pub(crate) blocks: Blocks,
    pub(crate) throttle: Arc<Throttle>,
}

/// An error that leaves a repair pass incomplete.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("could not list the blocks of disk {disk}")]
    Listing {
        disk: DiskId,
        #[source]
        source: DiskError,
    },
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error("could not store a block")]
    Write(#[source] DiskError),
    #[error("could not update the placement")]
    Store(#[from] StoreError),
}

/// The number of errors that a pass has skipped, and the first of them.
#[derive(Debug, Default)]
struct SkippedErrors(Mutex<(usize, Option<RepairError>)>);

impl SkippedErrors {
    /// Records and ignores an error that affects only one block or one other disk.
    fn tolerate(&self, result: Result<(), RepairError>) -> Result<(), RepairError> {
        let error = match result {
            Err(error @ (RepairError::Block(_) | RepairError::Listing { .. })) => error,
            result => return result,
        };
        let mut skipped = self.0.lock();
        skipped.0 += 1;
        if skipped.0 > SKIPPED_MAX {
            return Err(error);
        }
        skipped.1.get_or_insert(error);
        Ok(())
    }

    /// Returns the first skipped error, if any.
    fn into_result(self) -> Result<(), RepairError> {
        let (_, first) = self.0.into_inner();
        first.map_or(Ok(()), Err)
    }
}

/// Maps each of a disk's placement groups to its slot index.
type SlotsByGroup = BTreeMap<usize, usize>;

impl Repair {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut views = self.blocks.disks().cluster().views();
        let all_groups = || RepairWork { groups: (0..GROUPS).collect(), ..RepairWork::default() };
        let mut pending = all_groups();
        let mut backoff = RECODING_BACKOFF_MIN;
        let mut last_full_pass = Instant::now();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            let write_count = self.disk.disk().write_count();
            let work = async {
                let repair_result = self.repair_pass(&view, &pending).await;
                // Trim even after an error: it frees the space that a full disk needs for repair.
                let trim_result = self.trim(&view).await;
                repair_result.and(trim_result)
            };
            let is_trimmed = match stop.run_until_cancelled(work).await {
                None => return,
                Some(Ok(is_trimmed)) => is_trimmed,
                Some(Err(error)) => {
                    tracing::info!(disk = %self.disk.id(), error = %chain(&error), "disk repair is incomplete");
                    tokio::select! {
                        () = stop.cancelled() => return,
                        () = sleep(RETRY_DELAY) => {}
                    }
                    pending.add(self.disk.repair_queue().take());
                    continue;
                }
            };
            pending = RepairWork::default();
            let differs = |latest: &Arc<View>| !latest.has_same_records(&view);
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.until_recoding(last_full_pass + backoff) => {
                    pending = all_groups();
                    backoff = (backoff * 2).min(FULL_PASS_INTERVAL);
                    last_full_pass = Instant::now();
                }
                queued_work = self.disk.repair_queue().next() => pending = queued_work,
                changed = views.wait_for(differs) => {
                    if changed.is_err() {
                        return;
                    }
                    backoff = RECODING_BACKOFF_MIN;
                }
                () = sleep_until(last_full_pass + FULL_PASS_INTERVAL) => {
                    pending = all_groups();
                    last_full_pass = Instant::now();
                }
                () = self.until_trim(is_trimmed.then_some(write_count)) => {}
            }
        }
    }

    /// Waits until the disk may have misplaced blocks, because a trim reads its whole index. `trimmed_at` is
    /// the disk's write count before a trim that found none.
    async fn until_trim(&self, trimmed_at: Option<u64>) {
        sleep(TRIM_INTERVAL).await;
        while trimmed_at == Some(self.disk.disk().write_count()) {
            next_tick(TRIM_INTERVAL).await;
        }
    }

    /// Waits until some disk has shards to re-encode, and at least until `earliest`.
    async fn until_recoding(&self, earliest: Instant) {
        let disks = self.blocks.disks();
        sleep_until(earliest).await;
        loop {
            let recoding = Recoding::assess(disks);
            if disks
                .cluster()
                .view()
                .readable_disks()
                .filter_map(|disk| disks.usage(disk))
                .any(|usage| recoding.bytes_on(&usage) > 0)
            {
                return;
            }
            next_tick(RETRY_DELAY).await;
        }
    }

    fn assigned_slots(&self, view: &View) -> SlotsByGroup {
        let own_slot = |group: &[Option<crate::storage::placement::Slot<DiskId>>]| {
            group.iter().position(|slot| slot.is_some_and(|slot| slot.disk == self.disk.id()))
        };
        view.map
            .groups()
            .iter()
            .enumerate()
            .filter_map(|(group, slots)| Some((group, own_slot(slots)?)))
            .collect()
    }

    /// Repairs damaged blocks, the groups in `pending`, and the groups that the disk is backfilling. Does
    /// nothing on a failed disk.
    async fn repair_pass(&self, view: &View, pending: &RepairWork) -> Result<(), RepairError> {
        if self.disk.failure().is_some() {
            return Ok(());
        }
        let skipped = SkippedErrors::default();
        for block in pending.damaged.iter().filter_map(|block| ShardId::from_block_id(*block)) {
            skipped.tolerate(self.repair_shard(block, block.code).await)?;
        }
        let slots_by_group = self.assigned_slots(view);
        let is_backfilling = |group: usize, slot_index: usize| {
            view.map.groups()[group][slot_index].is_some_and(|slot| slot.is_filling)
        };
        let backfilling: Vec<_> = slots_by_group
            .iter()
            .filter(|(group, slot_index)| is_backfilling(**group, **slot_index))
            .map(|(group, _)| *group)
            .collect();
        let groups: Vec<_> = slots_by_group
            .keys()
            .copied()
            .filter(|group| pending.groups.contains(group) || backfilling.contains(group))
            .collect();
        let slots = groups.iter().flat_map(|group| view.map.groups()[*group].iter().flatten());
        let readable_disks: BTreeSet<_> = view.readable_disks().collect();
        let sources: BTreeSet<_> = slots
            .flat_map(|slot| [Some(slot.disk), slot.former])
            .flatten()
            // A disk that drains without a replacement has no slots, but still has data.
            .chain(
                view.disks
                    .iter()
                    .filter(|(_, info)| info.record.reduces_redundancy && !groups.is_empty())
                    .map(|(disk, _)| *disk),
            )
            .filter(|disk| *disk != self.disk.id() && readable_disks.contains(disk))
            .collect();
        // Partition once: a disk that recovers during the pass has still not been listed.
        let (unresponsive, responsive): (Vec<_>, Vec<_>) =
            sources.into_iter().partition(|source| self.blocks.disks().is_unresponsive(*source));
        for source in responsive {
            skipped.tolerate(self.repair_from(source, &groups, &slots_by_group, &skipped).await)?;
        }
        skipped.into_result()?;
        if let Some(disk) = unresponsive.first().filter(|_| !backfilling.is_empty()) {
            let source = DiskError::Unreachable("its process is not responding".to_owned());
            return Err(RepairError::Listing { disk: *disk, source });
        }
        if !backfilling.is_empty() {
            self.blocks.disks().cluster().finish_backfill(self.disk.id(), &backfilling).await?;
        }
        Ok(())
    }

    /// Repairs this disk's missing shards of the blocks that `source` lists.
    async fn repair_from(
        &self,
        source: DiskId,
        groups: &[usize],
        slots_by_group: &SlotsByGroup,
        skipped: &SkippedErrors,
    ) -> Result<(), RepairError> {
        let mut after = None;
        loop {
            let page = self.blocks.disks().list(source, after, groups).await;
            let page = page.map_err(|error| RepairError::Listing { disk: source, source: error })?;
            let recoding = Recoding::assess(self.blocks.disks());
            let local_shard = |block: &BlockId| {
                let shard = ShardId::from_block_id(*block)?;
                let code = if recoding.applies_to(shard.code) { ErasureCode::Copies } else { shard.code };
                let shard_index = code.shard_of(*slots_by_group.get(&shard.group())?)?;
                Some((ShardId { shard: shard_index, code, ..shard }, shard.code))
            };
            let missing = page.blocks.iter().filter_map(local_shard);
            let missing = missing.filter(|(local_shard, _)| {
                !self.disk.has(local_shard.on_disk()) && !self.disk.was_deleted(local_shard.data)
            });
            let missing: BTreeMap<_, _> = missing.collect();
            // After a failure, the gauge keeps its value until the next attempt recounts.
            self.disk.counts().missing.set(i64::try_from(missing.len()).unwrap_or(i64::MAX));
            stream::iter(missing.into_iter().map(Ok))
                .try_for_each_concurrent(REPAIR_CONCURRENCY, |(local_shard, from)| {
                    self.repair_missing(local_shard, from, skipped)
                })
                .await?;
            after = page.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn repair_missing(
        &self,
        shard: ShardId,
        from: ErasureCode,
        skipped: &SkippedErrors,
    ) -> Result<(), RepairError> {
        skipped.tolerate(self.repair_shard(shard, from).await)?;
        self.disk.counts().missing.dec();
        Ok(())
    }

    /// Writes a shard to the disk: copied from another disk, or restored from shards of the code `from`.
    async fn repair_shard(&self, shard: ShardId, from: ErasureCode) -> Result<(), RepairError> {
        let result = match from == shard.code {
            true => self.blocks.read_whole_shard(shard, Some(self.disk.id())).await,
            false => self.blocks.read_whole_block(ShardId { code: from, ..shard }).await,
        };
        let data = match result {
            Ok(data) => data,
            // An interrupted upload can leave too few shards. If all disks respond, retrying cannot help.
            Err(error @ BlockError::Lost { .. }) if self.blocks.all_disks_respond() => {
                self.disk.counts().unrepairable.inc();
                tracing::warn!(error = %chain(&error), "a block cannot be restored");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let bytes = data.len() as u64;
        self.throttle.take(data.len()).await;
        match self.blocks.disks().write(self.disk.id(), shard.on_disk(), data, true).await {
            Ok(()) => {
                self.disk.counts().repaired.inc();
                self.disk.counts().repaired_bytes.inc_by(bytes);
                Ok(())
            }
            Err(DiskError::Deleted) => Ok(()),
            Err(error) => Err(RepairError::Write(error)),
        }
    }

    /// Hands off and deletes blocks that are assigned to other disks.
    ///
    /// Missing blocks are copied first, because a writer with a stale map may have stored the only copy here.
    /// A disk marked offline hands off nothing, since it may hold deleted data. Blocks whose new disk is full
    /// or unresponsive are kept for a later pass. Returns true if every block belonged on the disk as it is.
    async fn trim(&self, view: &View) -> Result<bool, RepairError> {
        if view.disks.get(&self.disk.id()).is_some_and(|info| info.record.state == DiskState::Away) {
            return Ok(false);
        }
        let mut is_trimmed = Recoding::assess(self.blocks.disks()).bytes_on(&self.disk.usage()) == 0;
        let mut after = None;
        let skipped = SkippedErrors::default();
        loop {
            let blocks = self.disk.disk().blocks(after, TRIM_BATCH_MAX);
            let Some(last) = blocks.last() else { return skipped.into_result().map(|()| is_trimmed) };
            after = Some(*last);
            is_trimmed &= blocks.iter().all(|block| self.is_assigned(view, *block));
            let mut blocks_by_holder: BTreeMap<DiskId, Vec<BlockId>> = BTreeMap::new();
            let mut misplaced = Vec::new();
            for block in self.drop_recoded(view, blocks).await? {
                let holders = self.handoff_targets(view, block);
                if !holders.is_empty() {
                    misplaced.push(block);
                }
                holders
                    .into_iter()
                    .for_each(|holder| blocks_by_holder.entry(holder).or_default().push(block));
            }
            for (holder, blocks) in blocks_by_holder {
                let not_copied = match self.hand_over(holder, &blocks).await {
                    Ok(not_copied) => not_copied,
                    Err(source) => {
                        skipped.tolerate(Err(RepairError::Listing { disk: holder, source }))?;
                        blocks.into_iter().collect()
                    }
                };
                misplaced.retain(|block| !not_copied.contains(block));
            }
            self.disk.remove(misplaced).await.map_err(RepairError::Write)?;
        }
    }

    /// Copies the blocks that `holder` lacks to it. Returns those that could not be copied.
    async fn hand_over(&self, holder: DiskId, blocks: &[BlockId]) -> Result<BTreeSet<BlockId>, DiskError> {
        let disks = self.blocks.disks();
        let presence = disks.find(holder, blocks).await?;
        let missing = blocks.iter().zip(presence).filter(|(_, is_present)| !is_present);
        let mut not_copied: BTreeSet<_> = missing.map(|(block, _)| *block).collect();
        for block in not_copied.clone() {
            // A block that is damaged here is reconstructed from other disks instead.
            let Ok(data) = disks.read(self.disk.id(), block, 0..usize::MAX).await else { continue };
            self.throttle.take(data.len()).await;
            match disks.write(holder, block, data, true).await {
                // The data may have been restored since the holder deleted it.
                Err(DiskError::Deleted) if !self.disk.was_deleted(block.data) => {}
                Ok(()) | Err(DiskError::Deleted) => {
                    not_copied.remove(&block);
                }
                Err(error @ (DiskError::NoSpace | DiskError::Failed(_))) => {
                    tracing::info!(disk = %holder, %error, "could not move blocks to their new disk; retrying");
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(not_copied)
    }

    fn is_assigned(&self, view: &View, block: BlockId) -> bool {
        let Some(shard) = ShardId::from_block_id(block) else { return true };
        view.map.groups()[shard.group()].iter().enumerate().any(|(slot_index, slot)| {
            slot.is_some_and(|slot| slot.disk == self.disk.id())
                && shard.code.shard_of(slot_index) == Some(shard.shard)
        })
    }

    /// Returns the disks assigned a shard that this disk should not have. Empty while the group is
    /// backfilling or one of them is unresponsive.
    fn handoff_targets(&self, view: &View, block: BlockId) -> Vec<DiskId> {
        let Some(shard) = ShardId::from_block_id(block) else { return Vec::new() };
        let group = &view.map.groups()[shard.group()];
        let slots =
            group.iter().enumerate().filter_map(|(slot_index, slot)| Some((slot_index, slot.as_ref()?)));
        let holders = slots.filter(|(slot_index, _)| shard.code.shard_of(*slot_index) == Some(shard.shard));
        let holders: Vec<_> = holders.map(|(_, slot)| slot.disk).collect();
        let is_own = holders.contains(&self.disk.id());
        let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
        let are_responsive = holders.iter().all(|disk| !self.blocks.disks().is_unresponsive(*disk));
        if is_settled && are_responsive && !is_own { holders } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests;
