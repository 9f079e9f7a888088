//! A disk: a folder of extents, and the ways to use it.

mod compaction;
mod opening;
mod reading;

use std::{
    collections::{HashMap, HashSet},
    fs::{self, File, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard},
    thread::{self, JoinHandle},
    time::Instant,
};

use bytes::Bytes;
use nix::fcntl::Flock;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::{
    BLOCK_BYTES_MAX, BlockId, DataId, DiskId, OpenError, WriteError,
    index::Index,
    record::{ALIGN, Header, Kind},
    write_batch::WriteBatch,
    writer::{Job, Pending, RESERVE, Writer, free_bytes, has_room, size_bytes},
};

/// Jobs that wait for the disk.
const QUEUE_MAX: usize = 4_096;
/// KiB of blocks that wait or are being written.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// A disk is short of space when it can take less than this part of its size...
const SHORT_SHARE: u64 = 20;
/// ...and less than this.
const SHORT_BYTES_MAX: u64 = 4 << 30;

/// How a disk is used.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of an extent.
    pub extent_bytes: u64,
    /// So much stays free on the file system.
    pub free_bytes_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { extent_bytes: 1 << 30, free_bytes_min: 1 << 30 }
    }
}

/// What a disk holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Blocks.
    pub blocks: usize,
    /// Bytes of the extents.
    pub bytes: u64,
    /// Bytes of the blocks in them.
    pub live_bytes: u64,
    /// Bytes that the file system has left.
    pub free_bytes: u64,
    /// Bytes of the file system.
    pub size_bytes: u64,
    /// Whether it takes no more blocks until there is room again.
    pub is_full: bool,
    /// Whether it is full, or nearly so.
    pub is_short: bool,
}

/// A disk. Clones are of the same one. Dropped for the last time, it writes what it has taken.
#[derive(Debug, Clone)]
pub struct Disk(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    folder: PathBuf,
    id: DiskId,
    index: Arc<RwLock<Index>>,
    /// Size at which an extent is full, in units of 4 KiB.
    extent_room: u32,
    /// So much stays free on the file system.
    free_bytes_min: u64,
    /// Extents of which something could not be read, and when that was.
    stuck: Mutex<HashMap<u32, Instant>>,
    failed: Arc<OnceLock<Arc<io::Error>>>,
    room: Arc<Semaphore>,
    queue: Option<mpsc::Sender<Pending>>,
    thread: Option<JoinHandle<()>>,
    /// Held against other processes.
    _claim: Flock<File>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        drop(self.queue.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that writes blocks had panicked");
        }
    }
}

