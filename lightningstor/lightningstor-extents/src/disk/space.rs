//! Reports used and available space. Each report costs one `statvfs`, whatever the disk holds.

use std::{io, sync::atomic::Ordering};

use super::Disk;
use crate::{
    record::ALIGN,
    writer::{FileSystem, PREALLOCATE_PAGES},
};

/// A disk is full when a block of 1 MiB may not fit, with its header and that of a new extent.
const AVAILABLE_BYTES_MIN: u64 = (1 << 20) + 2 * ALIGN;
/// A disk is low on space when its available space, less one preallocation, is below both its size divided by
/// this and `LOW_SPACE_BYTES_MAX`.
const LOW_SPACE_DIVISOR: u64 = 20;
const LOW_SPACE_BYTES_MAX: u64 = 4 << 30;

/// A disk's space usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The number of live blocks.
    pub blocks: usize,
    /// The total size of the extents.
    pub bytes: u64,
    /// The size of the live records in the extents.
    pub live_bytes: u64,
    /// The free space on the file system.
    pub free_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
    /// Whether the disk rejects new blocks for lack of space.
    pub is_full: bool,
    /// Whether the disk is full or nearly full.
    pub is_short: bool,
}

/// The space that a disk has for new blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The space that writes can take now: the file system's free space above the reserve, and the unused
    /// preallocation.
    pub available_bytes: u64,
    /// The space of dead blocks that [`Disk::compact`] frees by punching holes once the disk is short of
    /// space. The first page of each block is not counted, because only a rewrite frees it.
    pub reclaimable_bytes: u64,
}

impl Disk {
    /// Returns the disk's space usage.
    ///
    /// # Errors
    /// If the file system's free space cannot be queried.
    pub fn usage(&self) -> io::Result<Usage> {
        let FileSystem { free_bytes, size_bytes } = FileSystem::query(&self.0.dir)?;
        let available_bytes = self.available_bytes(free_bytes);
        let margin = (size_bytes / LOW_SPACE_DIVISOR).min(LOW_SPACE_BYTES_MAX);
        let index = self.index();
        let totals = index.extents.totals();
        Ok(Usage {
            blocks: index.block_count(),
            bytes: totals.pages * ALIGN,
            live_bytes: totals.live * ALIGN,
            free_bytes,
            size_bytes,
            is_full: available_bytes < AVAILABLE_BYTES_MIN,
            is_short: available_bytes < margin + u64::from(PREALLOCATE_PAGES) * ALIGN,
        })
    }

    /// Returns the space that the disk has for new blocks.
    ///
    /// # Errors
    /// If the file system's free space cannot be queried.
    pub fn space(&self) -> io::Result<Space> {
        let free_bytes = FileSystem::query(&self.0.dir)?.free_bytes;
        Ok(Space {
            available_bytes: self.available_bytes(free_bytes),
            reclaimable_bytes: self.index().extents.totals().reclaimable * ALIGN,
        })
    }

    pub(super) fn is_short(&self) -> bool {
        self.usage().is_ok_and(|usage| usage.is_short)
    }

    fn available_bytes(&self, free_bytes: u64) -> u64 {
        let unused_pages = self.0.unused_pages.load(Ordering::Relaxed);
        free_bytes.saturating_sub(self.0.free_bytes_min) + u64::from(unused_pages) * ALIGN
    }
}
