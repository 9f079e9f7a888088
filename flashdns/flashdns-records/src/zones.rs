//! A zone's record and its record sets. RDATA is stored in presentation format.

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
