//! An ordered summary of an extent's records. Sealed extents store it in a sidecar file, so that startup need not read every record.
//!
//! ```text
//! the extent's nonce (8) · its end (4) · entries: block id (20), place (4), length (4) · CRC-32 of all that (4)
//! ```
//! The file is only a cache: if it is missing, damaged or of another extent, the records are read.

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
    /// Where the record is, in units of 4 KiB.
    pub(crate) at: u32,
    /// Length of the block; 0: the record deletes it.
    pub(crate) bytes: u32,
}

/// The records of one extent.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) entries: Vec<Entry>,
    /// Where the last record ends.
    pub(crate) end: u32,
    /// Stretches between records that are not recognized.
    pub(crate) gaps: usize,
}

pub(crate) fn path(folder: &Path, number: u32) -> PathBuf {
    extent::path(folder, number).with_extension("summary")
}

impl Summary {
    /// Reads the head of each record.
    pub(crate) fn scan(extent: &Extent) -> io::Result<Self> {
        let mut entries = Vec::new();
        let (end, gaps) = extent.visit(|at, header| {
            let bytes = u32::try_from(header.bytes).unwrap_or(u32::MAX);
            match header.kind {
                Kind::Block => entries.push(Entry { id: header.id, at, bytes }),
                Kind::Deletion => {
                    entries.extend(deleted(extent, at, header).into_iter().map(|id| Entry {
                        id,
                        at,
                        bytes: 0,
                    }));
                }
            }
            Ok(())
        })?;
        Ok(Self { entries, end, gaps })
    }

    /// Reads the file, if it describes the extent as that is now.
    pub(crate) fn load(folder: &Path, extent: &Extent) -> Option<Self> {
        let file = fs::read(path(folder, extent.number)).ok()?;
        let (mut body, sum) = file.split_last_chunk()?;
        let is_intact = crc32fast::hash(body).to_be_bytes() == *sum;
        let (nonce, end) = (body.try_get_u64().ok()?, body.try_get_u32().ok()?);
        if !is_intact || nonce != extent.nonce || end != extent.pages().ok()? {
            return None;
        }
        let entries = body.chunks_exact(ENTRY_BYTES).map(|entry| {
            let (id, mut rest) = entry.split_first_chunk()?;
            Some(Entry { id: BlockId::decode(*id), at: rest.get_u32(), bytes: rest.get_u32() })
        });
        Some(Self { entries: entries.collect::<Option<_>>()?, end, gaps: 0 })
    }

    /// Writes the file, unless the extent has damage that the next start should look at again.
    pub(crate) fn store(&self, folder: &Path, extent: &Extent) -> io::Result<()> {
        if self.gaps > 0 || extent.is_kept() {
            return Ok(());
        }
        let mut file = Vec::with_capacity(16 + self.entries.len() * ENTRY_BYTES);
        file.put_u64(extent.nonce);
        file.put_u32(self.end);
        for Entry { id, at, bytes } in &self.entries {
            file.put_slice(&id.encode());
            file.put_u32(*at);
            file.put_u32(*bytes);
        }
        file.put_u32(crc32fast::hash(&file));
        fs::write(path(folder, extent.number), file)
    }
}

/// The blocks that a record says were deleted. One that cannot be read says nothing, and keeps nobody from the others.
fn deleted(extent: &Extent, at: u32, header: &Header) -> Vec<BlockId> {
    match extent.read(header.id, at, 0..header.bytes) {
        Ok(body) => body.as_chunks().0.iter().copied().map(BlockId::decode).collect(),
        // Nobody was told that they are deleted.
        Err(_) if extent.is_unfinished(at, header) => Vec::new(),
        Err(error) => {
            tracing::error!(%error, extent = extent.number, at, "it is not known which blocks were deleted");
            Vec::new()
        }
    }
}
