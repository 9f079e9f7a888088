//! A bounded cache of open extent files. All disks share it, because they share the process's file limit.
//!
//! Files are evicted by the clock algorithm, so a hit takes only the lock of its own file. No lock is held
//! while a file is opened or closed. A file that is in use is not evicted.

use std::{
    collections::VecDeque,
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    sys::resource::{Resource, getrlimit},
};
use parking_lot::Mutex;

use crate::error::is_out_of_descriptors;

/// The cache may use the process's file limit divided by this.
const LIMIT_DIVISOR: u64 = 8;
const OPEN_FILES_MAX: usize = 8_192;

/// The open files, in the order in which they are considered for eviction.
static OPEN_FILES: Mutex<VecDeque<Weak<CachedFile>>> = Mutex::new(VecDeque::new());

/// A file that is reopened on demand. Dropping it closes the file.
#[derive(Debug)]
pub(crate) struct CachedFile {
    path: PathBuf,
    slot: Mutex<Slot>,
}

#[derive(Debug, Default)]
struct Slot {
    file: Option<Arc<File>>,
    /// Whether the file was used since it was last considered for eviction.
    was_used: bool,
}

impl CachedFile {
    pub(crate) fn new(path: PathBuf) -> Arc<Self> {
        Arc::new(Self { path, slot: Mutex::default() })
    }

    /// Returns the file if it is open. Performs no I/O.
    pub(crate) fn get(&self) -> Option<Arc<File>> {
        let mut slot = self.slot.lock();
        slot.was_used = slot.file.is_some();
        slot.file.clone()
    }

    /// Returns the file, opening it with `options` if necessary.
    pub(crate) fn open(self: &Arc<Self>, options: &OpenOptions) -> io::Result<Arc<File>> {
        if let Some(file) = self.get() {
            return Ok(file);
        }
        let file = Arc::new(open_file(&self.path, options)?);
        let cached = Arc::clone(self.slot.lock().file.get_or_insert_with(|| Arc::clone(&file)));
        // Another thread may have opened the file first.
        if Arc::ptr_eq(&cached, &file) {
            OPEN_FILES.lock().push_back(Arc::downgrade(self));
            shrink_to(capacity());
        }
        Ok(cached)
    }

    #[cfg(test)]
    pub(crate) fn close(&self) {
        self.slot.lock().file = None;
    }

    /// Closes the file, unless it is in use or was used recently. Returns whether it is closed.
    fn evict(&self) -> bool {
        let mut slot = self.slot.lock();
        let was_used = std::mem::take(&mut slot.was_used);
        let evicted = slot.file.take_if(|file| !was_used && Arc::strong_count(file) == 1);
        drop(slot);
        evicted.is_some()
    }
}

/// Opens a file. If the process has no descriptor left, the cache gives up its idle files.
pub(crate) fn open_file(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let file = match options.open(path) {
        Err(error) if is_out_of_descriptors(&error) => {
            shrink_to(0);
            options.open(path)?
        }
        result => result?,
    };
    // Otherwise the first read after each write updates the access time, and may block on the file system
    // journal.
    if let Err(error) = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_NOATIME)) {
        tracing::debug!(%error, file = %path.display(), "could not disable access times for the extent");
    }
    Ok(file)
}

fn capacity() -> usize {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _hard)| soft);
    usize::try_from(limit / LIMIT_DIVISOR).unwrap_or(usize::MAX).min(OPEN_FILES_MAX)
}

fn shrink_to(files_max: usize) {
    // The first round may only clear the marks of recent use.
    let steps_max = 2 * OPEN_FILES.lock().len();
    for _ in 0..steps_max {
        let mut open_files = OPEN_FILES.lock();
        if open_files.len() <= files_max {
            return;
        }
        let oldest = open_files.pop_front();
        drop(open_files);
        if let Some(file) = oldest.and_then(|file| file.upgrade())
            && !file.evict()
        {
            OPEN_FILES.lock().push_back(Arc::downgrade(&file));
        }
    }
}
