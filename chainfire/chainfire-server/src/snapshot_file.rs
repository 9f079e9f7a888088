//! The file that `etcdctl snapshot save` writes and that etcd's tools read: a database in the format of bbolt, which is
//! etcd's, and the SHA-256 of it.
//!
//! The database is one tree of pages for each bucket, leaves and branches sorted by key, and a tree of the buckets over
//! them. It is written once from end to end and never changed, so there is no free page in it. What is read may have been
//! written by anybody: nothing in it is believed before it was looked at.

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

/// Behind the database.
pub(crate) const HASH_BYTES: u64 = 32;

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It cannot be read.
    #[error("the snapshot cannot be read")]
    Io(#[from] io::Error),
    /// It is not what was saved.
    #[error("the snapshot is cut short or damaged: its last 32 bytes are not the hash of those before them")]
    Hash,
    /// It was not saved as a snapshot, or not all of it is there.
    #[error(
        "the snapshot is cut short or damaged, or has no hash at its end, like member/snap/db of an etcd; \
         --skip-hash-check restores one of those"
    )]
    NoHash,
    /// It is something else.
    #[error("this is not an etcd or ChainFire snapshot: its header is invalid")]
    Foreign,
    /// Whoever made it made it wrong.
    #[error("the snapshot is damaged at page {page}: {what}")]
    Page {
        /// Which page.
        page: u64,
        /// What is wrong with it.
        what: &'static str,
    },
    /// It is another database.
    #[error("the snapshot has no bucket {0}")]
    NoBucket(&'static str),
}

/// Bytes of the database in a file, and whether there is a hash behind it: pages are of a multiple of 512 bytes.
fn measure(file: &mut (impl Read + Seek)) -> io::Result<(u64, bool)> {
    let bytes = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    Ok(if bytes % 512 == HASH_BYTES { (bytes - HASH_BYTES, true) } else { (bytes, false) })
}

/// Bytes of the database in a file that nobody checks.
pub(crate) fn trust(mut file: impl Read + Seek) -> Result<u64, FileError> {
    Ok(measure(&mut file)?.0)
}

/// Checks the whole file by its hash; returns the bytes of the database in it.
pub(crate) fn verify(mut file: impl Read + Seek) -> Result<u64, FileError> {
    let (database_bytes, has_hash) = measure(&mut file)?;
    if !has_hash {
        return Err(FileError::NoHash);
    }
    let (mut hash, mut block, mut left) = (Sha256::new(), vec![0; 1 << 20], database_bytes);
    while left > 0 {
        let now = usize::try_from(left).unwrap_or(usize::MAX).min(block.len());
        file.read_exact(&mut block[..now])?;
        hash.update(&block[..now]);
        left -= now as u64;
    }
    let mut said = [0; 32];
    file.read_exact(&mut said)?;
    if hash.finalize()[..] == said { Ok(database_bytes) } else { Err(FileError::Hash) }
}

/// What a snapshot holds, in the numbers of `etcdctl snapshot status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Summary {
    /// How far the store was.
    pub(crate) revision: u64,
    /// Rows of all buckets: also what is not a key, and what of the history of keys is retained.
    pub(crate) total_keys: u64,
    /// Bytes of the file.
    pub(crate) bytes: u64,
}

/// Checks a whole file, and says what is in it.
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
