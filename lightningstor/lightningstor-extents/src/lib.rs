//! Blocks of data on one disk.
//!
//! An id is that of one block for good, which stays as it is until it is deleted. Then it may be written again, because data moves
//! from disk to disk and back. Blocks are appended to large files, the *extents*; what waits together is written together and
//! synced once. The sync that runs is the window in which others gather; there is no timer.
//!
//! To change what is on the disk, start in `record`; what is in memory is `index`; the one thread that writes is `writer`,
//! `gathered` is what it writes in one call, and `output` its way to the disk.
//!
//! # Invariants
//! - What was acknowledged is on the disk: [`Disk::write`] and [`Disk::delete`] return after the sync.
//! - What is read is what was written: every 64 KiB have a hash, which is checked at each read.
//! - Every record says in which extent and where in it it stands, so that data which looks like a record is none, and one
//!   damaged record hides no other.
//! - An extent is never written again once the process that began it has ended. What was being written then belongs to nobody.
//! - Space comes back: once more than an eighth of what lives is dead, extents are [compacted](Disk::compact). A disk that is
//!   short of space frees each dead block at once.
//! - No file with unrecognized content is removed: it is [set aside](Disk::damaged_files).
//!
//! # What it refuses
//! To write on after a sync that failed, because nobody knows what is on the disk then; and to fill the disk to the last byte.

mod block;
mod buffers;
mod disk;
mod error;
mod extent;
mod index;
mod output;
mod record;
mod summary;
mod write_batch;
mod writer;

pub use block::{BLOCK_BYTES_MAX, BlockId, DataId, DiskId};
pub use buffers::Buffer;
pub use disk::{Disk, Options, Usage};
pub use error::{OpenError, ReadError, WriteError};
