//! Rows in the order of revisions, however many there are: what does not fit into a bounded piece of memory is sorted
//! piece by piece into a file without a name, and merged from there.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    io::{self, BufReader, Read, Write as _},
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

/// What is in memory at once, and what all readers of the file have together.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// What one reader has at least.
const READER_BYTES_MIN: usize = 4 << 10;
/// Revision and length.
const HEADER_BYTES: usize = 12;

/// Where rows are put that do not fit into memory.
#[derive(Debug, Clone)]
pub struct Scratch {
    /// The folder.
    pub folder: PathBuf,
    /// As much room as may be used there.
    pub bytes_max: u64,
}

/// Takes rows in any order.
#[derive(Debug)]
pub(super) struct Sorter {
    scratch: Scratch,
    memory_bytes_max: usize,
    rows: Vec<(u64, Vec<u8>)>,
    bytes: usize,
    file: Option<File>,
    /// Where the sorted pieces of the file end.
    ends: Vec<u64>,
}

impl Sorter {
    pub(super) fn new(scratch: Scratch) -> Self {
        Self::within(scratch, MEMORY_BYTES_MAX)
    }

    fn within(scratch: Scratch, memory_bytes_max: usize) -> Self {
        Self { scratch, memory_bytes_max, rows: Vec::new(), bytes: 0, file: None, ends: Vec::new() }
    }

    pub(super) fn push(&mut self, revision: u64, row: Vec<u8>) -> io::Result<()> {
        self.bytes += HEADER_BYTES + row.len();
        self.rows.push((revision, row));
        if self.bytes > self.memory_bytes_max { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let end = self.ends.last().copied().unwrap_or_default() + length(self.bytes);
        if end > self.scratch.bytes_max {
            let words = "not enough disk space for sorting; free some, or save from another node";
            return Err(io::Error::new(io::ErrorKind::StorageFull, words));
        }
        self.rows.sort_by_key(|(revision, _)| *revision);
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.scratch.folder)?),
        };
        let mut out = io::BufWriter::with_capacity(1 << 20, file);
        for (revision, row) in self.rows.drain(..) {
            out.write_all(&revision.to_be_bytes())?;
            out.write_all(&u32::try_from(row.len()).map_err(io::Error::other)?.to_be_bytes())?;
            out.write_all(&row)?;
        }
        out.flush()?;
        self.bytes = 0;
        self.ends.push(end);
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Sorted> {
        if self.file.is_some() && !self.rows.is_empty() {
            self.spill()?;
        }
        self.rows.sort_by_key(|(revision, _)| *revision);
        Ok(Sorted { rows: self.rows, file: self.file, ends: self.ends })
    }
}

fn length(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// Rows by revision; those of one revision in the order in which they came.
#[derive(Debug)]
pub(super) struct Sorted {
    /// All of them, if there is no file.
    rows: Vec<(u64, Vec<u8>)>,
    file: Option<File>,
    ends: Vec<u64>,
}

impl Sorted {
    /// Shows all rows.
    pub(super) fn visit<E: From<io::Error>>(
        &self,
        mut look: impl FnMut(u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(file) = &self.file else {
            return self.rows.iter().try_for_each(|(revision, row)| look(*revision, row));
        };
        let mut pieces = self.pieces(file);
        let mut next = BinaryHeap::new();
        for (number, piece) in pieces.iter_mut().enumerate() {
            next.extend(revision_of(piece)?.map(|revision| Reverse((revision, number))));
        }
        let mut row = Vec::new();
        while let Some(Reverse((revision, number))) = next.pop() {
            read_row(&mut pieces[number], &mut row)?;
            look(revision, &row)?;
            next.extend(revision_of(&mut pieces[number])?.map(|revision| Reverse((revision, number))));
        }
        Ok(())
    }

    fn pieces<'a>(&self, file: &'a File) -> Vec<BufReader<Piece<'a>>> {
        let bytes = (MEMORY_BYTES_MAX / self.ends.len().max(1)).max(READER_BYTES_MIN);
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        let pieces = starts.zip(&self.ends).map(|(at, end)| Piece { file, at, end: *end });
        pieces.map(|piece| BufReader::with_capacity(bytes.min(1 << 20), piece)).collect()
    }
}

/// A part of a file that others read as well.
struct Piece<'a> {
    file: &'a File,
    at: u64,
    end: u64,
}

impl Read for Piece<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.at).unwrap_or(usize::MAX).min(buffer.len());
        let read = self.file.read_at(&mut buffer[..left], self.at)?;
        self.at += length(read);
        Ok(read)
    }
}

/// The revision of a piece's next row; `None`: there is none.
fn revision_of(piece: &mut BufReader<Piece<'_>>) -> io::Result<Option<u64>> {
    if piece.buffer().is_empty() && piece.get_ref().at == piece.get_ref().end {
        return Ok(None);
    }
    let mut revision = [0; 8];
    piece.read_exact(&mut revision)?;
    Ok(Some(u64::from_be_bytes(revision)))
}

fn read_row(piece: &mut BufReader<Piece<'_>>, row: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    piece.read_exact(&mut length)?;
    row.resize(usize::try_from(u32::from_be_bytes(length)).map_err(io::Error::other)?, 0);
    piece.read_exact(row)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn scratch(bytes_max: u64) -> Scratch {
        Scratch { folder: std::env::temp_dir(), bytes_max }
    }

    proptest! {
        #[test]
        fn rows_come_by_revision_wherever_they_were(
            rows in proptest::collection::vec((0_u64..20, proptest::collection::vec(any::<u8>(), 0..30)), 0..60),
            memory in 1_usize..1_000,
        ) {
            let mut sorter = Sorter::within(scratch(u64::MAX), memory);
            for (revision, row) in rows.clone() {
                sorter.push(revision, row).unwrap();
            }
            let sorted = sorter.finish().unwrap();
            let mut wanted = rows;
            wanted.sort_by_key(|(revision, _)| *revision);
            for _pass in 0..2 {
                let mut found = Vec::new();
                sorted.visit(|revision, row| { found.push((revision, row.to_vec())); io::Result::Ok(()) }).unwrap();
                prop_assert_eq!(&found, &wanted);
            }
        }
    }

    #[test]
    fn no_more_room_is_taken_on_the_disk_than_was_given() {
        let mut sorter = Sorter::within(scratch(100), 50);
        let full = (0..10).find_map(|revision| sorter.push(revision, vec![7; 30]).err());
        assert_eq!(full.unwrap().kind(), io::ErrorKind::StorageFull);
    }
}
