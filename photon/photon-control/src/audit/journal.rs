//! Keeps the index in one file, a record per line.
//!
//! New records are appended and synced. The file is rewritten when it has outgrown the index, which removes
//! replaced, evicted and expired records.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, Write as _},
    path::PathBuf,
};

use parking_lot::RwLock;
use photon_runtime::WholeFile;

use super::{error_at, index::Index, record::Record};

/// How far the file may exceed the size of the index.
const SLACK_BYTES: u64 = 4 << 20;
/// The records that are written while the index is locked once.
const BATCH_RECORDS: usize = 1_000;

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    /// The length of the file's complete lines.
    bytes: u64,
    /// The sequence number up to which the index is saved.
    saved: u64,
    is_rewrite_due: bool,
}

impl Journal {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, bytes: 0, saved: 0, is_rewrite_due: false }
    }

    /// Reads the file into the index. Damaged lines are skipped; the other voters have their records.
    pub(super) fn load(&mut self, index: &RwLock<Index>) -> io::Result<()> {
        let mut reader = match File::open(&self.path) {
            Ok(file) => BufReader::new(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error_at(&self.path, &error)),
        };
        let mut index = index.write();
        let mut line = Vec::new();
        self.bytes = 0;
        loop {
            line.clear();
            reader.read_until(b'\n', &mut line).map_err(|error| error_at(&self.path, &error))?;
            let Some(text) = line.strip_suffix(b"\n") else { break };
            match str::from_utf8(text).ok().and_then(Record::parse) {
                Some(record) => index.insert(record),
                None => {
                    tracing::warn!(file = %self.path.display(), offset = self.bytes, "skipping a damaged line")
                }
            }
            self.bytes += line.len() as u64;
        }
        self.saved = index.last_sequence();
        Ok(())
    }

    pub(super) fn request_rewrite(&mut self) {
        self.is_rewrite_due = true;
    }

    /// Saves the records that are not in the file yet. After an error, the next call tries them again.
    pub(super) fn save(&mut self, index: &RwLock<Index>) -> io::Result<()> {
        let mut result = self.append(index);
        if result.is_ok() && (self.is_rewrite_due || self.bytes > index.read().bytes() as u64 + SLACK_BYTES) {
            result = self.rewrite(index);
        }
        result.map_err(|error| error_at(&self.path, &error))
    }

    fn append(&mut self, index: &RwLock<Index>) -> io::Result<()> {
        if index.read().last_sequence() == self.saved {
            return Ok(());
        }
        let file = OpenOptions::new().append(true).open(&self.path);
        let mut file = match file {
            Ok(file) if file.metadata()?.len() >= self.bytes => file,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // The file is new, or was deleted or truncated.
            _ => return self.rewrite(index),
        };
        // Cut off what a crash or a failed write has left.
        file.set_len(self.bytes)?;
        let saved = write_records(&mut file, index, self.saved)?;
        file.sync_data()?;
        self.bytes = file.metadata()?.len();
        self.saved = saved;
        Ok(())
    }

    fn rewrite(&mut self, index: &RwLock<Index>) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let replacement = WholeFile::create(&self.path)?;
        let mut file = replacement.file()?;
        let saved = write_records(&mut file, index, 0)?;
        let bytes = file.metadata()?.len();
        // If `finish` fails, either file may be in place. The next append then starts over.
        self.bytes = u64::MAX;
        replacement.finish()?;
        *self = Self { path: self.path.clone(), bytes, saved, is_rewrite_due: false };
        Ok(())
    }
}

/// Writes the records after a sequence number, and returns the last one. Holds no lock during I/O.
fn write_records(file: &mut File, index: &RwLock<Index>, mut sequence: u64) -> io::Result<u64> {
    loop {
        let mut batch = Vec::new();
        let index = index.read();
        for (number, record) in index.inserted_after(sequence).take(BATCH_RECORDS) {
            writeln!(batch, "{record}")?;
            sequence = number;
        }
        if batch.is_empty() {
            return Ok(index.last_sequence());
        }
        drop(index);
        file.write_all(&batch)?;
    }
}
