//! An ordered summary of an extent's records. Sealed extents store it in a sidecar file, so that startup need
//! not read every record.
//!
//! ```text
//! the extent's nonce (8) · its end (4) · entries: block id (20), page (4), length (4) · CRC-32 of all that (4)
//! ```
//! The file is only a cache: if it is missing, damaged or belongs to another extent, the records are scanned.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bytes::{Buf as _, BufMut as _};

use crate::{
    BlockId,
    extent::{self, Extent},
    record::{Header, Kind},
};

const ENTRY_BYTES: usize = BlockId::BYTES + 8;

/// A block that was written, or deleted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) id: BlockId,
    /// The record's offset, in 4 KiB pages.
    pub(crate) page: u32,
    /// The length of the block, or 0 for a tombstone.
    pub(crate) bytes: u32,
}

/// The records of one extent.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) entries: Vec<Entry>,
    /// Where the last record ends.
    pub(crate) end: u32,
    /// The number of unrecognized regions between records.
    pub(crate) gaps: usize,
}

pub(crate) fn path(dir: &Path, number: u32) -> PathBuf {
    extent::path(dir, number).with_extension("summary")
}

impl Summary {
    /// Builds the summary by reading every record header.
    pub(crate) fn scan(extent: &Extent) -> io::Result<Self> {
        let mut entries = Vec::new();
        let (end, gaps) = extent.visit(|page, header| {
            let bytes = u32::try_from(header.bytes).unwrap_or(u32::MAX);
            match header.kind {
                Kind::Block => entries.push(Entry { id: header.id, page, bytes }),
                Kind::Deletion => {
                    let ids = read_tombstones(extent, page, header);
                    entries.extend(ids.into_iter().map(|id| Entry { id, page, bytes: 0 }));
                }
            }
            Ok(())
        })?;
        Ok(Self { entries, end, gaps })
    }

    /// Loads the summary file, if it is intact and matches the extent.
    pub(crate) fn load(dir: &Path, extent: &Extent) -> Option<Self> {
        let file = fs::read(path(dir, extent.number)).ok()?;
        let (mut body, crc) = file.split_last_chunk()?;
        let is_intact = crc32fast::hash(body).to_be_bytes() == *crc;
        let nonce = body.try_get_u64().ok()?;
        let end = body.try_get_u32().ok()?;
        if !is_intact || nonce != extent.nonce || end != extent.pages().ok()? {
            return None;
        }
        let entries = body.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| {
            let (id, mut rest) = entry.split_first_chunk()?;
            Some(Entry { id: BlockId::decode(*id), page: rest.get_u32(), bytes: rest.get_u32() })
        });
        Some(Self { entries: entries.collect::<Option<_>>()?, end, gaps: 0 })
    }

    /// Writes the summary file, unless the extent has damage that the next start should rescan.
    pub(crate) fn store(&self, dir: &Path, extent: &Extent) -> io::Result<()> {
        if self.gaps > 0 || extent.handle().is_retained() {
            return Ok(());
        }
        let mut file = Vec::with_capacity(16 + self.entries.len() * ENTRY_BYTES);
        file.put_u64(extent.nonce);
        file.put_u32(self.end);
        for Entry { id, page, bytes } in &self.entries {
            file.put_slice(&id.encode());
            file.put_u32(*page);
            file.put_u32(*bytes);
        }
        file.put_u32(crc32fast::hash(&file));
        fs::write(path(dir, extent.number), file)
    }
}

/// Returns the blocks that a tombstone record deletes. An unreadable record counts as empty, so the rest of
/// the extent stays usable.
fn read_tombstones(extent: &Extent, at: u32, header: &Header) -> Vec<BlockId> {
    match extent.read(header.id, at, 0..header.bytes) {
        Ok(body) => body.as_chunks().0.iter().copied().map(BlockId::decode).collect(),
        // The deletion was never acknowledged.
        Err(_) if extent.is_torn(at, header) => Vec::new(),
        Err(error) => {
            tracing::error!(%error, extent = extent.number, at, "cannot read a deletion record");
            Vec::new()
        }
    }
}
