//! The single writer thread. It uses group commit: drain the queue, append, sync once, then reply.

use std::{
    collections::HashSet,
    fs::File,
    io,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::{
    BlockId, DataId, WriteError,
    error::is_out_of_descriptors,
    extent::{self, Extent},
    index::{BlockLocation, Index},
    output::Output,
    record::{ALIGN, Header, Kind, record_pages},
    summary,
    write_batch::WriteBatch,
};

/// A commit group is closed once it reaches this size.
const GROUP_BYTES_MAX: usize = 16 << 20;
/// The maximum number of 4 KiB pages preallocated at a time.
pub(crate) const PREALLOCATE_PAGES: u32 = 32 << 8;
/// A preallocation takes at most the space left divided by this, because other disks may share the file system.
const PREALLOCATE_DIVISOR: u32 = 16;
/// Unsynced data is always within this many 4 KiB pages of the end.
pub(crate) const UNSYNCED_PAGES_MAX: u32 = 64 << 8;
const TOMBSTONES_PER_RECORD_MAX: usize = 10_000;
/// While an extent is removed from the index, reads wait for at most this many of its records.
const REMOVALS_PER_LOCK_MAX: usize = 1_024;

/// A request to the writer thread.
#[derive(Debug)]
pub(crate) enum Job {
    /// Append a new block.
    Write { header: Header, data: Bytes },
    /// Rewrite a block for compaction, if it is still at `from`.
    Move { header: Header, data: Bytes, from: BlockLocation },
    /// Write tombstones.
    Delete { ids: Vec<BlockId> },
    /// Copy tombstones out of an extent that is being compacted.
    MoveTombstones { ids: Vec<BlockId> },
    /// Write nothing more to this extent.
    Seal { extent: u32 },
    /// Remove an extent without live blocks. `dead` lists its block records. A damaged extent is renamed
    /// instead.
    Remove { extent: u32, dead: Vec<BlockId>, is_damaged: bool },
}

#[derive(Debug)]
pub(crate) struct QueuedJob {
    pub(crate) job: Job,
    pub(crate) reply: oneshot::Sender<Result<(), WriteError>>,
    pub(crate) _permit: OwnedSemaphorePermit,
}

pub(crate) struct Writer {
    pub(crate) dir: PathBuf,
    /// Stays open, so that syncing the directory cannot fail for lack of a descriptor.
    pub(crate) dir_file: File,
    pub(crate) index: Arc<RwLock<Index>>,
    pub(crate) extent_pages_max: u32,
    /// The space to leave free on the file system.
    pub(crate) free_bytes_min: u64,
    /// The extent being appended to.
    pub(crate) active: Option<ActiveExtent>,
    /// The preallocated pages of the active extent that hold no record yet.
    pub(crate) unused_pages: Arc<AtomicU32>,
    /// Records appended to the active extent but not yet written.
    pub(crate) batch: WriteBatch,
    /// Blocks deleted by the current group.
    pub(crate) deleted: HashSet<BlockId>,
    /// Blocks written by the current group, excluding moves.
    pub(crate) written: HashSet<BlockId>,
    /// Blocks that the previous process left partly written.
    pub(crate) torn_blocks: Vec<BlockId>,
    /// The error that disabled writes.
    pub(crate) failure: Arc<OnceLock<Arc<io::Error>>>,
}

#[derive(Debug)]
pub(crate) struct ActiveExtent {
    extent: Extent,
    output: Output,
    /// The page of the next record.
    end: u32,
    /// The end of the preallocated space, in pages.
    reserved: u32,
    /// False if the file system does not support preallocation.
    is_reserved: bool,
}

/// An index update to apply once the group is synced.
enum Change {
    Put(BlockId, BlockLocation),
    Delete { ids: Vec<BlockId>, tombstone_extent: u32 },
    MoveTombstones { count: usize, tombstone_extent: u32 },
}

impl Job {
    fn bytes(&self) -> usize {
        match self {
            Self::Write { data, .. } | Self::Move { data, .. } => data.len(),
            _ => 0,
        }
    }
}

impl Writer {
    pub(crate) fn run(mut self, mut queue: mpsc::Receiver<QueuedJob>) {
        self.delete_torn_blocks();
        while let Some(first) = queue.blocking_recv() {
            let mut bytes = first.job.bytes();
            let mut group = vec![first];
            while bytes < GROUP_BYTES_MAX
                && let Ok(next) = queue.try_recv()
            {
                bytes += next.job.bytes();
                group.push(next);
            }
            self.commit_group(group);
        }
        if let Some(ActiveExtent { extent, end, .. }) = self.active
            && let Err(error) = extent.truncate(end)
        {
            tracing::debug!(%error, "could not release the preallocated space of the last extent");
        }
    }

    /// Writes tombstones for torn blocks, because later starts check only the newest extent for torn writes.
    fn delete_torn_blocks(&mut self) {
        let ids = std::mem::take(&mut self.torn_blocks);
        if ids.is_empty() {
            return;
        }
        let result =
            self.append_tombstones(&ids).and_then(|tombstone_extent| self.sync().map(|()| tombstone_extent));
        match result {
            Ok(tombstone_extent) => {
                self.index.write().add_tombstones(tombstone_extent, ids.len());
            }
            Err(error) => tracing::warn!(%error, "could not record incomplete blocks"),
        }
    }

    fn commit_group(&mut self, group: Vec<QueuedJob>) {
        self.deleted.clear();
        self.written.clear();
        let mut changes = Vec::with_capacity(group.len());
        let mut replies = Vec::with_capacity(group.len());
        for QueuedJob { job, reply, _permit } in group {
            let outcome = match self.failure.get() {
                Some(error) => Err(WriteError::Failed(Arc::clone(error))),
                None => self.execute(job),
            };
            match outcome {
                Ok(change) => {
                    changes.extend(change);
                    replies.push((reply, _permit));
                }
                Err(error) => drop(reply.send(Err(error))),
            }
        }
        let sync_result = self.sync();
        if sync_result.is_ok() {
            self.apply(changes);
        }
        // Reply only after releasing the index lock, because non-blocking reads fail while it is held.
        for (reply, _permit) in replies {
            // A caller that has cancelled does not learn the outcome.
            drop(reply.send(sync_result.clone()));
        }
    }

    /// Applies synced changes to the index.
    fn apply(&self, changes: Vec<Change>) {
        let mut index = self.index.write();
        for change in changes {
            match change {
                Change::Put(id, location) => index.put(id, location),
                Change::Delete { ids, tombstone_extent } => {
                    index.add_tombstones(tombstone_extent, ids.len());
                    ids.into_iter().for_each(|id| index.delete(id));
                }
                Change::MoveTombstones { count, tombstone_extent } => {
                    index.add_tombstones(tombstone_extent, count)
                }
            }
        }
    }

    fn execute(&mut self, job: Job) -> Result<Option<Change>, WriteError> {
        match job {
            Job::Write { header, data } => {
                let location = self.append(&header, &data, false)?;
                self.written.insert(header.id);
                Ok(Some(Change::Put(header.id, location)))
            }
            Job::Move { header, data, from } => {
                // Rewriting a block after its tombstone would resurrect it.
                let is_current = self.read_index(|index| index.location(header.id)) == Some(from);
                if !is_current || self.deleted.contains(&header.id) {
                    return Ok(None);
                }
                let location = self.append(&header, &data, true)?;
                Ok(Some(Change::Put(header.id, location)))
            }
            Job::Delete { ids } => {
                let tombstone_extent = self.append_tombstones(&ids)?;
                self.deleted.extend(&ids);
                Ok(Some(Change::Delete { ids, tombstone_extent }))
            }
            Job::MoveTombstones { mut ids } => {
                // Skip blocks that were written again: a later tombstone would delete them at the next start.
                let written = &self.written;
                self.read_index(|index| {
                    ids.retain(|id| index.location(*id).is_none() && !written.contains(id));
                });
                let tombstone_extent = self.append_tombstones(&ids)?;
                Ok(Some(Change::MoveTombstones { count: ids.len(), tombstone_extent }))
            }
            Job::Seal { extent } => {
                if self.active.as_ref().is_some_and(|active| active.extent.number == extent) {
                    self.seal().map_err(|error| self.handle_io_error(error))?;
                }
                Ok(None)
            }
            Job::Remove { extent, dead, is_damaged } => self.remove(extent, &dead, is_damaged).map(|()| None),
        }
    }

    /// Appends tombstones, and returns the extent that holds the last of them.
    fn append_tombstones(&mut self, ids: &[BlockId]) -> Result<u32, WriteError> {
        let mut tombstone_extent = 0;
        for chunk in ids.chunks(TOMBSTONES_PER_RECORD_MAX) {
            let body: Bytes = chunk.iter().flat_map(|id| id.encode()).collect();
            let placeholder_id = BlockId { data: DataId([0; 16]), index: 0 };
            let header = Header::new(Kind::Deletion, placeholder_id, &body);
            tombstone_extent = self.append(&header, &body, true)?.extent;
        }
        Ok(tombstone_extent)
    }

    fn read_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.index.read())
    }

    /// Appends a record, which is durable after the next sync. A record that eventually `frees_space` may use
    /// the free-space reserve; otherwise a full disk would stay full.
    fn append(
        &mut self,
        header: &Header,
        body: &Bytes,
        frees_space: bool,
    ) -> Result<BlockLocation, WriteError> {
        let pages = record_pages(header.bytes);
        let (extent, page) =
            self.allocate(pages, frees_space).map_err(|error| self.handle_io_error(error))?;
        let head = extent.encode(page, header);
        if !self.batch.fits(head.len() + body.len()) {
            self.flush_batch().map_err(|error| self.fail(error))?;
        }
        self.batch.add(page, &head, body);
        // Without preallocation, any write may find the disk full. Flush each record alone, so that such a
        // failure affects only its own job.
        if self.active.as_ref().is_some_and(|active| !active.is_reserved) {
            self.flush_batch().map_err(|error| self.handle_io_error(error))?;
        }
        if let Some(active) = &mut self.active {
            active.end = page + pages;
            let unused_pages = if active.is_reserved { active.reserved - active.end } else { 0 };
            self.unused_pages.store(unused_pages, Ordering::Relaxed);
        }
        let bytes = u32::try_from(header.bytes).unwrap_or(u32::MAX);
        Ok(BlockLocation { extent: extent.number, page, bytes })
    }

    /// Writes the pending records. On failure, any of them may be lost.
    fn flush_batch(&mut self) -> io::Result<()> {
        match &mut self.active {
            Some(active) => self.batch.write(&mut active.output),
            None => Ok(()),
        }
    }

    /// Allocates space for a record, and returns its extent and first page.
    fn allocate(&mut self, pages: u32, frees_space: bool) -> io::Result<(Extent, u32)> {
        let is_full = |active: &ActiveExtent| {
            active.end > 1 && active.end.saturating_add(pages) > self.extent_pages_max
        };
        if self.active.as_ref().is_some_and(is_full) {
            self.seal()?;
        }
        if self.active.is_none() {
            self.active = Some(self.create_extent()?);
        }
        let Some(active) = &mut self.active else { return Err(io::ErrorKind::NotFound.into()) };
        if active.end + pages > active.reserved {
            let missing_pages = active.end + pages - active.reserved;
            let file_system = FileSystem::query(&self.dir)?;
            let available_pages = file_system.free_pages_above(self.free_bytes_min);
            let allowed_pages = if frees_space { file_system.free_pages_above(0) } else { available_pages };
            if missing_pages > allowed_pages {
                return Err(io::ErrorKind::StorageFull.into());
            }
            // Never preallocate from the reserve, or ordinary writes would use it up.
            let desired_pages = PREALLOCATE_PAGES.min(available_pages / PREALLOCATE_DIVISOR);
            let remaining_pages = self.extent_pages_max.saturating_sub(active.reserved);
            let extra_pages = desired_pages.min(remaining_pages).max(missing_pages);
            active.is_reserved = active.extent.reserve(active.reserved, active.reserved + extra_pages)?;
            active.reserved += extra_pages;
        }
        Ok((active.extent.clone(), active.end))
    }

    fn create_extent(&self) -> io::Result<ActiveExtent> {
        let last = self.read_index(|index| index.extents.last_number());
        let mut number = last.map_or(1, |last| last + 1);
        // A partly created extent is not in the index, but still uses its number.
        while extent::path(&self.dir, number).exists() {
            number += 1;
        }
        let extent = Extent::create(&self.dir, number)?;
        self.dir_file.sync_all()?;
        self.index.write().extents.insert(extent.handle(), 1, true);
        let output = extent.output(&self.dir);
        Ok(ActiveExtent { extent, output, end: 1, reserved: 1, is_reserved: false })
    }

    /// Closes the active extent. Errors are never reported as a full disk, because earlier records of the
    /// group may be lost.
    fn seal(&mut self) -> io::Result<()> {
        let flush_result = self.flush_batch();
        if let Some(ActiveExtent { extent, end, .. }) = self.active.take() {
            self.unused_pages.store(0, Ordering::Relaxed);
            flush_result
                .and_then(|()| extent.truncate(end))
                .and_then(|()| extent.sync())
                .map_err(io::Error::other)?;
            self.set_extent_end(extent.number, end);
        }
        Ok(())
    }

    fn set_extent_end(&self, extent: u32, end: u32) {
        self.index.write().extents.update(extent, |state| state.end = end);
    }

    fn sync(&mut self) -> Result<(), WriteError> {
        if let Some(error) = self.failure.get() {
            return Err(WriteError::Failed(Arc::clone(error)));
        }
        let Some((extent, end)) = self.active.as_ref().map(|active| (active.extent.clone(), active.end))
        else {
            return Ok(());
        };
        let flush_result = self.flush_batch();
        flush_result.and_then(|()| extent.sync()).map_err(|error| self.fail(error))?;
        self.set_extent_end(extent.number, end);
        Ok(())
    }

    fn remove(&mut self, extent: u32, dead: &[BlockId], is_damaged: bool) -> Result<(), WriteError> {
        // Blocks moved out of the extent must be durable first.
        self.sync()?;
        // The summary may not exist, and a stale one is never used.
        drop(std::fs::remove_file(summary::path(&self.dir, extent)));
        let file = extent::path(&self.dir, extent);
        let damaged_path =
            is_damaged.then(|| file.with_extension(format!("{:08x}.damaged", rand::random::<u32>())));
        let result = match &damaged_path {
            Some(damaged_path) => std::fs::rename(file, damaged_path),
            None => std::fs::remove_file(file),
        };
        result.and_then(|()| self.dir_file.sync_all()).map_err(|error| self.fail(error))?;
        let mut index = self.index.write();
        index.remove(extent);
        index.damaged_files.extend(damaged_path);
        for ids in dead.chunks(REMOVALS_PER_LOCK_MAX) {
            index.remove_dead_records(ids);
            RwLockWriteGuard::bump(&mut index);
        }
        Ok(())
    }

    /// A lack of space or descriptors is temporary. Any other error leaves the on-disk state unknown, and
    /// disables writes.
    fn handle_io_error(&mut self, error: io::Error) -> WriteError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => WriteError::NoSpace,
            _ if is_out_of_descriptors(&error) => WriteError::Failed(Arc::new(error)),
            _ => self.fail(error),
        }
    }

    fn fail(&mut self, error: io::Error) -> WriteError {
        tracing::error!(%error, folder = %self.dir.display(), "writes to the disk are disabled until a restart");
        WriteError::Failed(Arc::clone(self.failure.get_or_init(|| Arc::new(error))))
    }
}

/// The space of a file system.
pub(crate) struct FileSystem {
    pub(crate) free_bytes: u64,
    pub(crate) size_bytes: u64,
}

impl FileSystem {
    pub(crate) fn query(dir: &std::path::Path) -> io::Result<Self> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        Ok(Self {
            free_bytes: stat.blocks_available() * stat.fragment_size(),
            size_bytes: stat.blocks() * stat.fragment_size(),
        })
    }

    fn free_pages_above(&self, reserve_bytes: u64) -> u32 {
        u32::try_from(self.free_bytes.saturating_sub(reserve_bytes) / ALIGN).unwrap_or(u32::MAX)
    }
}
