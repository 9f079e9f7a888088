//! The log engine's file system: real or simulated.

use std::{
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
    sync::Arc,
};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use crate::{
    damage::damaged,
    simulation::{SimulatedDisk, SimulatedFile},
};

/// The error number of an unreadable sector.
pub(super) const EIO: i32 = 5;
/// `EIO`, and `EBADMSG`, `ESTALE` and `EUCLEAN`, which damaged file systems return.
const READ_ERRORS: [i32; 4] = [EIO, 74, 116, 117];

type RealHandle = <DefaultFileSystem as FileSystem>::Handle;
type RealReader = <DefaultFileSystem as FileSystem>::Reader;
type RealWriter = <DefaultFileSystem as FileSystem>::Writer;

/// The file system that the log engine sees.
pub(crate) enum Files {
    Real(DefaultFileSystem),
    Simulated(Arc<dyn SimulatedDisk>),
}

/// An open file.
pub(crate) enum File {
    Real(Arc<RealHandle>),
    Simulated(Arc<dyn SimulatedFile>),
}

/// A reader or writer positioned in a file. `R` is the implementation for real files.
pub(crate) enum Cursor<R> {
    Real(R),
    Simulated { file: Arc<dyn SimulatedFile>, offset: usize },
}

impl Files {
    pub(super) fn real() -> Self {
        Self::Real(DefaultFileSystem)
    }

    /// Reads a whole file. An unreadable sector is reported as damage.
    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self {
            Self::Real(_) => std::fs::read(path).map_err(|error| match error.raw_os_error() {
                Some(number) if READ_ERRORS.contains(&number) => {
                    damaged(format_args!("cannot read {}: {error}", path.display()))
                }
                _ => error,
            }),
            Self::Simulated(disk) => {
                let file = disk.open(path)?;
                let mut bytes = vec![0; file.size()?];
                file.read_at(0, &mut bytes)?;
                Ok(bytes)
            }
        }
    }
}

#[cfg(test)]
thread_local! {
    /// A test hook that runs after this thread has located a block and before it reads it.
    pub(super) static BEFORE_READ: std::cell::Cell<Option<Box<dyn FnOnce()>>> = const { std::cell::Cell::new(None) };
}

fn foreign_file_error() -> io::Error {
    io::Error::other("the file belongs to another file system")
}

impl FileSystem for Files {
    type Handle = File;
    type Reader = Cursor<RealReader>;
    type Writer = Cursor<RealWriter>;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<File> {
        match self {
            Self::Real(files) => files.create(path).map(|handle| File::Real(Arc::new(handle))),
            Self::Simulated(disk) => disk.create(path.as_ref()).map(File::Simulated),
        }
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<File> {
        match self {
            Self::Real(files) => files.open(path, permission).map(|handle| File::Real(Arc::new(handle))),
            Self::Simulated(disk) => disk.open(path.as_ref()).map(File::Simulated),
        }
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        match self {
            Self::Real(files) => files.delete(path),
            Self::Simulated(disk) => disk.delete(path.as_ref()),
        }
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        match self {
            Self::Real(files) => files.rename(from, to),
            Self::Simulated(disk) => disk.rename(from.as_ref(), to.as_ref()),
        }
    }

    fn reuse<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        match self {
            Self::Real(files) => files.reuse(from, to),
            Self::Simulated(disk) => disk.rename(from.as_ref(), to.as_ref()),
        }
    }

    fn new_reader(&self, file: Arc<File>) -> io::Result<Self::Reader> {
        #[cfg(test)]
        if let Some(hook) = BEFORE_READ.take() {
            hook();
        }
        match (self, &*file) {
            (Self::Real(files), File::Real(handle)) => files.new_reader(Arc::clone(handle)).map(Cursor::Real),
            (_, File::Simulated(file)) => Ok(Cursor::Simulated { file: Arc::clone(file), offset: 0 }),
            (Self::Simulated(_), File::Real(_)) => Err(foreign_file_error()),
        }
    }

    fn new_writer(&self, file: Arc<File>) -> io::Result<Self::Writer> {
        match (self, &*file) {
            (Self::Real(files), File::Real(handle)) => files.new_writer(Arc::clone(handle)).map(Cursor::Real),
            (_, File::Simulated(file)) => Ok(Cursor::Simulated { file: Arc::clone(file), offset: 0 }),
            (Self::Simulated(_), File::Real(_)) => Err(foreign_file_error()),
        }
    }
}

impl File {
    /// Tries to read the byte at `offset`. An error has its kind, but no error number.
    pub(super) fn probe(&self, offset: usize) -> io::Result<usize> {
        match self {
            Self::Real(handle) => handle.read(offset, &mut [0]),
            Self::Simulated(file) => file.read_at(offset, &mut [0]),
        }
    }
}

impl Handle for File {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        match self {
            Self::Real(handle) => handle.truncate(offset),
            Self::Simulated(file) => file.truncate(offset),
        }
    }

    fn file_size(&self) -> io::Result<usize> {
        match self {
            Self::Real(handle) => handle.file_size(),
            Self::Simulated(file) => file.size(),
        }
    }

    fn sync(&self) -> io::Result<()> {
        match self {
            Self::Real(handle) => handle.sync(),
            Self::Simulated(file) => file.sync(),
        }
    }
}

impl<R: Seek> Seek for Cursor<R> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let (file, offset) = match self {
            Self::Real(real) => return real.seek(target),
            Self::Simulated { file, offset } => (file, offset),
        };
        let position = match target {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(delta) => (*offset as u64).checked_add_signed(delta),
            SeekFrom::End(delta) => (file.size()? as u64).checked_add_signed(delta),
        };
        let position = position.ok_or(io::ErrorKind::InvalidInput)?;
        *offset = usize::try_from(position).map_err(io::Error::other)?;
        Ok(position)
    }
}

impl<R: Read> Read for Cursor<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(real) => real.read(bytes),
            Self::Simulated { file, offset } => {
                let bytes_read = file.read_at(*offset, bytes)?;
                *offset += bytes_read;
                Ok(bytes_read)
            }
        }
    }
}

impl<R: Write> Write for Cursor<R> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Real(real) => real.write(bytes),
            Self::Simulated { file, offset } => {
                file.write_at(*offset, bytes)?;
                *offset += bytes.len();
                Ok(bytes.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Real(real) => real.flush(),
            Self::Simulated { .. } => Ok(()),
        }
    }
}

impl<R: WriteExt> WriteExt for Cursor<R> {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        match self {
            Self::Real(real) => real.truncate(offset),
            Self::Simulated { file, .. } => file.truncate(offset),
        }
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        match self {
            Self::Real(real) => real.allocate(offset, size),
            // Preallocation only benefits real files.
            Self::Simulated { .. } => Ok(()),
        }
    }
}
