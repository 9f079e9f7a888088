//! A disk of this process.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lightningstor_extents::{BlockId, DataId, Disk, DiskId};
use lightningstor_proto::v1::{DiskUsage, GetInventoryResponse};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{BlockPage, DiskError, inventory::Inventory, readers::Readers, release::Releasing};
use crate::{
    metrics::DiskCounts,
    storage::{placement::DiskSpace, shards::group},
};

/// How long deletions are remembered: the longest that moving a block can take.
const DELETION_TTL: Duration = Duration::from_secs(600);
/// The maximum number of damaged files reported.
const DAMAGED_FILES_MAX: usize = 5;
/// The maximum number of damaged blocks reported.
const DAMAGED_BLOCKS_MAX: usize = 10_000;
/// The maximum number of blocks returned per page.
const PAGE_BLOCKS_MAX: usize = 10_000;
/// The maximum number of blocks scanned per page.
const SCANNED_BLOCKS_MAX: usize = 200_000;
/// A disk with less space for uploads is reported as full.
const FULL_BYTES: u64 = 1 << 20;

/// A cloneable handle to a disk of this process.
#[derive(Debug, Clone)]
pub(crate) struct LocalDisk {
    disk: Disk,
    readers: Readers,
    recent_deletions: Arc<Mutex<HashMap<DataId, Instant>>>,
    repair_queue: Arc<RepairQueue>,
    counts: DiskCounts,
    inventory: Arc<Inventory>,
    new_damage: Arc<Notify>,
    /// The space for uploads at the last measurement, less the writes since.
    upload_bytes: Arc<AtomicU64>,
    pub(super) releasing: Arc<Releasing>,
}

/// A disk's pending repair work.
#[derive(Debug, Default)]
pub(crate) struct RepairQueue {
    /// Damaged blocks. They are kept until they are replaced, because most of each is still readable.
    damaged: Mutex<BTreeSet<BlockId>>,
    damage_added: Notify,
    prompt: Notify,
}

impl LocalDisk {
    pub(crate) fn new(disk: Disk) -> Self {
        let readers = Readers::default();
        let inventory = Arc::new(Inventory::new());
        disk.observe(Arc::<Inventory>::clone(&inventory));
        Self {
            disk,
            readers,
            recent_deletions: Arc::default(),
            repair_queue: Arc::default(),
            counts: DiskCounts::default(),
            inventory,
            new_damage: Arc::default(),
            upload_bytes: Arc::default(),
            releasing: Arc::default(),
        }
    }

    pub(crate) fn id(&self) -> DiskId {
        self.disk.id()
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The error that made the disk read-only, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        self.disk.failure().map(|error| error.to_string())
    }

    /// The disk's space usage. Values that the file system fails to report are zero.
    pub(crate) fn usage(&self) -> DiskUsage {
        let usage = self.disk.usage().ok();
        let by_code = self.disk.class_bytes();
        let damaged = self.disk.damaged_files().into_iter().take(DAMAGED_FILES_MAX);
        let upload_bytes = self.measure_upload_bytes();
        DiskUsage {
            disk_id: super::id_bytes(self.id()),
            used_bytes: by_code.iter().sum(),
            free_bytes: usage.map_or(0, |usage| usage.free_bytes),
            is_full: upload_bytes.is_some_and(|bytes| bytes < FULL_BYTES),
            is_short: usage.is_some_and(|usage| usage.is_short),
            two_and_one_bytes: by_code[1] + by_code[3],
            four_and_two_bytes: by_code[2],
            damaged_files: damaged.map(|file| file.display().to_string()).collect(),
            available_bytes: upload_bytes,
            inventory_version: self.inventory.version(),
        }
    }

    fn measure_upload_bytes(&self) -> Option<u64> {
        let free_bytes = self.disk.space().ok()?.available_bytes;
        let space = DiskSpace { used_bytes: self.inventory.bytes(), free_bytes, ..DiskSpace::default() };
        self.upload_bytes.store(space.upload_bytes(), Ordering::Relaxed);
        Some(space.upload_bytes())
    }

