//! Records that follow each other are written in one call.
//!
//! They are put together in memory, but for the pages of a large body that lies there as it will in the file. Those are written from
//! where they are, without a copy. A body that comes in a [`Buffer`](crate::Buffer) lies so.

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

/// Room for two of the largest records, each of them a block and a page for its head.
const GATHERED_BYTES_MAX: usize = 2 * (BLOCK_BYTES_MAX + PAGE_BYTES);
/// Less of a body is copied: a call with many small pieces takes longer.
const LENT_BYTES_MIN: usize = 32 << 10;

/// Records that wait to be written.
pub(crate) struct WriteBatch {
    /// Pages that were put together. A page longer than what is used of it.
    memory: Vec<u8>,
    /// The first place in it whose address is a multiple of 4 KiB, and the place of the next page.
    start: usize,
    end: usize,
    /// Pages that stay where they are. Each of these goes behind what is in `memory` before the place.
    lent: Vec<(usize, Bytes)>,
    /// How much waits in all.
    bytes: usize,
    /// Where it goes in the extent, in units of [`ALIGN`].
    at: u32,
}

/// The part of a body that can be written from where it is: the pages that it fills, if there are enough and they are pages in memory
/// too.
fn lendable(head_bytes: usize, body: &[u8]) -> Range<usize> {
    let start = PAGE_BYTES - head_bytes;
    let bytes = body.len().saturating_sub(start) / PAGE_BYTES * PAGE_BYTES;
    let is_placed = (body.as_ptr().addr() + start).is_multiple_of(PAGE_BYTES);
    if is_placed && bytes >= LENT_BYTES_MIN { start..start + bytes } else { body.len()..body.len() }
}

impl WriteBatch {
    pub(crate) fn new() -> Self {
        let memory = vec![0_u8; GATHERED_BYTES_MAX + PAGE_BYTES];
        let start = memory.as_ptr().align_offset(PAGE_BYTES).min(PAGE_BYTES);
        Self { memory, start, end: start, lent: Vec::new(), bytes: 0, at: 0 }
    }

    /// Whether there is room for another record of so many bytes. When nothing waits, there is.
    pub(crate) fn has_room(&self, record_bytes: usize) -> bool {
        self.bytes + record_bytes <= GATHERED_BYTES_MAX
    }

    /// Adds a record, for which there has to be room. It stands right behind the one before it.
    pub(crate) fn add(&mut self, at: u32, head: &[u8], body: &Bytes) {
        if self.bytes == 0 {
            self.at = at;
        }
        let lent = lendable(head.len(), body);
        self.copy(head, &body[..lent.start]);
        if !lent.is_empty() {
            self.bytes += lent.len();
            self.lent.push((self.end, body.slice(lent.clone())));
            self.copy(&[], &body[lent.end..]);
        }
    }

    /// Copies a part of a record. Behind it, zeros fill its last page.
    fn copy(&mut self, head: &[u8], body: &[u8]) {
        let bytes = head.len() + body.len();
        let pages = &mut self.memory[self.end..self.end + bytes.next_multiple_of(PAGE_BYTES)];
        pages[..head.len()].copy_from_slice(head);
        pages[head.len()..bytes].copy_from_slice(body);
        // Something of an earlier record may be left there.
        pages[bytes..].fill(0);
        self.end += pages.len();
        self.bytes += pages.len();
    }

    /// Writes what waits. Nothing waits then, even if that has failed.
    pub(crate) fn write(&mut self, output: &mut Output) -> io::Result<()> {
        if self.bytes == 0 {
            return Ok(());
        }
        let written = output.write(&self.pages(), u64::from(self.at) * ALIGN);
        self.lent.clear();
        (self.end, self.bytes) = (self.start, 0);
        written
    }

    /// All that waits, in order.
    fn pages(&self) -> Vec<IoSlice<'_>> {
        let mut pages = Vec::with_capacity(2 * self.lent.len() + 1);
        let mut from = self.start;
        for (to, lent) in &self.lent {
            pages.extend([IoSlice::new(&self.memory[from..*to]), IoSlice::new(lent)]);
            from = *to;
        }
        // The last record may end with a page that is lent.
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

