//! Notifications about the set of live blocks.

use std::fmt::Debug;

use crate::BlockId;

/// The size of a stored block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlockSize {
    /// The length of the payload.
    pub bytes: u32,
    /// The size of the record on disk, including its header and padding.
    pub stored_bytes: u32,
}

/// Receives the changes of a disk's live blocks, in order. See [`Disk::observe`](crate::Disk::observe).
///
/// The methods run under the disk's index lock, so they must be quick and must not call the disk.
pub trait BlockObserver: Debug + Send + Sync {
    /// A block became live.
    fn added(&self, id: BlockId, size: BlockSize);
    /// A block is no longer live. `size` is the size that it was added with.
    fn removed(&self, id: BlockId, size: BlockSize);
}