    /// The space for uploads. It is measured only if `needed_bytes` seem not to fit. If that fails, the write
    /// itself decides.
    pub(super) fn upload_bytes(&self, needed_bytes: u64) -> u64 {
        match self.upload_bytes.load(Ordering::Relaxed) {
            bytes if bytes >= needed_bytes => bytes,
            _ => self.measure_upload_bytes().unwrap_or(needed_bytes),
        }
    }

    pub(super) fn inventory(&self) -> GetInventoryResponse {
        let free_bytes = self.disk.space().map_or(0, |space| space.available_bytes + space.reclaimable_bytes);
        let damaged = self.inventory.damaged(DAMAGED_BLOCKS_MAX);
        GetInventoryResponse {
            totals: self.inventory.totals(),
            free_bytes,
            configured_scheme: String::new(),
            damaged_blocks: damaged.into_iter().map(super::block_message).collect(),
            has_more_damage: self.inventory.damaged_count() > DAMAGED_BLOCKS_MAX,
        }
    }

    /// Whether a damaged block has not been replaced yet.
    pub(crate) fn has_damage(&self) -> bool {
        self.inventory.damaged_count() > 0
    }

    /// Waits until a read has found new damage since the last wait.
    pub(crate) async fn wait_for_damage(&self) {
        self.new_damage.notified().await;
    }

    /// Reads a whole block, and returns the number of bytes read. An earlier failure may have been transient,
    /// so success clears it.
    pub(crate) async fn scrub(&self, block: BlockId) -> usize {
        let Ok(data) = self.read(block, 0..usize::MAX).await else { return 0 };
        self.inventory.set_damaged(block, false);
        data.len()
    }

    pub(crate) fn repair_queue(&self) -> &RepairQueue {
        &self.repair_queue
    }

    pub(crate) fn counts(&self) -> &DiskCounts {
        &self.counts
    }

    pub(crate) fn has(&self, block: BlockId) -> bool {
        self.disk.has(block)
    }

