//! An external merge sort of rows by revision. Rows that exceed the memory limit are spilled as sorted runs
//! to an anonymous temporary file, and merged from there.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    io::{self, BufReader, Read, Write as _},
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

/// Memory limit for buffered rows, and for all merge readers together.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// Minimum buffer size of a merge reader.
const READER_BYTES_MIN: usize = 4 << 10;
/// Size of a spilled row's header: its revision and length.
const HEADER_BYTES: usize = 12;

/// Disk space for rows that do not fit in memory.
#[derive(Debug, Clone)]
pub struct Scratch {
    /// The directory for the temporary file.
    pub folder: PathBuf,
    /// Maximum size of the temporary file.
    pub bytes_max: u64,
}

/// Collects unsorted rows.
#[derive(Debug)]
pub(super) struct Sorter {
    scratch: Scratch,
    memory_bytes_max: usize,
    rows: Vec<(u64, Vec<u8>)>,
    bytes: usize,
    file: Option<File>,
    /// The end offset of each sorted run in the file.
    run_ends: Vec<u64>,
}

impl Sorter {
    pub(super) fn new(scratch: Scratch) -> Self {
        Self::with_memory_limit(scratch, MEMORY_BYTES_MAX)
    }

    fn with_memory_limit(scratch: Scratch, memory_bytes_max: usize) -> Self {
        Self { scratch, memory_bytes_max, rows: Vec::new(), bytes: 0, file: None, run_ends: Vec::new() }
    }

    pub(super) fn push(&mut self, revision: u64, row: Vec<u8>) -> io::Result<()> {
        self.bytes += HEADER_BYTES + row.len();
        self.rows.push((revision, row));
        if self.bytes > self.memory_bytes_max { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let end = self.run_ends.last().copied().unwrap_or_default() + length(self.bytes);
        if end > self.scratch.bytes_max {
            let message = "not enough disk space for sorting; free some, or save from another node";
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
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
        self.run_ends.push(end);
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Sorted> {
        if self.file.is_some() && !self.rows.is_empty() {
            self.spill()?;
        }
        self.rows.sort_by_key(|(revision, _)| *revision);
        Ok(Sorted { rows: self.rows, file: self.file, run_ends: self.run_ends })
    }
}

fn length(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// Rows sorted by revision. The sort is stable.
#[derive(Debug)]
pub(super) struct Sorted {
    /// All rows, if none were spilled.
    rows: Vec<(u64, Vec<u8>)>,
    file: Option<File>,
    run_ends: Vec<u64>,
}

impl Sorted {
    /// Calls `visitor` for each row in order.
    pub(super) fn visit<E: From<io::Error>>(
        &self,
        mut visitor: impl FnMut(u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(file) = &self.file else {
            return self.rows.iter().try_for_each(|(revision, row)| visitor(*revision, row));
        };
        let mut runs = self.run_readers(file);
        let mut heap = BinaryHeap::new();
        for (index, run) in runs.iter_mut().enumerate() {
            heap.extend(read_revision(run)?.map(|revision| Reverse((revision, index))));
        }
        let mut row = Vec::new();
        while let Some(Reverse((revision, index))) = heap.pop() {
            read_row(&mut runs[index], &mut row)?;
            visitor(revision, &row)?;
            heap.extend(read_revision(&mut runs[index])?.map(|revision| Reverse((revision, index))));
        }
        Ok(())
    }

    fn run_readers<'a>(&self, file: &'a File) -> Vec<BufReader<RunReader<'a>>> {
        let bytes = (MEMORY_BYTES_MAX / self.run_ends.len().max(1)).max(READER_BYTES_MIN);
        let starts = std::iter::once(0).chain(self.run_ends.iter().copied());
        let runs = starts.zip(&self.run_ends).map(|(offset, end)| RunReader { file, offset, end: *end });
        runs.map(|run| BufReader::with_capacity(bytes.min(1 << 20), run)).collect()
    }
}

/// Reads one sorted run with positional reads, because the file is shared.
struct RunReader<'a> {
    file: &'a File,
    offset: u64,
    end: u64,
}

impl Read for RunReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = usize::try_from(self.end - self.offset).unwrap_or(usize::MAX).min(buffer.len());
        let bytes_read = self.file.read_at(&mut buffer[..remaining], self.offset)?;
        self.offset += length(bytes_read);
        Ok(bytes_read)
    }
}

/// Reads the revision of a run's next row. Returns `None` at the end of the run.
fn read_revision(run: &mut BufReader<RunReader<'_>>) -> io::Result<Option<u64>> {
    if run.buffer().is_empty() && run.get_ref().offset == run.get_ref().end {
        return Ok(None);
    }
    let mut revision = [0; 8];
    run.read_exact(&mut revision)?;
    Ok(Some(u64::from_be_bytes(revision)))
}

fn read_row(run: &mut BufReader<RunReader<'_>>, row: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    run.read_exact(&mut length)?;
    row.resize(usize::try_from(u32::from_be_bytes(length)).map_err(io::Error::other)?, 0);
    run.read_exact(row)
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
        fn sort_is_stable_for_any_memory_limit(
            rows in proptest::collection::vec((0_u64..20, proptest::collection::vec(any::<u8>(), 0..30)), 0..60),
            memory in 1_usize..1_000,
        ) {
            let mut sorter = Sorter::with_memory_limit(scratch(u64::MAX), memory);
            for (revision, row) in rows.clone() {
                sorter.push(revision, row).unwrap();
            }
            let sorted = sorter.finish().unwrap();
            let mut expected = rows;
            expected.sort_by_key(|(revision, _)| *revision);
            for _pass in 0..2 {
                let mut actual = Vec::new();
                sorted.visit(|revision, row| { actual.push((revision, row.to_vec())); io::Result::Ok(()) }).unwrap();
                prop_assert_eq!(&actual, &expected);
            }
        }
    }

    #[test]
    fn spill_respects_scratch_limit() {
        let mut sorter = Sorter::with_memory_limit(scratch(100), 50);
        let error = (0..10).find_map(|revision| sorter.push(revision, vec![7; 30]).err());
        assert_eq!(error.unwrap().kind(), io::ErrorKind::StorageFull);
    }
}
