//! Reads that give up instead of waiting for the disk.

use std::cell::Cell;

use rocksdb::{ErrorKind, ReadOptions, ReadTier};

use crate::{EngineError, ReadError};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Reads may use the disk.
    Blocking,
    CacheOnly,
    /// Like `CacheOnly`, after a read has failed because it needed the disk.
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Blocking) };
}

/// Restores the thread's mode, also after a panic.
struct ModeGuard(Mode);

impl Drop for ModeGuard {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

/// Runs `read` with every [`Region`](crate::Region) limited to memtables and cached blocks. Returns `None` if
/// that was not enough; the caller then repeats `read` on a thread that may block.
///
/// Lookups of records and aux rows can succeed. Scans, history and snapshots always count as a miss. Inside
/// `read`, a miss is an error, so `read` must not act on errors. It must not apply entries.
pub fn cache_only<T>(read: impl FnOnce() -> T) -> Option<T> {
    let _guard = ModeGuard(MODE.replace(Mode::CacheOnly));
    let result = read();
    (MODE.get() == Mode::CacheOnly).then_some(result)
}

/// Read options that obey [`cache_only`].
pub(crate) fn lookup_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    if MODE.get() != Mode::Blocking {
        options.set_read_tier(ReadTier::BlockCache);
    }
    options
}

/// Records a miss if that is why a read with [`lookup_options`] failed.
pub(crate) fn record_error(error: &ReadError) {
    if let ReadError::Engine(EngineError::Rocks(error)) = error
        && error.kind() == ErrorKind::Incomplete
        && MODE.get() == Mode::CacheOnly
    {
        MODE.set(Mode::Missed);
    }
}

/// Fails inside [`cache_only`], which discards the error.
pub(crate) fn require_disk() -> Result<(), ReadError> {
    if MODE.get() == Mode::Blocking {
        return Ok(());
    }
    MODE.set(Mode::Missed);
    Err(ReadError::Installing)
}