    pub(super) async fn write(&self, block: BlockId, data: Bytes, is_moved: bool) -> Result<(), DiskError> {
        if is_moved && self.was_deleted(block.data) {
            return Err(DiskError::Deleted);
        }
        let bytes = data.len() as u64;
        if !is_moved {
            if self.upload_bytes(bytes) < bytes {
                return Err(DiskError::NoSpace);
            }
            // A restore can bring deleted data back.
            self.recent_deletions.lock().remove(&block.data);
        }
        self.upload_bytes.update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(bytes));
        self.disk.write(block, data).await.map_err(|error| self.count_error(error.into()))?;
        self.inventory.set_damaged(block, false);
        // The data may have been deleted during the write.
        if is_moved && self.was_deleted(block.data) {
            self.disk.delete(vec![block]).await?;
            return Err(DiskError::Deleted);
        }
        if is_moved {
            self.counts.repaired.inc();
            self.counts.repaired_bytes.inc_by(bytes);
        }
        Ok(())
    }

    /// Reads a range of a block. A damaged block is queued for repair.
    pub(crate) async fn read(&self, block: BlockId, range: Range<usize>) -> Result<Bytes, DiskError> {
        // Only a page cache miss needs a blocking thread.
        if let Some(data) = self.disk.read_cached(block, range.clone()) {
            return Ok(data);
        }
        self.read_uncached(block, range).await
    }

    /// Like `read`, but fails immediately if the disk is stalled.
    pub(super) async fn read_fail_fast(
        &self,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<Bytes, DiskError> {
        if let Some(data) = self.disk.read_cached(block, range.clone()) {
            return Ok(data);
        }
        if self.readers.is_stalled() {
            return Err(DiskError::Failed("reads are stalled".to_owned()));
        }
        self.read_uncached(block, range).await
    }

    async fn read_uncached(&self, block: BlockId, range: Range<usize>) -> Result<Bytes, DiskError> {
        let disk = self.disk.clone();
        let result = self.readers.read(move || disk.read(block, range)).await?;
        let result = result.map_err(|error| self.count_error(error.into()));
        if result == Err(DiskError::Damaged) {
            tracing::error!(%block, disk = %self.id(), "a block is damaged");
            if self.inventory.set_damaged(block, true) {
                self.new_damage.notify_one();
            }
            // The block may have been deleted during the read.
            if !self.has(block) {
                self.inventory.set_damaged(block, false);
            }
            if self.repair_queue.add_damaged(block) {
                self.counts.damaged.inc();
            }
        }
        result
    }

    /// Stalls uncached reads until the returned permit is dropped.
    #[cfg(test)]
    pub(crate) async fn hang(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.readers.stall().await
    }

    /// Counts the error in the metrics if it is a disk failure.
    fn count_error(&self, error: DiskError) -> DiskError {
        if matches!(error, DiskError::Failed(_)) {
            self.counts.errors.inc();
        }
        error
    }

    pub(super) fn list(&self, after: Option<BlockId>, groups: &[usize]) -> BlockPage {
        let groups: BTreeSet<_> = groups.iter().copied().collect();
        let candidates = self.disk.blocks(after, SCANNED_BLOCKS_MAX);
        let is_selected = |block: &BlockId| groups.is_empty() || groups.contains(&group(*block));
        let blocks: Vec<_> = candidates.iter().copied().filter(is_selected).take(PAGE_BLOCKS_MAX).collect();
        let next_after = match blocks.len() {
            PAGE_BLOCKS_MAX => blocks.last().copied(),
            _ => candidates.last().copied().filter(|_| candidates.len() == SCANNED_BLOCKS_MAX),
        };
        BlockPage { blocks, next_after }
    }

    pub(super) async fn delete(&self, data: &[DataId]) -> Result<u64, DiskError> {
        {
            let mut deletions = self.recent_deletions.lock();
            let now = Instant::now();
            deletions.retain(|_, since| now.duration_since(*since) < DELETION_TTL);
            deletions.extend(data.iter().map(|data| (*data, now)));
        }
        let blocks: Vec<_> = data.iter().flat_map(|data| self.disk.blocks_of(*data)).collect();
        let count = blocks.len() as u64;
        self.remove(blocks).await?;
        Ok(count)
    }

    /// Deletes blocks. A failed disk only drops them from its index, so that deletion is not blocked; the
    /// sweeper deletes them again once the disk recovers.
    pub(crate) async fn remove(&self, blocks: Vec<BlockId>) -> Result<(), DiskError> {
        if self.disk.failure().is_some() {
            self.disk.forget(&blocks);
            return Ok(());
        }
        Ok(self.disk.delete(blocks).await?)
    }

    pub(crate) fn was_deleted(&self, data: DataId) -> bool {
        self.recent_deletions.lock().get(&data).is_some_and(|since| since.elapsed() < DELETION_TTL)
    }
}

impl RepairQueue {
    /// Makes the disk's process check the groups that it repairs.
    pub(crate) fn prompt(&self) {
        self.prompt.notify_one();
    }

    pub(crate) async fn prompted(&self) {
        self.prompt.notified().await;
    }

    /// Returns true if the block was not already queued.
    pub(crate) fn add_damaged(&self, block: BlockId) -> bool {
        let is_new = self.damaged.lock().insert(block);
        self.damage_added.notify_one();
        is_new
    }

    /// Waits for damaged blocks, and takes them.
    pub(crate) async fn next_damaged(&self) -> BTreeSet<BlockId> {
        loop {
            let damaged = std::mem::take(&mut *self.damaged.lock());
            if !damaged.is_empty() {
                return damaged;
            }
            self.damage_added.notified().await;
        }
    }
}
