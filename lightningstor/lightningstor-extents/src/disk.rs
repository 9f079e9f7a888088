//! The public API of a disk, which is a directory of extents.

mod compaction;
mod opening;
mod reading;
mod space;

use std::{
    collections::{HashMap, HashSet},
    fs::{self, File, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicU32},
    thread::{self, JoinHandle},
    time::Instant,
};

use bytes::Bytes;
use nix::fcntl::Flock;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::{Semaphore, mpsc, oneshot};

pub use self::space::{Space, Usage};
use crate::{
    BLOCK_BYTES_MAX, BlockId, BlockObserver, BlockSize, DataId, DiskId, OpenError, WriteError,
    index::Index,
    record::{ALIGN, Header, Kind},
    write_batch::WriteBatch,
    writer::{FileSystem, Job, QueuedJob, Writer},
};

/// The maximum number of queued jobs.
const QUEUE_MAX: usize = 4_096;
/// The maximum size of queued and in-flight blocks.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// A small disk is divided into this many extents, so that rewriting one takes little of its space.
const EXTENTS_MIN: u64 = 32;
/// The size of those extents is at least this.
const SMALL_EXTENT_BYTES_MIN: u64 = 2 << 20;

/// Options for opening a disk.
#[derive(Debug, Clone)]
pub struct Options {
    /// The maximum size of an extent. A small file system gets smaller extents.
    pub extent_bytes: u64,
    /// The space to leave free on the file system.
    pub free_bytes_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { extent_bytes: 1 << 30, free_bytes_min: 1 << 30 }
    }
}

/// A cloneable handle to a disk. Dropping the last handle waits for queued writes.
#[derive(Debug, Clone)]
pub struct Disk(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    id: DiskId,
    index: Arc<RwLock<Index>>,
    /// The preallocated pages of the active extent that hold no record yet.
    unused_pages: Arc<AtomicU32>,
    /// The space to leave free on the file system.
    free_bytes_min: u64,
    /// Extents whose compaction hit a read error, and when.
    failed_compactions: Mutex<HashMap<u32, Instant>>,
    failure: Arc<OnceLock<Arc<io::Error>>>,
    queue_capacity: Arc<Semaphore>,
    queue: Option<mpsc::Sender<QueuedJob>>,
    thread: Option<JoinHandle<()>>,
    /// Keeps other processes from opening the disk.
    _lock: Flock<File>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        drop(self.queue.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the writer thread panicked");
        }
    }
}

