//! Disk errors.

use std::{io, path::PathBuf, sync::Arc};

use nix::errno::Errno;

use crate::BlockId;

/// An error while opening a disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file or the directory cannot be read or written.
    #[error("{}", path.display())]
    Io {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Another process has the disk open.
    #[error("{}: in use by another process", path.display())]
    InUse {
        /// The disk's directory.
        path: PathBuf,
    },
    /// An extent has an unsupported format version. It is left unchanged.
    #[error("{}: has format {found}, but this release supports {known}; use the version that wrote it", path.display())]
    Format {
        /// The extent.
        path: PathBuf,
        /// The extent's format version.
        found: u32,
        /// The supported format version.
        known: u32,
    },
}

/// An error while writing or deleting blocks.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// The disk is full, or about to be. Nothing was written.
    #[error("no space on the disk")]
    NoSpace,
    /// The block is empty or too large. Nothing was written.
    #[error("a block of {bytes} bytes; expected 1 to {}", crate::BLOCK_BYTES_MAX)]
    Size {
        /// The block's size.
        bytes: usize,
    },
    /// This or an earlier write or sync failed, so the outcome is unknown. The disk is read-only until the
    /// process restarts, unless the process only lacked a file descriptor: see
    /// [`Disk::failure`](crate::Disk::failure).
    #[error("the disk is no longer writable")]
    Failed(#[source] Arc<io::Error>),
    /// The disk was closed.
    #[error("the disk was closed")]
    Closed,
}

/// An error while reading a block.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The block is not on this disk.
    #[error("block {0} is not on this disk")]
    Missing(BlockId),
    /// The block fails its checksum or has a bad sector.
    #[error("block {id} is damaged at byte {at}")]
    Damaged {
        /// The damaged block.
        id: BlockId,
        /// The offset of the first damaged chunk in the block.
        at: usize,
    },
    /// Any other I/O error.
    #[error("block {id} cannot be read")]
    Io {
        /// The requested block.
        id: BlockId,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

impl ReadError {
    /// Treats a bad sector or a lost file like bit rot, because another disk may have an intact copy.
    pub(crate) fn from_io(id: BlockId, source: io::Error) -> Self {
        let is_lost = is_bad_sector(&source) || source.kind() == io::ErrorKind::NotFound;
        if is_lost { Self::Damaged { id, at: 0 } } else { Self::Io { id, source } }
    }
}

/// Whether the error is `EIO`, which may affect only some sectors.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::EIO as i32)
}

/// Whether the process or the host has too many open files, which is not a fault of the disk.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataId;

    #[test]
    fn bad_sector_is_reported_as_damage() {
        let id = BlockId { data: DataId([1; 16]), index: 0 };
        assert!(matches!(ReadError::from_io(id, Errno::EIO.into()), ReadError::Damaged { .. }));
        assert!(matches!(ReadError::from_io(id, Errno::EMFILE.into()), ReadError::Io { .. }));
    }
}
