//! Types shared by the resources of all services: ownership, timestamps and stored form.

use metadata_store::{Entity, LazyStore, Record, Scan, StoreError, Version};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{scan_all, unix_ms};

/// When a resource was created, and when and by whom it was last updated. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Creation time.
    pub created_unix_ms: u64,
    /// Time of the last update.
    pub updated_unix_ms: u64,
    /// Author of the last update.
    pub updated_by: String,
}

impl Stamp {
    /// The stamp of a resource that `author` creates now.
    pub fn now(author: &str) -> Self {
        let now = unix_ms();
        Self { created_unix_ms: now, updated_unix_ms: now, updated_by: author.to_owned() }
    }
}

/// An index entry that points to a resource, keyed by its id or by a unique value that it has claimed. The
/// field names are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerRecord {
    /// The id of the resource's project.
    pub project: String,
    /// The resource's id.
    pub id: Uuid,
}

impl Entity for OwnerRecord {
    const KIND: &'static str = "Owner";
    const SCHEMA: u32 = 1;
}

/// Marks that one resource depends on another. Both IDs are in the key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UseRecord {}

impl Entity for UseRecord {
    const KIND: &'static str = "Use";
    const SCHEMA: u32 = 1;
}

/// A resource as it is stored under `/SERVICE/KIND/PROJECT/ID`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored<E> {
    /// The id of the resource's project.
    pub project: String,
    /// The resource's id.
    pub id: Uuid,
    /// The record's version.
    pub version: Version,
    /// The decoded record.
    pub record: E,
}

impl<E: Entity> Stored<E> {
    /// Decodes a record and its key.
    ///
    /// # Errors
    /// When the key does not end in an id, or the value cannot be decoded.
    pub fn read(entry: &Record) -> Result<Self, StoreError> {
        let mut segments = entry.key.rsplit('/');
        let id = segments.next().and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| StoreError::corrupt(&entry.key, "the key does not end in an id"))?;
        let project = segments.next().unwrap_or_default().to_owned();
        Ok(Self { project, id, version: entry.version, record: entry.decode()? })
    }
}

/// Reads and decodes all resources under a prefix.
pub async fn resources<E: Entity>(store: &LazyStore, prefix: &str) -> Result<Vec<Stored<E>>, StoreError> {
    scan_all(store, &Scan::under(prefix), Stored::read).await
}