impl Disk {
    /// Opens the disk in a directory, creating the directory if necessary.
    ///
    /// # Errors
    /// If another process has the disk open, or it cannot be read.
    pub fn open(dir: &Path, options: &Options) -> Result<Self, OpenError> {
        let io_error = |source| OpenError::Io { path: dir.to_owned(), source };
        fs::create_dir_all(dir).map_err(io_error)?;
        if let Err(error) = fs::set_permissions(dir, Permissions::from_mode(0o700)) {
            tracing::warn!(%error, folder = %dir.display(), "other users of this host may be able to read objects");
        }
        let lock = opening::lock_dir(dir)?;
        let id = opening::load_or_create_id(dir).map_err(io_error)?;
        let size_bytes = FileSystem::query(dir).map_err(io_error)?.size_bytes;
        let extent_pages_max = extent_pages_max(options, size_bytes);
        let mut index = opening::load_index(dir, extent_pages_max)?;
        let torn_blocks = opening::find_torn_blocks(&index).map_err(io_error)?;
        torn_blocks.iter().for_each(|id| index.delete(*id));
        let index = Arc::new(RwLock::new(index));
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let failure = Arc::default();
        let unused_pages = Arc::default();
        let writer = Writer {
            dir: dir.to_owned(),
            index: Arc::clone(&index),
            extent_pages_max,
            free_bytes_min: options.free_bytes_min,
            active: None,
            dir_file: File::open(dir).map_err(io_error)?,
            unused_pages: Arc::clone(&unused_pages),
            batch: WriteBatch::new(),
            deleted: HashSet::new(),
            written: HashSet::new(),
            torn_blocks,
            failure: Arc::clone(&failure),
        };
        let thread = thread::Builder::new().name("extents".to_owned()).spawn(|| writer.run(receiver));
        Ok(Self(Arc::new(Inner {
            dir: dir.to_owned(),
            id,
            index,
            unused_pages,
            free_bytes_min: options.free_bytes_min,
            failed_compactions: Mutex::default(),
            failure,
            queue_capacity: Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize)),
            queue: Some(queue),
            thread: Some(thread.map_err(io_error)?),
            _lock: lock,
        })))
    }

    /// The disk's ID, which is stable for the lifetime of its directory.
    pub fn id(&self) -> DiskId {
        self.0.id
    }

    /// Writes a new block durably.
    ///
    /// # Errors
    /// If the disk is full or has failed, or the block is empty or too large. Only after
    /// [`WriteError::Failed`] may the block have been written.
    pub async fn write(&self, id: BlockId, data: Bytes) -> Result<(), WriteError> {
        if data.is_empty() || data.len() > BLOCK_BYTES_MAX {
            return Err(WriteError::Size { bytes: data.len() });
        }
        let header = Header::new(Kind::Block, id, &data);
        self.submit(Job::Write { header, data }).await
    }

    /// Deletes blocks durably. Missing blocks are ignored.
    ///
    /// # Errors
    /// If the disk is full or has failed.
    pub async fn delete(&self, ids: Vec<BlockId>) -> Result<(), WriteError> {
        let ids: Vec<_> = {
            let index = self.index();
            ids.into_iter().filter(|id| index.location(*id).is_some()).collect()
        };
        if ids.is_empty() { Ok(()) } else { self.submit(Job::Delete { ids }).await }
    }

    /// The error that made the disk read-only, if any. It persists until the disk is reopened.
    pub fn failure(&self) -> Option<Arc<io::Error>> {
        self.0.failure.get().cloned()
    }

    /// Removes blocks from the in-memory index only, for a failed disk that cannot record deletions. They
    /// reappear when the disk is reopened.
    pub fn forget(&self, ids: &[BlockId]) {
        let mut index = self.0.index.write();
        ids.iter().for_each(|id| index.delete(*id));
    }

    async fn submit(&self, job: Job) -> Result<(), WriteError> {
        self.enqueue(job).await?.await
    }

    /// Queues a job, and returns a future of its outcome.
    async fn enqueue(
        &self,
        job: Job,
    ) -> Result<impl Future<Output = Result<(), WriteError>> + use<>, WriteError> {
        let bytes = match &job {
            Job::Write { data, .. } | Job::Move { data, .. } => data.len(),
            _ => 0,
        };
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(QUEUE_KIB_MAX).min(QUEUE_KIB_MAX);
        let permit = Arc::clone(&self.0.queue_capacity).acquire_many_owned(kib).await;
        let permit = permit.map_err(|_closed| WriteError::Closed)?;
        let (reply, outcome) = oneshot::channel();
        let queue = self.0.queue.as_ref().ok_or(WriteError::Closed)?;
        let send_result = queue.send(QueuedJob { job, reply, _permit: permit }).await;
        send_result.map_err(|_unsent| WriteError::Closed)?;
        Ok(async { outcome.await.unwrap_or(Err(WriteError::Closed)) })
    }

    /// Whether the disk stores a block.
    pub fn has(&self, id: BlockId) -> bool {
        self.index().location(id).is_some()
    }

    /// Lists up to `limit` blocks after `after`, in ID order. An empty result marks the end.
    pub fn blocks(&self, after: Option<BlockId>, limit: usize) -> Vec<BlockId> {
        self.index().blocks_after(after).take(limit).collect()
    }

    /// Lists this disk's blocks of `data`.
    pub fn blocks_of(&self, data: DataId) -> Vec<BlockId> {
        self.index().blocks_of(data).collect()
    }

    /// The size of a block, if the disk stores it.
    pub fn block_size(&self, id: BlockId) -> Option<BlockSize> {
        self.index().location(id).map(|location| location.size())
    }

    /// Reports every live block to `observer`, and then every change of the live set until the disk is closed.
    /// Reads and writes wait until this returns.
    ///
    /// A block that compaction moves, or that is written again with the same size, is not reported.
    pub fn observe(&self, observer: Arc<dyn BlockObserver>) {
        self.0.index.write().observe(observer);
    }

    /// A number that grows whenever a block is written, even if its writer has cancelled.
    pub fn write_count(&self) -> u64 {
        self.index().put_count
    }

    /// Live bytes per block class, which is the top four bits of the block index.
    pub fn class_bytes(&self) -> [u64; 16] {
        self.index().class_bytes
    }

    /// Files with unrecognized content. Their intact blocks are still served, and only an operator removes
    /// them.
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        let mut files = self.index().damaged_files.clone();
        files.retain(|file| file.exists());
        files
    }

    /// Whether the directory was emptied or unmounted since the disk was opened. Open files still serve their
    /// blocks, but a restart would not find them.
    pub fn has_vanished(&self) -> bool {
        matches!(self.0.dir.join(opening::ID_FILE).try_exists(), Ok(false))
    }

    /// The disk's directory.
    pub fn folder(&self) -> &Path {
        &self.0.dir
    }

    fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.0.index.read()
    }
}

fn extent_pages_max(options: &Options, size_bytes: u64) -> u32 {
    let share = size_bytes.saturating_sub(options.free_bytes_min) / EXTENTS_MIN;
    let extent_bytes = options.extent_bytes.min(share.max(SMALL_EXTENT_BYTES_MIN));
    u32::try_from(extent_bytes / ALIGN).unwrap_or(u32::MAX)
}

fn body_bytes(header: &Header) -> u32 {
    u32::try_from(header.bytes).unwrap_or(u32::MAX)
}