impl Disk {
    /// Opens the disk in a folder, which is made if it is not there.
    ///
    /// # Errors
    /// When another process has it open, or it cannot be read.
    pub fn open(folder: &Path, options: &Options) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Io { path: folder.to_owned(), source };
        fs::create_dir_all(folder).map_err(failed)?;
        if let Err(error) = fs::set_permissions(folder, Permissions::from_mode(0o700)) {
            tracing::warn!(%error, folder = %folder.display(), "other users of this host may be able to read objects");
        }
        let claim = opening::claim(folder)?;
        let id = opening::own_id(folder).map_err(failed)?;
        let mut index = opening::read(folder)?;
        let unfinished = opening::unfinished(&index).map_err(failed)?;
        unfinished.iter().for_each(|id| index.delete(*id));
        let index = Arc::new(RwLock::new(index));
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        let failure = Arc::default();
        let extent_room = u32::try_from(options.extent_bytes / ALIGN).unwrap_or(u32::MAX);
        let writer = Writer {
            folder: folder.to_owned(),
            index: Arc::clone(&index),
            extent_room,
            free_bytes_min: options.free_bytes_min,
            open: None,
            gathered: WriteBatch::new(),
            deleted: HashSet::new(),
            written: HashSet::new(),
            unfinished,
            failed: Arc::clone(&failure),
        };
        let thread = thread::Builder::new().name("extents".to_owned()).spawn(|| writer.run(waiting));
        Ok(Self(Arc::new(Inner {
            folder: folder.to_owned(),
            id,
            index,
            extent_room,
            free_bytes_min: options.free_bytes_min,
            stuck: Mutex::default(),
            failed: failure,
            room: Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize)),
            queue: Some(queue),
            thread: Some(thread.map_err(failed)?),
            _claim: claim,
        })))
    }

    /// Which disk this is: it keeps its id for as long as its folder is there.
    pub fn id(&self) -> DiskId {
        self.0.id
    }

    /// Writes a block, which is new. On return it is on the disk.
    ///
    /// # Errors
    /// When the disk is full or broken, or the block too large. The block is there only after [`WriteError::Failed`], and
    /// perhaps.
    pub async fn write(&self, id: BlockId, data: Bytes) -> Result<(), WriteError> {
        if data.is_empty() || data.len() > BLOCK_BYTES_MAX {
            return Err(WriteError::Size { bytes: data.len() });
        }
        let header = Header::new(Kind::Block, id, &data);
        self.ask(Job::Write { header, data }).await
    }

    /// Deletes blocks. On return that is on the disk. What is not there is no error.
    ///
    /// # Errors
    /// When the disk is full or broken.
    pub async fn delete(&self, ids: Vec<BlockId>) -> Result<(), WriteError> {
        let ids: Vec<_> = {
            let index = self.index();
            ids.into_iter().filter(|id| index.place(*id).is_some()).collect()
        };
        if ids.is_empty() { Ok(()) } else { self.ask(Job::Delete { ids }).await }
    }

    /// Why nothing is written to the disk any more; `None`: all is well. That stays so until it is opened again.
    pub fn failure(&self) -> Option<Arc<io::Error>> {
        self.0.failed.get().cloned()
    }

    /// Forgets blocks until the disk is opened again. For one that has failed, and cannot note that they are deleted.
    pub fn forget(&self, ids: &[BlockId]) {
        let mut index = self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        ids.iter().for_each(|id| index.delete(*id));
    }

    async fn ask(&self, job: Job) -> Result<(), WriteError> {
        let bytes = match &job {
            Job::Write { data, .. } | Job::Move { data, .. } => data.len(),
            _ => 0,
        };
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(QUEUE_KIB_MAX).min(QUEUE_KIB_MAX);
        let room = Arc::clone(&self.0.room).acquire_many_owned(kib).await;
        let room = room.map_err(|_closed| WriteError::Closed)?;
        let (answer, outcome) = oneshot::channel();
        let queue = self.0.queue.as_ref().ok_or(WriteError::Closed)?;
        let sent = queue.send(Pending { job, answer, _room: room }).await;
        sent.map_err(|_refused| WriteError::Closed)?;
        outcome.await.unwrap_or(Err(WriteError::Closed))
    }

    /// Whether a block is here.
    pub fn has(&self, id: BlockId) -> bool {
        self.index().place(id).is_some()
    }

    /// The next blocks behind one, in order; none: there are no more.
    pub fn blocks(&self, behind: Option<BlockId>, limit: usize) -> Vec<BlockId> {
        self.index().behind(behind).take(limit).collect()
    }

    /// All blocks of a piece of data that are here.
    pub fn blocks_of(&self, data: DataId) -> Vec<BlockId> {
        self.index().blocks_of(data).collect()
    }

    /// What the disk holds.
    ///
    /// # Errors
    /// When the file system does not say how much is free.
    pub fn usage(&self) -> io::Result<Usage> {
        let (free_bytes, size_bytes) = (free_bytes(&self.0.folder)?, size_bytes(&self.0.folder)?);
        let is_full = !has_room(free_bytes, self.0.free_bytes_min, RESERVE);
        let margin = (size_bytes / SHORT_SHARE).min(SHORT_BYTES_MAX);
        let is_short = !has_room(free_bytes.saturating_sub(margin), self.0.free_bytes_min, RESERVE);
        let index = self.index();
        let (bytes, live_bytes) = index.bytes();
        Ok(Usage { blocks: index.blocks(), bytes, live_bytes, free_bytes, size_bytes, is_full, is_short })
    }

    /// Bytes of the blocks, by the top four bits of their index.
    pub fn class_bytes(&self) -> [u64; 16] {
        self.index().class_bytes
    }

    /// Files with content that is not recognized. Every intact block of them is served, and only an operator removes them.
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        let mut files = self.index().damaged_files.clone();
        files.retain(|file| file.exists());
        files
    }

    /// Where the disk is.
    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.0.index.read().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bytes(header: &Header) -> u32 {
    u32::try_from(header.bytes).unwrap_or(u32::MAX)
}
