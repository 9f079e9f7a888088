//! Commits: atomic batches of writes, guarded by comparisons.

use std::fmt;

use bytes::Bytes;

use crate::{StoreError, Version, check};

/// An atomic batch: if every compare holds, every write takes effect, all in one revision; otherwise none
/// does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Commit {
    /// The preconditions.
    pub compares: Vec<Compare>,
    /// Prefixes that must contain no records. Each ends with `/` and is longer than the service's prefix. A
    /// conflict reports the first record under the prefix.
    pub nothing_under: Vec<String>,
    /// The writes, at most one per key.
    pub writes: Vec<Write>,
    /// Makes the commit safe to resend after an unknown outcome. A second commit with the same id writes
    /// nothing and returns the first one's result, as long as the history retains it.
    pub idempotency_id: Option<IdempotencyId>,
}

/// A precondition: the record is at this version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The record's key.
    pub key: String,
    /// The expected version, or 0 if the record must be absent.
    pub version: Version,
}

/// One write of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Creates or replaces a record.
    Put {
        /// The record's key.
        key: String,
        /// UTF-8 JSON, or a format byte from 1 to 8 followed by binary data. At most 1 MiB.
        value: Bytes,
    },
    /// Deletes a record. Deleting an absent key succeeds and emits no event.
    Delete {
        /// The record's key.
        key: String,
    },
}

impl Commit {
    /// Builds a commit that writes one record if it is at version `expected` (0 for absent).
    pub fn put(key: &str, value: Bytes, expected: Version) -> Commit {
        Commit::single_write(Write::Put { key: key.to_owned(), value }, expected)
    }

    /// Builds a commit that deletes one record if it is at version `expected`.
    pub fn delete(key: &str, expected: Version) -> Commit {
        Commit::single_write(Write::Delete { key: key.to_owned() }, expected)
    }

    fn single_write(write: Write, version: Version) -> Commit {
        let compare = Compare { key: write.key().to_owned(), version };
        let idempotency_id = Some(IdempotencyId::random());
        Commit { compares: vec![compare], writes: vec![write], idempotency_id, ..Commit::default() }
    }
}

impl Write {
    /// The key that is written or deleted.
    pub fn key(&self) -> &str {
        match self {
            Write::Put { key, .. } | Write::Delete { key } => key,
        }
    }
}

/// Identifies a commit, so that it is applied only once even if it is resent. At most 64 bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct IdempotencyId(Bytes);

impl IdempotencyId {
    /// Generates a unique id, from the time and 80 random bits.
    pub fn random() -> IdempotencyId {
        IdempotencyId(flaredb_client::idempotency_id())
    }

    /// Wraps an id chosen by the caller.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `id` is empty or longer than 64 bytes.
    pub fn new(id: impl Into<Bytes>) -> Result<IdempotencyId, StoreError> {
        let id = id.into();
        check::idempotency_id(&id)?;
        Ok(IdempotencyId(id))
    }

    /// The id's raw bytes.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for IdempotencyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for IdempotencyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IdempotencyId({self})")
    }
}