    /// The way to a new file in a folder.
    fn output(folder: &TempDir, is_direct: bool) -> Output {
        let path = folder.path().join("file");
        let file = Arc::new(File::create_new(&path).unwrap());
        // A folder cannot be opened for writing, so that only the way through the page cache is left.
        Output::new(if is_direct { path.as_path() } else { folder.path() }, file)
    }

    /// A head, and a body that lies where it can be written from, or a byte beside it.
    fn record(bytes: usize, is_placed: bool) -> (Vec<u8>, Bytes) {
        let mut buffer = Buffer::new(bytes + 1);
        buffer.as_mut().iter_mut().zip((0_u8..251).cycle()).for_each(|(place, byte)| *place = byte);
        let body = buffer.freeze();
        let body = if is_placed { body.slice(..bytes) } else { body.slice(1..) };
        (vec![255; head_bytes(bytes)], body)
    }

    #[test]
    fn file_is_the_same_whichever_way_records_lie_in_memory_and_are_written() {
        let borders = [PAGE_BYTES, LENT_BYTES_MIN + PAGE_BYTES, CHUNK_BYTES, 4 * CHUNK_BYTES];
        // Records that end with a page, and bodies that end with a chunk.
        let sizes: Vec<usize> = borders.map(|border| [border - head_bytes(border), border]).concat();
        for is_direct in [true, false] {
            let folder = TempDir::new().unwrap();
            let mut output = output(&folder, is_direct);
            let (mut gathered, mut wanted) = (WriteBatch::new(), vec![0_u8; PAGE_BYTES]);
            for size in sizes.iter().flat_map(|size| [size - 1, *size, size + 1]) {
                let group = [(size, true), (size, true), (10, true), (size, false), (size, true)];
                for (bytes, is_placed) in group {
                    let (head, body) = record(bytes, is_placed);
                    gathered.add(u32::try_from(wanted.len() / PAGE_BYTES).unwrap(), &head, &body);
                    wanted.extend_from_slice(&head);
                    wanted.extend_from_slice(&body);
                    wanted.resize(wanted.len().next_multiple_of(PAGE_BYTES), 0);
                }
                gathered.write(&mut output).unwrap();
            }
            assert!(fs::read(folder.path().join("file")).unwrap() == wanted, "direct: {is_direct}");
        }
    }

    #[test]
    fn only_the_ends_of_a_large_body_are_copied_if_it_lies_as_in_the_file() {
        let whole = 1 << 20;
        let cases = [(whole, true, 2), (BLOCK_BYTES_MAX, true, 2), (whole, false, 257), (10_000, true, 3)];
        for (bytes, is_placed, pages) in cases {
            let mut gathered = WriteBatch::new();
            let (head, body) = record(bytes, is_placed);
            gathered.add(1, &head, &body);
            assert_eq!((gathered.end - gathered.start) / PAGE_BYTES, pages, "{bytes} bytes: {is_placed}");
        }
    }

    #[test]
    fn memory_of_a_body_is_kept_until_it_is_written_and_no_longer() {
        let folder = TempDir::new().unwrap();
        let mut output = output(&folder, true);
        let (mut gathered, head) = (WriteBatch::new(), [255_u8; 176]);
        let memory: Arc<[u8]> = vec![7_u8; 2 << 20].into();
        let start = head.len().wrapping_sub(memory.as_ptr().addr()) % PAGE_BYTES;
        gathered.add(1, &head, &Bytes::from_owner(Arc::clone(&memory)).slice(start..start + (1 << 20)));
        assert_eq!(Arc::strong_count(&memory), 2);
        gathered.write(&mut output).unwrap();
        assert_eq!(Arc::strong_count(&memory), 1);
    }

    #[test]
    fn two_of_the_largest_records_are_written_together() {
        for is_placed in [true, false] {
            let mut gathered = WriteBatch::new();
            let (head, body) = record(BLOCK_BYTES_MAX, is_placed);
            for at in [1, 1_026] {
                assert!(gathered.has_room(head.len() + body.len()));
                gathered.add(at, &head, &body);
            }
            assert!(!gathered.has_room(1));
        }
    }
}
