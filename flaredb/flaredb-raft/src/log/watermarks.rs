//! The file `watermarks`: how far each queue of the log is known to be synced.
//!
//! A watermark is written after the sync that it describes, so it is always a lower bound. That of the append
//! queue is not synced itself, which keeps writes at one sync; after a power loss it may be old. The file is
//! only evidence: without it, the log is judged by its own bytes.
//!
//! It holds three records of three big-endian `u64` and a CRC-32: the salt of the end markers, the append
//! queue's watermark and the rewrite queue's.

use std::{
    hash::{BuildHasher as _, RandomState},
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use raft_engine::{
    env::{FileSystem as _, Handle as _, Permission},
    internals::LogQueue,
};

use super::files::{File, Files};

pub(super) const FILE: &str = "watermarks";
const RECORD_BYTES: usize = 28;
const SALT_SLOT: usize = 0;

/// The last synced write of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    /// The sequence number of its file; 0 if unknown.
    pub(super) sequence: u64,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// A random number that keeps stored values from imitating an end marker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Salt(u64);

impl Salt {
    /// The bytes that follow the last batch of a file. They are not a valid batch header.
    pub(super) fn end_marker(self, sequence: u64, offset: usize) -> [u8; 16] {
        let position = sequence.rotate_left(32) ^ offset as u64;
        let mut marker = [0xff; 16];
        marker[8..].copy_from_slice(&(position ^ self.0).to_be_bytes());
        marker
    }
}

/// The intact records of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watermarks {
    /// `None` if the log may have been written without end markers.
    pub(super) salt: Option<Salt>,
    append: Watermark,
    rewrite: Watermark,
}

fn slot(queue: LogQueue) -> usize {
    match queue {
        LogQueue::Append => 1,
        LogQueue::Rewrite => 2,
    }
}

fn encode(fields: [u64; 3]) -> Vec<u8> {
    let mut record = fields.map(u64::to_be_bytes).concat();
    let checksum = crc32fast::hash(&record);
    record.extend_from_slice(&checksum.to_be_bytes());
    record
}

fn decode(file: &[u8], slot: usize) -> Option<[u64; 3]> {
    let record = file.as_chunks::<RECORD_BYTES>().0.get(slot)?;
    let fields = record.as_chunks().0.first_chunk::<3>()?.map(u64::from_be_bytes);
    (encode(fields) == record).then_some(fields)
}

impl Watermark {
    fn encode(self) -> Vec<u8> {
        encode([self.sequence, self.start as u64, self.end as u64])
    }

    fn decode(file: &[u8], queue: LogQueue) -> Option<Self> {
        let [sequence, start, end] = decode(file, slot(queue))?;
        Some(Self { sequence, start: start.try_into().ok()?, end: end.try_into().ok()? })
    }
}

impl Watermarks {
    pub(super) fn read(files: &Files, dir: &Path) -> io::Result<Self> {
        let bytes = match files.read(&dir.join(FILE)) {
            Ok(bytes) => bytes,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        Ok(Self {
            salt: decode(&bytes, SALT_SLOT).map(|[salt, ..]| Salt(salt)),
            append: Watermark::decode(&bytes, LogQueue::Append).unwrap_or_default(),
            rewrite: Watermark::decode(&bytes, LogQueue::Rewrite).unwrap_or_default(),
        })
    }

    pub(super) fn get(&self, queue: LogQueue) -> Watermark {
        match queue {
            LogQueue::Append => self.append,
            LogQueue::Rewrite => self.rewrite,
        }
    }

    pub(super) fn set(&mut self, queue: LogQueue, watermark: Watermark) {
        match queue {
            LogQueue::Append => self.append = watermark,
            LogQueue::Rewrite => self.rewrite = watermark,
        }
    }
}

/// The open `watermarks` file.
pub(super) struct WatermarkFile {
    files: Arc<Files>,
    file: Arc<File>,
    pub(super) salt: Salt,
    current: Mutex<Watermarks>,
}

impl WatermarkFile {
    /// Opens or creates the file, and stores `watermarks` durably.
    pub(super) fn open(files: Arc<Files>, dir: &Path, watermarks: Watermarks) -> io::Result<Self> {
        let path = dir.join(FILE);
        let file =
            if path.exists() { files.open(path, Permission::ReadWrite)? } else { files.create(path)? };
        let salt = watermarks.salt.unwrap_or_else(|| Salt(RandomState::new().hash_one(())));
        let watermark_file = Self { files, file: Arc::new(file), salt, current: Mutex::new(watermarks) };
        let records = [encode([salt.0, 0, 0]), watermarks.append.encode(), watermarks.rewrite.encode()];
        watermark_file.write(SALT_SLOT, &records.concat())?;
        watermark_file.file.sync()?;
        Ok(watermark_file)
    }

    pub(super) fn get(&self, queue: LogQueue) -> Watermark {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).get(queue)
    }

    /// Records a write that has been synced.
    pub(super) fn advance(&self, queue: LogQueue, watermark: Watermark) -> io::Result<()> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).set(queue, watermark);
        match self.write(slot(queue), &watermark.encode()) {
            // The engine is about to delete the originals of the rewritten entries.
            Ok(()) if queue == LogQueue::Rewrite => self.file.sync(),
            // Overwriting can need space on a copy-on-write file system. The previous watermark is still a
            // lower bound.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            result => result,
        }
    }

    fn write(&self, slot: usize, records: &[u8]) -> io::Result<()> {
        let mut writer = self.files.new_writer(Arc::clone(&self.file))?;
        writer.seek(SeekFrom::Start((slot * RECORD_BYTES) as u64))?;
        writer.write_all(records)
    }
}
