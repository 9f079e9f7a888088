//! Disk errors.

use std::{io, path::PathBuf, sync::Arc};

use crate::BlockId;

/// A folder cannot be used as a disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// It cannot be read or written.
    #[error("{}", path.display())]
    Io {
        /// What.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Another process has it open.
    #[error("{}: in use by another process", path.display())]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// Another version has written it. It stays as it is.
    #[error("{}: has format {found}, but this release supports {known}; use the version that wrote it", path.display())]
    Format {
        /// The extent.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The one that is known.
        known: u32,
    },
}

/// Why a block was not written or deleted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// The disk is full, or about to be. Nothing was written.
    #[error("no space on the disk")]
    NoSpace,
    /// The block is larger than a block can be. Nothing was written.
    #[error("a block of {bytes} bytes; expected 1 to {}", crate::BLOCK_BYTES_MAX)]
    Size {
        /// Its size.
        bytes: usize,
    },
    /// A write or sync has failed, now or before. It may be on the disk. Nothing is written until the process starts again.
    #[error("the disk cannot be written any more")]
    Failed(#[source] Arc<io::Error>),
    /// The disk was closed.
    #[error("the disk was closed")]
    Closed,
}

/// Why a block was not read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// It is not here.
    #[error("block {0} is not on this disk")]
    Missing(BlockId),
    /// What is on the disk is not what was written.
    #[error("block {id} is damaged at byte {at}")]
    Damaged {
        /// Which block.
        id: BlockId,
        /// Of the block; the first byte of the part that is wrong.
        at: usize,
    },
    /// The disk did not answer.
    #[error("block {id} cannot be read")]
    Io {
        /// Which block.
        id: BlockId,
        /// Why.
        #[source]
        source: io::Error,
    },
}

impl ReadError {
    /// A place that the disk itself cannot read is damaged like one that has rotted: there may be a better block elsewhere.
    pub(crate) fn of(id: BlockId, source: io::Error) -> Self {
        if is_bad_place(&source) { Self::Damaged { id, at: 0 } } else { Self::Io { id, source } }
    }
}

/// Whether the disk could not read a place. Others may be as they should.
pub(crate) fn is_bad_place(error: &io::Error) -> bool {
    error.raw_os_error() == Some(nix::errno::Errno::EIO as i32)
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;
    use crate::DataId;

    #[test]
    fn block_in_a_bad_place_of_the_disk_is_damaged() {
        let id = BlockId { data: DataId([1; 16]), index: 0 };
        assert!(matches!(ReadError::of(id, Errno::EIO.into()), ReadError::Damaged { .. }));
        assert!(matches!(ReadError::of(id, Errno::EMFILE.into()), ReadError::Io { .. }));
    }
}
