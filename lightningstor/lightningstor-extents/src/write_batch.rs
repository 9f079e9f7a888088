//! Batches consecutive records into one vectored write.
//!
//! Records are copied to a staging buffer. The full pages of a large body are written without a copy if they
//! are aligned in memory as in the file, which a [`Buffer`](crate::Buffer) ensures.

use std::{
    io::{self, IoSlice},
    ops::Range,
};

use bytes::Bytes;

use crate::{
    BLOCK_BYTES_MAX,
    output::Output,
    record::{ALIGN, PAGE_BYTES},
};

/// Fits two maximum-size records, each a block plus one page for its header.
const BATCH_BYTES_MAX: usize = 2 * (BLOCK_BYTES_MAX + PAGE_BYTES);
/// Shorter ranges are copied, because a write with many small slices is slower.
const ZERO_COPY_BYTES_MIN: usize = 32 << 10;

/// Records pending a write.
pub(crate) struct WriteBatch {
    /// The staging buffer, with one extra page for alignment.
    memory: Vec<u8>,
    /// `start..end` is the used part of `memory`. Its address is 4 KiB-aligned.
    start: usize,
    end: usize,
    /// Pages written without a copy, each with the offset in `memory` at which it is spliced in.
    zero_copy: Vec<(usize, Bytes)>,
    /// The total size of the batch.
    bytes: usize,
    /// The batch's offset in the extent, in units of [`ALIGN`].
    page: u32,
}

/// Returns the range of a body that can be written without a copy: its full pages, if they are aligned in
/// memory and large enough.
fn zero_copy_range(head_bytes: usize, body: &[u8]) -> Range<usize> {
    let start = PAGE_BYTES - head_bytes;
    let bytes = body.len().saturating_sub(start) / PAGE_BYTES * PAGE_BYTES;
    let is_aligned = (body.as_ptr().addr() + start).is_multiple_of(PAGE_BYTES);
    if is_aligned && bytes >= ZERO_COPY_BYTES_MIN { start..start + bytes } else { body.len()..body.len() }
}

impl WriteBatch {
    pub(crate) fn new() -> Self {
        let memory = vec![0_u8; BATCH_BYTES_MAX + PAGE_BYTES];
        let start = memory.as_ptr().align_offset(PAGE_BYTES).min(PAGE_BYTES);
        Self { memory, start, end: start, zero_copy: Vec::new(), bytes: 0, page: 0 }
    }

    /// Whether another record of this size fits. Any record fits in an empty batch.
    pub(crate) fn fits(&self, record_bytes: usize) -> bool {
        self.bytes + record_bytes <= BATCH_BYTES_MAX
    }

    /// Appends a record. It must fit, and must directly follow the previous one in the extent.
    pub(crate) fn add(&mut self, page: u32, head: &[u8], body: &Bytes) {
        if self.bytes == 0 {
            self.page = page;
        }
        let zero_copy = zero_copy_range(head.len(), body);
        self.copy(head, &body[..zero_copy.start]);
        if !zero_copy.is_empty() {
            self.bytes += zero_copy.len();
            self.zero_copy.push((self.end, body.slice(zero_copy.clone())));
            self.copy(&[], &body[zero_copy.end..]);
        }
    }

    /// Copies part of a record to the staging buffer, padded with zeros to a page boundary.
    fn copy(&mut self, head: &[u8], body: &[u8]) {
        let bytes = head.len() + body.len();
        let pages = &mut self.memory[self.end..self.end + bytes.next_multiple_of(PAGE_BYTES)];
        pages[..head.len()].copy_from_slice(head);
        pages[head.len()..bytes].copy_from_slice(body);
        // Clear stale data from an earlier record.
        pages[bytes..].fill(0);
        self.end += pages.len();
        self.bytes += pages.len();
    }

    /// Writes the batch and clears it, even on failure.
    pub(crate) fn write(&mut self, output: &mut Output) -> io::Result<()> {
        if self.bytes == 0 {
            return Ok(());
        }
        let result = output.write(&self.pages(), u64::from(self.page) * ALIGN);
        self.zero_copy.clear();
        self.end = self.start;
        self.bytes = 0;
        result
    }

