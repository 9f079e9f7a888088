//! Verifies the bytes of one raft-engine 0.4 log file.
//!
//! The engine's own recovery skips most entry checksums and does not look past the first bad batch.
//!
//! ```text
//! file  = magic, version (u64), [alignment (u64), in version 2], batch*
//! batch = length << 8 (u64), footer offset (u64), [entries, CRC-32], footer, CRC-32 ^ signature
//! ```
//! Lengths are big-endian and checksums little-endian. The signature is the file's sequence number, or 0 in
//! version 1, so the old contents of a recycled file are invalid.

use std::ops::Range;

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
/// Length of a version 1 file header.
pub(super) const HEADER_BYTES_MIN: usize = MAGIC.len() + 8;
/// Length of a version 2 file header.
pub(super) const HEADER_BYTES_MAX: usize = MAGIC.len() + 16;
const BATCH_HEADER_BYTES: usize = 16;
/// A search checksums at most this multiple of the file's size, even if stored values look like batch
/// headers.
const SEARCH_EFFORT_MAX: usize = 16;

/// The contents of a log file.
pub(super) struct Segment<'a> {
    bytes: &'a [u8],
    /// `None` if the file header is bad.
    first_batch: Option<usize>,
    signature: u32,
}

fn read_u64_be(bytes: &[u8], offset: usize) -> Option<usize> {
    let field = bytes.get(offset..)?.first_chunk()?;
    usize::try_from(u64::from_be_bytes(*field)).ok()
}

fn has_checksum(block: &[u8], signature: u32) -> bool {
    let Some((body, checksum)) = block.split_last_chunk() else { return false };
    !body.is_empty() && crc32fast::hash(body) == u32::from_le_bytes(*checksum) ^ signature
}

impl<'a> Segment<'a> {
    pub(super) fn new(bytes: &'a [u8], sequence: u64) -> Self {
        let version = read_u64_be(bytes, MAGIC.len()).filter(|_| bytes.starts_with(MAGIC));
        let alignment = read_u64_be(bytes, HEADER_BYTES_MIN);
        let signature = u32::try_from(sequence & u64::from(u32::MAX)).unwrap_or_default();
        match (version, alignment) {
            (Some(1), _) => Self { bytes, first_batch: Some(HEADER_BYTES_MIN), signature: 0 },
            (Some(2), Some(0)) => Self { bytes, first_batch: Some(HEADER_BYTES_MAX), signature },
            _ => Self { bytes, first_batch: None, signature },
        }
    }

    /// The header of a version 2 file.
    pub(super) fn header() -> Vec<u8> {
        [MAGIC, &2_u64.to_be_bytes(), &0_u64.to_be_bytes()].concat()
    }

    /// The length of the longest valid prefix.
    pub(super) fn valid_end(&self) -> usize {
        self.first_batch.map_or(0, |start| self.run_end(start))
    }

    /// The last run of consecutive valid batches that a bounded search finds. It may be empty.
    pub(super) fn last_run(&self) -> Range<usize> {
        let mut run = self.first_batch.unwrap_or_default()..self.valid_end();
        let mut checked_bytes = 0;
        let mut start = run.end + 1;
        while start < self.bytes.len() && checked_bytes <= SEARCH_EFFORT_MAX * self.bytes.len() {
            if let Some(batch) = self.batch_at(start) {
                checked_bytes += batch.len();
                if self.is_valid(batch) {
                    run = start..self.run_end(start);
                    start = run.end;
                }
            }
            start += 1;
        }
        run
    }

    fn run_end(&self, mut offset: usize) -> usize {
        while let Some(batch) = self.batch_at(offset).filter(|batch| self.is_valid(batch)) {
            offset += batch.len();
        }
        offset
    }

    /// Whether a valid batch starts after `offset` and ends at a position that `is_authentic` accepts.
    ///
    /// Also true if the search gives up, so that the caller keeps the file.
    pub(super) fn has_batch_after(&self, offset: usize, is_authentic: impl Fn(usize) -> bool) -> bool {
        let mut checked_bytes = 0;
        for start in offset + 1..self.bytes.len() {
            let Some(batch) = self.batch_at(start) else { continue };
            if !is_authentic(start + batch.len()) {
                continue;
            }
            checked_bytes += batch.len();
            if checked_bytes > SEARCH_EFFORT_MAX * self.bytes.len() || self.is_valid(batch) {
                return true;
            }
        }
        false
    }

    /// Returns the batch at `offset` if its header is plausible. Does not verify checksums.
    fn batch_at(&self, offset: usize) -> Option<&'a [u8]> {
        let header = read_u64_be(self.bytes, offset)?;
        let length = header >> 8;
        let is_compressed = header & 0xff != 0;
        if is_compressed || length == 0 {
            return None;
        }
        let batch = self.bytes.get(offset..offset.checked_add(length)?)?;
        (BATCH_HEADER_BYTES..length).contains(&read_u64_be(batch, 8)?).then_some(batch)
    }

    fn is_valid(&self, batch: &[u8]) -> bool {
        let Some(footer_offset) = read_u64_be(batch, 8) else { return false };
        let entries = &batch[BATCH_HEADER_BYTES..footer_offset];
        let footer = &batch[footer_offset..];
        has_checksum(footer, self.signature) && (entries.is_empty() || has_checksum(entries, 0))
    }
}
