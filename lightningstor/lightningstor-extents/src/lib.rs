//! A block store on one disk.
//!
//! Blocks are immutable, and an ID always refers to the same content. A deleted block may be written again,
//! because data can move to another disk and back. Blocks are appended to large files called *extents*.
//! Writes use group commit without a timer: requests that arrive during one sync share the next write and
//! sync.
//!
//! `record` defines the on-disk format and `index` the in-memory state. `writer` is the single writer thread,
//! `write_batch` assembles one write call, and `output` performs it. `file_cache` bounds the open files.
//!
//! # Invariants
//! - Acknowledged changes are durable: [`Disk::write`] and [`Disk::delete`] return after the sync.
//! - Every 64 KiB chunk has a checksum, which each read verifies.
//! - Every record is bound to its extent and offset, so user data cannot be mistaken for a record, and one
//!   damaged record does not hide others.
//! - An extent is never appended to after the process that created it exits. Writes in flight at that point
//!   were never acknowledged.
//! - Extents are [compacted](Disk::compact) once garbage exceeds an eighth of the live data. A disk that is
//!   low on space punches out deleted blocks immediately, and rewrites an extent once their header pages
//!   exceed a 64th of its live data.
//! - Files with unrecognized content are [set aside](Disk::damaged_files), never removed.
//! - Writing stops after a failed sync, because the on-disk state is then unknown.
//! - The disk is never filled completely.

mod block;
mod buffers;
mod disk;
mod error;
mod extent;
mod file_cache;
mod index;
mod observer;
mod output;
mod record;
mod summary;
mod write_batch;
mod writer;

pub use block::{BLOCK_BYTES_MAX, BlockId, DataId, DiskId};
pub use buffers::Buffer;
pub use disk::{Disk, Options, Space, Usage};
pub use error::{OpenError, ReadError, WriteError};
pub use observer::{BlockObserver, BlockSize};
