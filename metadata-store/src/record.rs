//! Read results: versioned records, pages and watch revisions.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Entity, StoreError, Token};

/// A namespace revision, which is also the version of every record written in it. 0 means absent, or no
/// minimum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub u64);

impl Version {
    /// The version of a record that does not exist.
    pub const ABSENT: Version = Version(0);

    /// The next revision, at which a watch resumes.
    #[must_use]
    pub fn next(self) -> Version {
        Version(self.0.saturating_add(1))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A key with its value and version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The full key, including the service's prefix.
    pub key: String,
    /// The value, truncated if the scan set `value_bytes_max`.
    pub value: Bytes,
    /// The revision that last wrote the record.
    pub version: Version,
}

impl Record {
    /// Decodes the value as a typed record.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the value is not a valid `E`.
    pub fn decode<E: Entity>(&self) -> Result<E, StoreError> {
        crate::decode(&self.key, &self.value)
    }
}

/// One page of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The records, in key order.
    pub records: Vec<Record>,
    /// The sorted common prefixes of the keys that the scan's delimiter grouped.
    pub folded: Vec<String>,
    /// The revision that was read, which is the same for all pages of the scan.
    pub revision: Version,
    /// The token for the next page, or `None` on the last page.
    pub next: Option<Token>,
}

/// All changes of one revision under the watched prefix.
///
/// A revision without events is a progress notification: everything up to `version` has been delivered. Idle
/// watches receive these periodically, so a long silence means that the watch is dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// The revision number.
    pub version: Version,
    /// The changes, at most one per key.
    pub events: Vec<Event>,
}

/// A change to one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The record's key.
    pub key: String,
    /// The new value, or `None` if the record was deleted.
    pub value: Option<Bytes>,
    /// The record's previous version, or 0 if it was absent.
    pub previous: Version,
}
