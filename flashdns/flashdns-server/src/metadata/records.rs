//! The records that FlashDNS keeps in the metadata store.
//!
//! They are the source of truth for everything that is served. RDATA is stored in presentation format, so
//! that operators and tools can read the store. It is parsed and reformatted before it is written, so equal
//! record sets have equal text.

use std::{fmt, str::FromStr};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The unique ID of a zone, or of one generation of its rows. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Id(Uuid);

impl Id {
    /// Generates a random ID.
    pub fn random() -> Id {
        Id(Uuid::new_v4())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.simple().fmt(f)
    }
}

impl FromStr for Id {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Id, uuid::Error> {
        text.parse().map(Id)
    }
}

impl TryFrom<String> for Id {
    type Error = uuid::Error;

    fn try_from(text: String) -> Result<Id, uuid::Error> {
        text.parse()
    }
}

impl From<Id> for String {
    fn from(id: Id) -> String {
        id.to_string()
    }
}

/// A zone's name, SOA, current row generation and change log position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRecord {
    /// Absolute, lower case, with the final dot.
    pub name: String,
    /// The zone's permanent ID, which also keys its change log.
    pub id: Id,
    /// The generation of rows that is served. Each import creates a new one.
    pub root: Id,
    /// The SOA serial. It increases (RFC 1982) with every change.
    pub serial: u32,
    /// The rest of the SOA.
    pub soa: SoaRecord,
    /// The number of record sets, including the SOA.
    pub record_sets: u64,
    /// The zone's creation time.
    pub created_unix_ms: i64,
    /// Sequence of the last change in the log; the first is 1.
    pub change_seq: u64,
}

impl Entity for ZoneRecord {
    const KIND: &'static str = "Zone";
    const SCHEMA: u32 = 1;
}

/// A start of authority (RFC 1035 §3.3.13) without its serial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoaRecord {
    /// Primary name server.
    pub primary: String,
    /// Mailbox of the person responsible, as a name.
    pub mailbox: String,
    /// How often secondaries check the serial.
    pub refresh_s: u32,
    /// How long secondaries wait after a failed refresh.
    pub retry_s: u32,
    /// How long secondaries keep serving without a successful refresh.
    pub expire_s: u32,
    /// TTL of negative answers (RFC 2308 §4).
    pub minimum_s: u32,
    /// TTL of the record itself.
    pub ttl_s: u32,
}

/// A record set: all records with the same owner and type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSetRecord {
    /// The absolute owner name, in its original case.
    pub name: String,
    /// Mnemonic, or `TYPE123` (RFC 3597).
    #[serde(rename = "type")]
    pub rtype: String,
    /// Time to live.
    pub ttl_s: u32,
    /// The RDATA of each record in presentation format. Never empty.
    pub data: Vec<String>,
}

impl Entity for RecordSetRecord {
    const KIND: &'static str = "RecordSet";
    const SCHEMA: u32 = 1;
}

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
