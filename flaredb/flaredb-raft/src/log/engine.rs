//! Wraps raft-engine, which stores the log's files, and works around two problems with its reads.
//!
//! raft-engine caches the last block read by each thread, keyed only by file number, offset and length. A
//! second engine in the same process can have a different block under that key: for example another node in a
//! test or simulation, or this node restarted after losing its unsynced tail. It would read the first
//! engine's entries, and copy them into its own files during garbage collection. A thread that has read for
//! one engine is therefore never used for another.
//!
//! raft-engine 0.4.2 can also remove a file during a read. A reader that located an entry before it was
//! rewritten fails or panics if the old file has since been deleted or recycled (TiKV issue 17383). Such a
//! read is retried once while garbage collection is locked out.

use std::{
    cell::Cell,
    fmt, io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use raft_engine::{
    Config, LogBatch,
    internals::{FileId, LogQueue},
};
use tokio::sync::Notify;

use super::{
    record::{Record, Records},
    tracked::TrackedFiles,
    verify,
};
use crate::damage::damaged;

static NEXT_ENGINE_NUMBER: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The engine that this thread has read for.
    static READS_FOR: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Size limits of a region's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The maximum size retained after a purge.
    pub(super) kept_bytes: u64,
    /// The maximum size retained for a peer that is catching up.
    pub(super) catch_up_bytes: u64,
}

/// An open log engine.
pub(crate) struct Engine {
    files: raft_engine::Engine<TrackedFiles>,
    file_system: Arc<TrackedFiles>,
    bounds: Bounds,
    /// Held during garbage collection.
    gc_lock: Mutex<()>,
    /// Signalled when a purge has been written.
    pub(crate) has_garbage: Notify,
    /// Unique among all engines that this process has opened.
    number: u64,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Engine {
    pub(super) fn open(config: Config, file_system: TrackedFiles, bounds: Bounds) -> io::Result<Self> {
        let file_system = Arc::new(file_system);
        let files = match raft_engine::Engine::open_with_file_system(config, Arc::clone(&file_system)) {
            Ok(files) => files,
            Err(raft_engine::Error::Corruption(reason)) => return Err(damaged(reason)),
            Err(error) => return Err(engine_error(error)),
        };
        let number = NEXT_ENGINE_NUMBER.fetch_add(1, Ordering::Relaxed);
        Ok(Self { files, file_system, bounds, gc_lock: Mutex::new(()), has_garbage: Notify::new(), number })
    }

    /// Verifies the checksums of one file. Consecutive turns cycle through all files.
    pub(crate) fn verify_file(&self, turn: usize) -> io::Result<()> {
        let _gc_guard = self.gc_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let files = self.synced_files();
        self.verify(files[turn % files.len()])
    }

    pub(crate) fn verify_all_files(&self) -> io::Result<()> {
        let _gc_guard = self.gc_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.synced_files().into_iter().try_for_each(|file| self.verify(file))
    }

    fn verify(&self, (id, synced_bytes): (FileId, Option<usize>)) -> io::Result<()> {
        verify::verify_file(&self.file_system.files, Path::new(self.files.path()), id, synced_bytes)
    }

    /// Lists the files, with the synced length of those that are being written.
    fn synced_files(&self) -> Vec<(FileId, Option<usize>)> {
        let mut files = Vec::new();
        for queue in [LogQueue::Append, LogQueue::Rewrite] {
            let (first, active) = self.files.file_span(queue);
            let watermark = self.file_system.watermarks.as_ref().map(|watermarks| watermarks.get(queue));
            let synced_bytes = watermark.filter(|mark| mark.sequence == active).map_or(0, |mark| mark.end);
            files.extend((first..active).map(|seq| (FileId { queue, seq }, None)));
            files.push((FileId { queue, seq: active }, Some(synced_bytes)));
        }
        files
    }

    pub(super) fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Writes a batch. Panics when a sync fails.
    pub(super) fn write(&self, batch: &mut LogBatch, sync: bool) -> io::Result<()> {
        self.files.write(batch, sync).map(drop).map_err(engine_error)
    }

    pub(super) fn value(&self, region: u64, key: &[u8]) -> Option<Vec<u8>> {
        self.files.get(region, key)
    }

    pub(super) fn first_index(&self, region: u64) -> Option<u64> {
        self.files.first_index(region)
    }

    pub(super) fn last_index(&self, region: u64) -> Option<u64> {
        self.files.last_index(region)
    }

    /// Reads at least one entry and at most about `bytes_max` bytes. The whole range must exist.
    pub(super) fn entries(
        &self,
        region: u64,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Record>> {
        let read = || self.fetch(region, range.clone(), bytes_max);
        match catch_unwind(AssertUnwindSafe(read)) {
            Ok(Ok(records)) => Ok(records),
            result => {
                let error = result.map(|result| result.err().map(|error| error.to_string()));
                tracing::debug!(region, ?range, ?error, "retrying a failed read of log entries");
                let _gc_guard = self.gc_lock.lock().unwrap_or_else(PoisonError::into_inner);
                read()
            }
        }
    }

    fn fetch(&self, region: u64, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        self.read(|files| {
            let mut records = Vec::new();
            files.fetch_entries_to::<Records>(
                region,
                range.start,
                range.end,
                Some(bytes_max),
                &mut records,
            )?;
            Ok(records)
        })
    }

    /// Removes obsolete files after rewriting their few live entries. Returns the regions that pin the oldest
    /// files. Panics if a sync fails.
    pub(crate) fn collect_garbage(&self) -> io::Result<Vec<u64>> {
        let _gc_guard = self.gc_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.read(raft_engine::Engine::purge_expired_files)
    }

    /// Returns the total size of the files that hold entries.
    pub(super) fn used_bytes(&self) -> usize {
        self.files.get_used_size()
    }

    fn read<T: Send>(
        &self,
        read: impl FnOnce(&raft_engine::Engine<TrackedFiles>) -> raft_engine::Result<T> + Send,
    ) -> io::Result<T> {
        if READS_FOR.get().is_none_or(|number| number == self.number) {
            READS_FOR.set(Some(self.number));
            return read(&self.files).map_err(engine_error);
        }
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("raft-log-read".to_owned());
            let reader = thread.spawn_scoped(scope, || read(&self.files))?;
            reader.join().unwrap_or_else(|panic| resume_unwind(panic)).map_err(engine_error)
        })
    }
}

