//! A disk of this process.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lightningstor_extents::{BlockId, DataId, Disk, DiskId};
use lightningstor_proto::v1::DiskUsage;
use tokio::sync::Notify;

use super::{DiskError, Listed, readers::Readers};
use crate::{metrics::DiskCounts, shards::group};

/// Longest time that moving a block takes.
const REMEMBERED: Duration = Duration::from_secs(600);
/// Damaged files that are named.
const DAMAGED_FILES_MAX: usize = 5;
/// Blocks of one answer.
const LISTED_MAX: usize = 10_000;
/// Blocks that are looked at for one answer.
const LOOKED_AT_MAX: usize = 200_000;

/// A disk of this process. Clones are of the same one.
#[derive(Debug, Clone)]
pub(crate) struct LocalDisk {
    disk: Disk,
    readers: Readers,
    deleted: Arc<Mutex<HashMap<DataId, Instant>>>,
    checks: Arc<Checks>,
    counts: DiskCounts,
}

/// What the disk has to check, because it may lack something.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    due: Mutex<Due>,
    added: Notify,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) groups: BTreeSet<usize>,
    /// Blocks that are damaged. They stay until there are better ones: most of each can still be read.
    pub(crate) damaged: BTreeSet<BlockId>,
}

impl LocalDisk {
    pub(crate) fn new(disk: Disk) -> Self {
        let readers = Readers::default();
        Self { disk, readers, deleted: Arc::default(), checks: Arc::default(), counts: DiskCounts::default() }
    }

    pub(crate) fn id(&self) -> DiskId {
        self.disk.id()
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Why nothing can be written to the disk any more; `None`: all is well.
    pub(crate) fn failure(&self) -> Option<String> {
        self.disk.failure().map(|error| error.to_string())
    }

    /// How full it is. What the file system does not say counts as zero.
    pub(crate) fn usage(&self) -> DiskUsage {
        let (usage, by_code) = (self.disk.usage().ok(), self.disk.class_bytes());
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
        }
    }

    pub(crate) fn checks(&self) -> &Checks {
        &self.checks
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
        self.disk.write(block, data).await.map_err(|error| self.noted(error.into()))?;
        // It may have been deleted while it was being written.
        if is_moved && self.was_deleted(block.data) {
            self.disk.delete(vec![block]).await?;
            return Err(DiskError::Deleted);
        }
        Ok(())
    }

    /// Reads a part of a block. One that is damaged will be made anew.
    pub(crate) async fn read(&self, block: BlockId, range: Range<usize>) -> Result<Bytes, DiskError> {
        // Another thread is only needed where somebody has to wait for the disk.
        if let Some(data) = self.disk.read_cached(block, range.clone()) {
            return Ok(data);
        }
        self.wait_for(block, range).await
    }

    /// The same for who has other ways to the data: it does not wait for a disk that hangs.
    pub(super) async fn read_hurried(&self, block: BlockId, range: Range<usize>) -> Result<Bytes, DiskError> {
        if let Some(data) = self.disk.read_cached(block, range.clone()) {
            return Ok(data);
        }
        if self.readers.are_stuck() {
            return Err(DiskError::Failed("it hangs".to_owned()));
        }
        self.wait_for(block, range).await
    }

    async fn wait_for(&self, block: BlockId, range: Range<usize>) -> Result<Bytes, DiskError> {
        let disk = self.disk.clone();
        let read = self.readers.read(move || disk.read(block, range)).await?;
        let read = read.map_err(|error| self.noted(error.into()));
        if read == Err(DiskError::Damaged) {
            tracing::error!(%block, disk = %self.id(), "a block is damaged");
            if self.checks.add_damaged(block) {
                self.counts.damaged.inc();
            }
        }
        read
    }

    /// Has reads of the disk hang until what is returned is dropped.
    #[cfg(test)]
    pub(crate) async fn hang(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.readers.stop().await
    }

    /// Counts a failure, if it is the disk's own.
    fn noted(&self, error: DiskError) -> DiskError {
        if matches!(error, DiskError::Failed(_)) {
            self.counts.errors.inc();
        }
        error
    }

    pub(super) fn list(&self, behind: Option<BlockId>, groups: &[usize]) -> Listed {
        let groups: BTreeSet<_> = groups.iter().copied().collect();
        let looked_at = self.disk.blocks(behind, LOOKED_AT_MAX);
        let is_wanted = |block: &BlockId| groups.is_empty() || groups.contains(&group(*block));
        let blocks: Vec<_> = looked_at.iter().copied().filter(is_wanted).take(LISTED_MAX).collect();
        let next_behind = match blocks.len() {
            LISTED_MAX => blocks.last().copied(),
            _ => looked_at.last().copied().filter(|_| looked_at.len() == LOOKED_AT_MAX),
        };
        Listed { blocks, next_behind }
    }

    pub(super) async fn delete(&self, data: &[DataId]) -> Result<u64, DiskError> {
        {
            let (mut deleted, now) = (self.deleted(), Instant::now());
            deleted.retain(|_, since| now.duration_since(*since) < REMEMBERED);
            deleted.extend(data.iter().map(|data| (*data, now)));
        }
        let blocks: Vec<_> = data.iter().flat_map(|data| self.disk.blocks_of(*data)).collect();
        let count = blocks.len() as u64;
        self.remove(blocks).await?;
        Ok(count)
    }

    /// Deletes blocks. A disk that has failed forgets them instead, so that nobody has to wait for it; once it is back, the sweeper
    /// deletes them again.
    pub(crate) async fn remove(&self, blocks: Vec<BlockId>) -> Result<(), DiskError> {
        if self.disk.failure().is_some() {
            self.disk.forget(&blocks);
            return Ok(());
        }
        Ok(self.disk.delete(blocks).await?)
    }

    pub(crate) fn was_deleted(&self, data: DataId) -> bool {
        self.deleted().contains_key(&data)
    }

    fn deleted(&self) -> MutexGuard<'_, HashMap<DataId, Instant>> {
        self.deleted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Due {
    pub(crate) fn add(&mut self, more: Self) {
        self.groups.extend(more.groups);
        self.damaged.extend(more.damaged);
    }
}

impl Checks {
    pub(crate) fn add(&self, groups: &[usize]) {
        self.due().groups.extend(groups);
        self.added.notify_one();
    }

    /// Whether that was not known yet.
    fn add_damaged(&self, block: BlockId) -> bool {
        let is_news = self.due().damaged.insert(block);
        self.added.notify_one();
        is_news
    }

    /// Takes what has to be checked now.
    pub(crate) fn take(&self) -> Due {
        std::mem::take(&mut *self.due())
    }

    /// Waits until something has to be checked, and takes it.
    pub(crate) async fn next(&self) -> Due {
        loop {
            let due = self.take();
            if due != Due::default() {
                return due;
            }
            self.added.notified().await;
        }
    }

    fn due(&self) -> MutexGuard<'_, Due> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
