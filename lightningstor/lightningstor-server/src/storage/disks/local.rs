//! A disk of this process.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lightningstor_extents::{BlockId, DataId, Disk, DiskId};
use lightningstor_proto::v1::DiskUsage;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{BlockPage, DiskError, readers::Readers};
use crate::{metrics::DiskCounts, storage::shards::group};

/// How long deletions are remembered: the longest that moving a block can take.
const DELETION_TTL: Duration = Duration::from_secs(600);
/// The maximum number of damaged files reported.
const DAMAGED_FILES_MAX: usize = 5;
/// The maximum number of blocks returned per page.
const PAGE_BLOCKS_MAX: usize = 10_000;
/// The maximum number of blocks scanned per page.
const SCANNED_BLOCKS_MAX: usize = 200_000;

/// A cloneable handle to a disk of this process.
#[derive(Debug, Clone)]
pub(crate) struct LocalDisk {
    disk: Disk,
    readers: Readers,
    recent_deletions: Arc<Mutex<HashMap<DataId, Instant>>>,
    repair_queue: Arc<RepairQueue>,
    counts: DiskCounts,
}

/// A disk's pending repair work.
#[derive(Debug, Default)]
pub(crate) struct RepairQueue {
    pending: Mutex<RepairWork>,
    added: Notify,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct RepairWork {
    pub(crate) groups: BTreeSet<usize>,
    /// Damaged blocks. They are kept until they are replaced, because most of each is still readable.
    pub(crate) damaged: BTreeSet<BlockId>,
}

impl LocalDisk {
    pub(crate) fn new(disk: Disk) -> Self {
        let readers = Readers::default();
        Self {
            disk,
            readers,
            recent_deletions: Arc::default(),
            repair_queue: Arc::default(),
            counts: DiskCounts::default(),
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
        DiskUsage {
            disk_id: super::id_bytes(self.id()),
            used_bytes: by_code.iter().sum(),
            free_bytes: usage.map_or(0, |usage| usage.free_bytes),
            is_full: usage.is_some_and(|usage| usage.is_full),
            is_short: usage.is_some_and(|usage| usage.is_short),
            two_and_one_bytes: by_code[1],
            four_and_two_bytes: by_code[2],
            damaged_files: damaged.map(|file| file.display().to_string()).collect(),
            available_bytes: None,
            inventory_version: 0,
        }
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
        if !is_moved {
            // A restore can bring deleted data back.
            self.recent_deletions.lock().remove(&block.data);
        }
        self.disk.write(block, data).await.map_err(|error| self.count_error(error.into()))?;
        // The data may have been deleted during the write.
        if is_moved && self.was_deleted(block.data) {
            self.disk.delete(vec![block]).await?;
            return Err(DiskError::Deleted);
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

impl RepairWork {
    pub(crate) fn add(&mut self, other: Self) {
        self.groups.extend(other.groups);
        self.damaged.extend(other.damaged);
    }
}

impl RepairQueue {
    pub(crate) fn add(&self, groups: &[usize]) {
        self.pending.lock().groups.extend(groups);
        self.added.notify_one();
    }

    /// Returns true if the block was not already queued.
    fn add_damaged(&self, block: BlockId) -> bool {
        let is_new = self.pending.lock().damaged.insert(block);
        self.added.notify_one();
        is_new
    }

    /// Takes all pending work.
    pub(crate) fn take(&self) -> RepairWork {
        std::mem::take(&mut *self.pending.lock())
    }

    /// Waits for pending work, and takes it.
    pub(crate) async fn next(&self) -> RepairWork {
        loop {
            let work = self.take();
            if work != RepairWork::default() {
                return work;
            }
            self.added.notified().await;
        }
    }
}