pub(super) fn engine_error(error: raft_engine::Error) -> io::Error {
    match error {
        raft_engine::Error::Io(error) => error,
        // The engine hit a full disk, freed some space itself and hit it again.
        raft_engine::Error::TryAgain(message) => io::Error::new(io::ErrorKind::StorageFull, message),
        other => io::Error::other(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        LogConfig,
        log::{files::BEFORE_READ, open},
    };

    const ENTRIES: u64 = 20;

    fn record(index: u64, content: u8) -> Record {
        let body = [content; 1 << 10];
        Record::new(Bytes::from([&index.to_be_bytes()[..], &body[..]].concat()))
    }

    /// Creates an engine whose entries have the same file offsets on every call.
    fn populated_engine(dir: &tempfile::TempDir, content: u8) -> Arc<Engine> {
        let segment_bytes = 4 << 10;
        let retained_bytes = 8 << 10;
        let config = LogConfig { segment_bytes, retained_bytes, prefill_bytes: 0, ..LogConfig::default() };
        let engine = open(dir.path(), &config).unwrap();
        for index in 1..=ENTRIES {
            write(&engine, record(index, content));
        }
        engine
    }

    fn write(engine: &Engine, record: Record) {
        let mut batch = LogBatch::default();
        batch.add_entries::<Records>(1, &[record]).unwrap();
        engine.write(&mut batch, true).unwrap();
    }

    fn read_first(engine: &Engine) -> Record {
        engine.entries(1, 1..2, usize::MAX).unwrap().remove(0)
    }

    #[test]
    fn engines_on_one_thread_read_their_own_entries() {
        let one_dir = tempfile::tempdir().unwrap();
        let other_dir = tempfile::tempdir().unwrap();
        let one = populated_engine(&one_dir, b'1');
        let other = populated_engine(&other_dir, b'2');
        for _turn in 0..2 {
            assert_eq!(read_first(&one), record(1, b'1'));
            assert_eq!(read_first(&other), record(1, b'2'));
        }
    }

    #[test]
    fn gc_rewrites_own_entries_after_thread_read_another_engine() {
        let one_dir = tempfile::tempdir().unwrap();
        let other_dir = tempfile::tempdir().unwrap();
        let one = populated_engine(&one_dir, b'1');
        let other = populated_engine(&other_dir, b'2');
        assert_eq!(read_first(&one), record(1, b'1'));
        let bytes_before = other.used_bytes();
        other.collect_garbage().unwrap();
        assert_ne!(other.used_bytes(), bytes_before, "nothing was collected");
        drop(other);
        let config = LogConfig { prefill_bytes: 0, ..LogConfig::default() };
        let other = open(other_dir.path(), &config).unwrap();
        assert_eq!(read_first(&other), record(1, b'2'));
    }

    /// The entries are located in the old files, which garbage collection removes just before the first one
    /// is read.
    #[test]
    fn read_survives_concurrent_gc() {
        let dir = tempfile::tempdir().unwrap();
        let engine = populated_engine(&dir, b'1');
        let gc_engine = Arc::clone(&engine);
        BEFORE_READ.set(Some(Box::new(move || {
            std::thread::spawn(move || gc_engine.collect_garbage()).join().unwrap().unwrap();
        })));
        let records = engine.entries(1, 1..ENTRIES + 1, usize::MAX).unwrap();
        assert!(BEFORE_READ.take().is_none(), "garbage collection did not run");
        assert_eq!(records, (1..=ENTRIES).map(|index| record(index, b'1')).collect::<Vec<_>>());
    }
}
