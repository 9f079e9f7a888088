//! The engine that holds the log's files, and how it is read where a process has several of them.
//!
//! raft-engine keeps the block that a thread has read last, and knows it by its place in the files alone: file number,
//! offset and length. Another engine of the process (another node of a test or a simulation, or this node started
//! again after its unsynced tail was lost) can have a different block at that place. It would be given the first one's
//! entries, and would copy them into its own files when it collects them. A thread that has read for one engine is
//! therefore never used to read for another.
//!
//! raft-engine 0.4.2 also lets a file go while somebody reads it: who looked up an entry before it was copied, and reads
//! after the old file is gone or in use again, gets an error or panics (TiKV issue 17383). Such a read is done once more,
//! while nothing is collected.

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

use super::{
    record::{Record, Records},
    tracked::TrackedFiles,
    verify,
};
use crate::damage::damaged;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The engine that this thread has read for.
    static READS_FOR: Cell<Option<u64>> = const { Cell::new(None) };
}

/// How long a region's log may be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Bytes that a purge leaves at most.
    pub(super) kept_bytes: u64,
    /// Bytes up to which the log is kept for a peer that catches up.
    pub(super) held_bytes: u64,
}

/// An open log engine.
pub(crate) struct Engine {
    files: raft_engine::Engine<TrackedFiles>,
    file_system: Arc<TrackedFiles>,
    bounds: Bounds,
    /// Held while files are collected.
    collecting: Mutex<()>,
    /// Unlike that of any other engine of the process, open or not.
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
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        Ok(Self { files, file_system, bounds, collecting: Mutex::new(()), number })
    }

    /// Verifies the checksums of one file. Consecutive turns cycle through all files.
    pub(crate) fn verify_file(&self, turn: usize) -> io::Result<()> {
        let _collecting = self.collecting.lock().unwrap_or_else(PoisonError::into_inner);
        let mut files = Vec::new();
        for queue in [LogQueue::Append, LogQueue::Rewrite] {
            let (first, active) = self.files.file_span(queue);
            let watermark = self.file_system.watermarks.as_ref().map(|watermarks| watermarks.get(queue));
            let synced_bytes = watermark.filter(|mark| mark.sequence == active).map_or(0, |mark| mark.end);
            files.extend((first..active).map(|seq| (FileId { queue, seq }, None)));
            files.push((FileId { queue, seq: active }, Some(synced_bytes)));
        }
        let (id, synced_bytes) = files[turn % files.len()];
        verify::verify_file(&self.file_system.files, Path::new(self.files.path()), id, synced_bytes)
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

    /// Reads entries, at least one and at most about `bytes_max` bytes of them. All of the range must be there.
    pub(super) fn entries(
        &self,
        region: u64,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Record>> {
        let read = || self.fetch(region, range.clone(), bytes_max);
        match catch_unwind(AssertUnwindSafe(read)) {
            Ok(Ok(records)) => Ok(records),
            failed => {
                let error = failed.map(|failed| failed.err().map(|error| error.to_string()));
                tracing::debug!(region, ?range, ?error, "entries are read again");
                let _collected = self.collecting.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Removes files that nobody needs, copying what little of them is needed; returns the regions that hold the
    /// oldest ones. Panics when a sync fails.
    pub(crate) fn collect(&self) -> io::Result<Vec<u64>> {
        let _collecting = self.collecting.lock().unwrap_or_else(PoisonError::into_inner);
        self.read(raft_engine::Engine::purge_expired_files)
    }

    /// Bytes of the files that hold entries.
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
            let reading = thread.spawn_scoped(scope, || read(&self.files))?;
            reading.join().unwrap_or_else(|panic| resume_unwind(panic)).map_err(engine_error)
        })
    }
}

pub(super) fn engine_error(error: raft_engine::Error) -> io::Error {
    match error {
        raft_engine::Error::Io(error) => error,
        // It met a full disk, made room by its own means, and met it again.
        raft_engine::Error::TryAgain(words) => io::Error::new(io::ErrorKind::StorageFull, words),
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

    /// An engine with entries at the same places as all others that this makes.
    fn filled(dir: &tempfile::TempDir, content: u8) -> Arc<Engine> {
        let (segment_bytes, retained_bytes) = (4 << 10, 8 << 10);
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
    fn thread_that_read_for_one_engine_reads_the_entries_of_another_as_they_are() {
        let (one_dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (one, other) = (filled(&one_dir, b'1'), filled(&other_dir, b'2'));
        for _turn in 0..2 {
            assert_eq!(read_first(&one), record(1, b'1'));
            assert_eq!(read_first(&other), record(1, b'2'));
        }
    }

    #[test]
    fn engine_collects_its_own_entries_on_a_thread_that_read_for_another() {
        let (one_dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (one, other) = (filled(&one_dir, b'1'), filled(&other_dir, b'2'));
        assert_eq!(read_first(&one), record(1, b'1'));
        let before = other.used_bytes();
        other.collect().unwrap();
        assert_ne!(other.used_bytes(), before, "nothing was collected");
        drop(other);
        let config = LogConfig { prefill_bytes: 0, ..LogConfig::default() };
        let other = open(other_dir.path(), &config).unwrap();
        assert_eq!(read_first(&other), record(1, b'2'));
    }

    /// All entries were found in the old files. Once the first one is being read, the others are not there any more.
    #[test]
    fn old_entries_are_read_while_the_engine_moves_them() {
        let dir = tempfile::tempdir().unwrap();
        let engine = filled(&dir, b'1');
        let moving = Arc::clone(&engine);
        BEFORE_READ.set(Some(Box::new(move || {
            std::thread::spawn(move || moving.collect()).join().unwrap().unwrap();
        })));
        let read = engine.entries(1, 1..ENTRIES + 1, usize::MAX).unwrap();
        assert!(BEFORE_READ.take().is_none(), "nothing was moved");
        assert_eq!(read, (1..=ENTRIES).map(|index| record(index, b'1')).collect::<Vec<_>>());
    }
}