    /// Returns the batch's slices in file order.
    fn pages(&self) -> Vec<IoSlice<'_>> {
        let mut pages = Vec::with_capacity(2 * self.zero_copy.len() + 1);
        let mut from = self.start;
        for (to, zero_copy) in &self.zero_copy {
            pages.extend([IoSlice::new(&self.memory[from..*to]), IoSlice::new(zero_copy)]);
            from = *to;
        }
        // The last record may end with a zero-copy page.
        if from < self.end {
            pages.push(IoSlice::new(&self.memory[from..self.end]));
        }
        pages
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        sync::Arc,
    };

    use tempfile::TempDir;

    use super::*;
    use crate::{
        Buffer,
        record::{CHUNK_BYTES, head_bytes},
    };

    /// Creates a file and its `Output`.
    fn output(dir: &TempDir, is_direct: bool) -> Output {
        let path = dir.path().join("file");
        let file = Arc::new(File::create_new(&path).unwrap());
        // A directory cannot be opened for writing, which forces buffered I/O.
        Output::new(if is_direct { path.as_path() } else { dir.path() }, file)
    }

    /// Returns a header and a body that is either aligned for zero-copy or off by one byte.
    fn record(bytes: usize, is_aligned: bool) -> (Vec<u8>, Bytes) {
        let mut buffer = Buffer::new(bytes + 1);
        buffer.as_mut().iter_mut().zip((0_u8..251).cycle()).for_each(|(slot, byte)| *slot = byte);
        let body = buffer.freeze();
        let body = if is_aligned { body.slice(..bytes) } else { body.slice(1..) };
        (vec![255; head_bytes(bytes)], body)
    }

    #[test]
    fn file_content_is_independent_of_alignment_and_io_mode() {
        let boundaries = [PAGE_BYTES, ZERO_COPY_BYTES_MIN + PAGE_BYTES, CHUNK_BYTES, 4 * CHUNK_BYTES];
        // Records that end on a page boundary, and bodies that end on a chunk boundary.
        let sizes: Vec<usize> =
            boundaries.map(|boundary| [boundary - head_bytes(boundary), boundary]).concat();
        for is_direct in [true, false] {
            let dir = TempDir::new().unwrap();
            let mut output = output(&dir, is_direct);
            let mut batch = WriteBatch::new();
            let mut expected = vec![0_u8; PAGE_BYTES];
            for size in sizes.iter().flat_map(|size| [size - 1, *size, size + 1]) {
                let group = [(size, true), (size, true), (10, true), (size, false), (size, true)];
                for (bytes, is_aligned) in group {
                    let (head, body) = record(bytes, is_aligned);
                    batch.add(u32::try_from(expected.len() / PAGE_BYTES).unwrap(), &head, &body);
                    expected.extend_from_slice(&head);
                    expected.extend_from_slice(&body);
                    expected.resize(expected.len().next_multiple_of(PAGE_BYTES), 0);
                }
                batch.write(&mut output).unwrap();
            }
            assert!(fs::read(dir.path().join("file")).unwrap() == expected, "direct: {is_direct}");
        }
    }

    #[test]
    fn aligned_large_body_copies_only_its_ends() {
        let mib = 1 << 20;
        let cases = [(mib, true, 2), (BLOCK_BYTES_MAX, true, 2), (mib, false, 257), (10_000, true, 3)];
        for (bytes, is_aligned, pages) in cases {
            let mut batch = WriteBatch::new();
            let (head, body) = record(bytes, is_aligned);
            batch.add(1, &head, &body);
            assert_eq!((batch.end - batch.start) / PAGE_BYTES, pages, "{bytes} bytes: {is_aligned}");
        }
    }

    #[test]
    fn body_is_released_after_write() {
        let dir = TempDir::new().unwrap();
        let mut output = output(&dir, true);
        let mut batch = WriteBatch::new();
        let head = [255_u8; 176];
        let memory: Arc<[u8]> = vec![7_u8; 2 << 20].into();
        let start = head.len().wrapping_sub(memory.as_ptr().addr()) % PAGE_BYTES;
        batch.add(1, &head, &Bytes::from_owner(Arc::clone(&memory)).slice(start..start + (1 << 20)));
        assert_eq!(Arc::strong_count(&memory), 2);
        batch.write(&mut output).unwrap();
        assert_eq!(Arc::strong_count(&memory), 1);
    }

    #[test]
    fn batch_fits_two_maximum_size_records() {
        for is_aligned in [true, false] {
            let mut batch = WriteBatch::new();
            let (head, body) = record(BLOCK_BYTES_MAX, is_aligned);
            for page in [1, 1_026] {
                assert!(batch.fits(head.len() + body.len()));
                batch.add(page, &head, &body);
            }
            assert!(!batch.fits(1));
        }
    }
}
