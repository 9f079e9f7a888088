//! The snapshot file format of `etcdctl snapshot save`: a bbolt database followed by its SHA-256.
//!
//! The database has one B+tree per bucket and a root tree of buckets. It is written sequentially and never
//! modified, so it has no free pages. Input files are untrusted and are validated as they are read.

mod page;
mod reader;
mod writer;

use std::io::{self, Read, Seek, SeekFrom};

use chainfire_store::backend::Bucket;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

pub(crate) use self::{
    reader::{Reader, Row},
    writer::write,
};

/// Size of the SHA-256 trailer.
pub(crate) const HASH_BYTES: u64 = 32;

/// An error from reading a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Reading the file failed.
    #[error("the snapshot cannot be read")]
    Io(#[from] io::Error),
    /// The trailing hash does not match the contents.
    #[error("the snapshot is cut short or damaged: its last 32 bytes are not the hash of those before them")]
    Hash,
    /// The file has no trailing hash: it is truncated or is a raw database file.
    #[error(
        "the snapshot is cut short or damaged, or has no hash at its end, like member/snap/db of an etcd; \
         `chainfire snapshot restore --skip-hash-check` restores one of those"
    )]
    NoHash,
    /// The file is not a bbolt database.
    #[error("this is not an etcd or ChainFire snapshot: its header is invalid")]
    Foreign,
    /// A page is corrupt.
    #[error("the snapshot is damaged at page {page}: {what}")]
    Page {
        /// The page number.
        page: u64,
        /// A description of the corruption.
        what: &'static str,
    },
    /// A required bucket is missing, so this is not an etcd database.
    #[error("the snapshot has no bucket {0}")]
    NoBucket(&'static str),
}

/// Returns the database's size and whether a hash follows it. Relies on page sizes being multiples of 512
/// bytes.
fn measure(file: &mut (impl Read + Seek)) -> io::Result<(u64, bool)> {
    let bytes = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    Ok(if bytes % 512 == HASH_BYTES { (bytes - HASH_BYTES, true) } else { (bytes, false) })
}

/// Returns the database's size without checking the hash.
pub(crate) fn unverified_size(mut file: impl Read + Seek) -> Result<u64, FileError> {
    Ok(measure(&mut file)?.0)
}

/// Verifies the file's hash and returns the database's size.
pub(crate) fn verify(mut file: impl Read + Seek) -> Result<u64, FileError> {
    let (database_bytes, has_hash) = measure(&mut file)?;
    if !has_hash {
        return Err(FileError::NoHash);
    }
    let mut hash = Sha256::new();
    let mut block = vec![0; 1 << 20];
    let mut remaining = database_bytes;
    while remaining > 0 {
        let length = usize::try_from(remaining).unwrap_or(usize::MAX).min(block.len());
        file.read_exact(&mut block[..length])?;
        hash.update(&block[..length]);
        remaining -= length as u64;
    }
    let mut stored_hash = [0; 32];
    file.read_exact(&mut stored_hash)?;
    if hash.finalize()[..] == stored_hash { Ok(database_bytes) } else { Err(FileError::Hash) }
}

/// The figures that `etcdctl snapshot status` reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Summary {
    /// The store's revision when the snapshot was taken.
    pub(crate) revision: u64,
    /// Number of rows in all buckets, including metadata and retained history.
    pub(crate) total_keys: u64,
    /// The file size.
    pub(crate) bytes: u64,
}

/// Verifies a file and summarizes its contents.
pub(crate) fn summarize(mut file: impl Read + Seek) -> Result<Summary, FileError> {
    let database_bytes = verify(&mut file)?;
    let mut database = Reader::open(file, database_bytes)?;
    let mut summary = Summary { revision: 0, total_keys: 0, bytes: database_bytes + HASH_BYTES };
    for bucket in Bucket::ALL {
        for row in database.rows(bucket.name())?.into_iter().flatten() {
            let Row { key, value, .. } = row?;
            summary.revision = summary.revision.max(bucket.revision(&key, &value));
            summary.total_keys += 1;
        }
    }
    Ok(summary)
}

#[cfg(test)]
mod tests;
