//! A reference to an extent that does not keep its file open.

use std::{
    fs::File,
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use super::Extent;
use crate::file_cache::CachedFile;

/// How long to keep an extent after a record was unreadable. This leaves time to repair its blocks, and some
/// sectors become readable again after a restart.
const UNREADABLE_RETENTION: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Clone)]
pub(crate) struct ExtentHandle {
    pub(crate) number: u32,
    pub(crate) nonce: u64,
    cached_file: Arc<CachedFile>,
    unreadable_since: Arc<OnceLock<Instant>>,
}

impl Extent {
    pub(crate) fn handle(&self) -> ExtentHandle {
        ExtentHandle {
            number: self.number,
            nonce: self.nonce,
            cached_file: Arc::clone(&self.cached_file),
            unreadable_since: Arc::clone(&self.unreadable_since),
        }
    }
}

impl ExtentHandle {
    /// Opens the extent. Performs blocking I/O unless its file is in the cache.
    pub(crate) fn open(self) -> io::Result<Extent> {
        let file = match self.cached_file.open(File::options().read(true).write(true)) {
            // A file system that became read-only after an error still serves reads.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                self.cached_file.open(File::options().read(true))?
            }
            result => result?,
        };
        Ok(self.with_file(file))
    }

    /// Returns an extent that reads only from the page cache, if its file is open.
    pub(crate) fn nonblocking(self) -> Option<Extent> {
        let file = self.cached_file.get()?;
        Some(Extent { is_blocking: false, ..self.with_file(file) })
    }

    /// Whether the extent must be kept for now because it has unreadable records.
    pub(crate) fn is_retained(&self) -> bool {
        self.unreadable_since.get().is_some_and(|since| since.elapsed() < UNREADABLE_RETENTION)
    }

    #[cfg(test)]
    pub(crate) fn close(&self) {
        self.cached_file.close();
    }

    fn with_file(self, file: Arc<File>) -> Extent {
        let Self { number, nonce, cached_file, unreadable_since } = self;
        Extent { number, nonce, file, cached_file, unreadable_since, is_blocking: true }
    }
}
