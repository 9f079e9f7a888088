//! The records that FlashDNS keeps in the metadata store.
//!
//! They are the source of truth for everything that is served. RDATA is stored in presentation format, so
//! that operators and tools can read the store. It is parsed and reformatted before it is written, so equal
//! record sets have equal text.

pub use flashdns_records::zones::{Id, RecordSetRecord, SoaRecord, ZoneRecord};
use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// A change log entry, with the data needed for incremental transfers, history and rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The zone's serial after the change.
    pub serial: u32,
    /// The time of the change.
    pub at_unix_ms: i64,
    /// The user or service that made the change.
    pub actor: String,
    /// The actor's comment.
    pub comment: String,
    /// The affected record sets before the change.
    pub removed: Vec<RecordSetRecord>,
    /// The affected record sets after the change.
    pub added: Vec<RecordSetRecord>,
    /// Whether the change was too large to list. If so, both lists are empty.
    pub unlisted: bool,
}

impl Entity for ChangeRecord {
    const KIND: &'static str = "Change";
    const SCHEMA: u32 = 1;
}

/// The stored response to a change, returned when a caller retries with the same idempotency ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoneRecord {
    /// The zone's serial after the change.
    pub serial: u32,
    /// The time of the change. The record is kept for a day.
    pub at_unix_ms: i64,
    /// A checksum of the request, to detect reuse of the ID for a different request.
    pub fingerprint: u32,
    /// The record sets that the change wrote.
    pub record_sets: Vec<RecordSetRecord>,
}

impl Entity for DoneRecord {
    const KIND: &'static str = "Done";
    const SCHEMA: u32 = 1;
}

/// The services that can own names.
pub(crate) const OWNERS: [&str; 2] = ["fiberlb", "prismnet"];

/// The names whose address records another service manages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedNamesRecord {
    /// Absolute, in lower case.
    pub names: std::collections::BTreeSet<String>,
}

impl Entity for OwnedNamesRecord {
    const KIND: &'static str = "OwnedNames";
    const SCHEMA: u32 = 1;
}

/// Marks rows for deletion by the sweeper.
///
/// An import creates one for its new generation before writing any row, and claims the rows in its final
/// commit, so they cannot leak. A commit that orphans rows also creates one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashRecord {
    /// The key prefixes to delete.
    pub prefixes: Vec<String>,
    /// The earliest time at which the rows may be deleted.
    pub not_before_unix_ms: i64,
    /// Whether deletion has started. An import can then no longer claim the rows.
    pub doomed: bool,
}

impl Entity for TrashRecord {
    const KIND: &'static str = "Trash";
    const SCHEMA: u32 = 1;
}
