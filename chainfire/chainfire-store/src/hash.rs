//! A checksum of all records at a revision, for comparing replicas.

use std::ops::ControlFlow;

use flaredb_engine::Span;

use crate::{
    Store, StoreError,
    number::{signed, unsigned},
};

/// A hash of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeysHash {
    /// CRC-32 over all records, in the order of keys.
    pub hash: u32,
    /// The revision that was hashed.
    pub revision: i64,
    /// The compaction revision.
    pub compacted: i64,
}

impl Store {
    /// Hashes the records at `revision`, or at the current revision if it is 0.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, or storage fails.
    pub fn hash_kv(&self, revision: i64) -> Result<KeysHash, StoreError> {
        let compacted = self.check_readable(revision)?;
        let mut hash = crc32fast::Hasher::new();
        let Some(info) = self.namespace() else {
            return Ok(KeysHash { hash: hash.finalize(), revision: self.revision(), compacted });
        };
        let span = Span { revision: (revision > 0).then(|| unsigned(revision)), ..Span::default() };
        let revision = self.region().visit(info.id, &span, |row| {
            hash.update(&u64::try_from(row.key.len()).unwrap_or(u64::MAX).to_be_bytes());
            hash.update(row.key);
            hash.update(&row.version.to_be_bytes());
            hash.update(&u64::try_from(row.value.len()).unwrap_or(u64::MAX).to_be_bytes());
            hash.update(row.value);
            ControlFlow::Continue(())
        })?;
        Ok(KeysHash { hash: hash.finalize(), revision: signed(revision), compacted })
    }
}
