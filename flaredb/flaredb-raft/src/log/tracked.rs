//! A file system layer that records where the log ends.
//!
//! Log files are preallocated or recycled, so zeros or old batches follow the last batch, and either could
//! also be a damaged batch. Each write to the append queue therefore carries an end marker, which the next
//! write overwrites. The marker stays inside the space that the engine has allocated, so the engine truncates
//! it when it closes the file. Earlier releases take it for a torn write and cut it off.

use std::{
    io::{self, Seek, SeekFrom, Write},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use raft_engine::{
    env::{FileSystem, Handle, Permission, WriteExt},
    internals::{FileId, FileNameExt as _, LogQueue},
};

use super::{
    files::{EIO, File, Files},
    watermarks::{Watermark, WatermarkFile},
};
use crate::damage::damaged;

/// Adds end markers and watermarks to [`Files`].
pub(super) struct TrackedFiles {
    pub(super) files: Arc<Files>,
    /// `None` if the disk was too full to create the file.
    pub(super) watermarks: Option<Arc<WatermarkFile>>,
}

pub(super) struct TrackedFile {
    file: Arc<File>,
    /// `None` for a file outside the queues.
    tracking: Option<(FileId, Arc<WatermarkFile>)>,
    last_unsynced: Mutex<Option<Watermark>>,
}

pub(super) struct TrackedWriter {
    writer: <Files as FileSystem>::Writer,
    file: Arc<TrackedFile>,
    /// The file size that the engine assumes.
    capacity: usize,
}

/// The queue and sequence number in the name of a log file.
pub(super) fn file_id(path: &Path) -> Option<FileId> {
    let name = path.file_name()?.to_str().filter(|name| name.is_ascii())?;
    FileId::parse_file_name(name)
}

impl TrackedFiles {
    fn track(&self, path: &Path, file: File) -> TrackedFile {
        let tracking = file_id(path).zip(self.watermarks.clone());
        TrackedFile { file: Arc::new(file), tracking, last_unsynced: Mutex::default() }
    }
}

impl FileSystem for TrackedFiles {
    type Handle = TrackedFile;
    type Reader = <Files as FileSystem>::Reader;
    type Writer = TrackedWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<TrackedFile> {
        let path = path.as_ref();
        Ok(self.track(path, self.files.create(path)?))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<TrackedFile> {
        let path = path.as_ref();
        Ok(self.track(path, self.files.open(path, permission)?))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.files.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn reuse<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.files.reuse(from, to)
    }

    fn new_reader(&self, file: Arc<TrackedFile>) -> io::Result<Self::Reader> {
        self.files.new_reader(Arc::clone(&file.file))
    }

    fn new_writer(&self, file: Arc<TrackedFile>) -> io::Result<TrackedWriter> {
        let writer = self.files.new_writer(Arc::clone(&file.file))?;
        Ok(TrackedWriter { writer, capacity: file.file_size()?, file })
    }
}

impl Handle for TrackedFile {
    /// Only the engine's recovery calls this. It takes a failed read for a torn write, but by then
    /// [`super::verify`] has already cut off all bad bytes.
    fn truncate(&self, offset: usize) -> io::Result<()> {
        if offset < self.file.file_size()? {
            // The engine has dropped the error, so the read is repeated to rule out a cause that is no damage.
            if let Err(kind @ (io::ErrorKind::OutOfMemory | io::ErrorKind::PermissionDenied)) =
                self.file.probe(offset).map_err(|error| error.kind())
            {
                return Err(io::Error::new(kind, format!("cannot read the Raft log: {kind}")));
            }
            let cause = io::Error::from_raw_os_error(EIO);
            return Err(damaged(format_args!(
                "cannot read the verified Raft log from byte {offset}: {cause}"
            )));
        }
        self.file.truncate(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.file.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        let last_write = self.last_unsynced.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.file.sync()?;
        match (&self.tracking, last_write) {
            (Some((id, watermarks)), Some(watermark)) => watermarks.advance(id.queue, watermark),
            _ => Ok(()),
        }
    }
}

impl Write for TrackedWriter {
    /// The engine passes one whole batch or file header.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some((id, watermarks)) = &self.file.tracking else { return self.writer.write(bytes) };
        let start = usize::try_from(self.writer.stream_position()?).map_err(io::Error::other)?;
        let end = start + bytes.len();
        if id.queue == LogQueue::Append {
            let marker = watermarks.salt.end_marker(id.seq, end);
            let marker_bytes = self.capacity.saturating_sub(end).min(marker.len());
            // One system call, so that killing the process does not separate the two.
            self.writer.write_all(&[bytes, &marker[..marker_bytes]].concat())?;
            self.writer.seek(SeekFrom::Start(end as u64))?;
        } else {
            self.writer.write_all(bytes)?;
        }
        let watermark = Watermark { sequence: id.seq, start, end };
        *self.file.last_unsynced.lock().unwrap_or_else(PoisonError::into_inner) = Some(watermark);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl Seek for TrackedWriter {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.writer.seek(position)
    }
}

impl WriteExt for TrackedWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.writer.truncate(offset)?;
        self.capacity = offset;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        // The engine counts the space even if the allocation fails.
        self.capacity = offset + size;
        self.writer.allocate(offset, size)
    }
}
