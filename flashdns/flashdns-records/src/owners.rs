//! The owners of record sets that another service maintains.

use metadata_store::Entity;
use photon_records::Holder;
use serde::{Deserialize, Serialize};

use crate::zones::RecordSetRecord;

/// The sets that a resource owns at one name. It is written in the same commit as those sets, and applies only
/// while the zone has their data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NameOwner {
    /// The zone's name: absolute, in lower case.
    pub zone: String,
    /// Absolute, in lower case.
    pub name: String,
    /// The owner.
    pub holder: Holder,
    /// What the sets are for.
    pub purpose: Purpose,
    /// The owned sets. For a challenge, only the owned records of its set.
    pub sets: Vec<RecordSetRecord>,
    /// The project whose member asked for the name. Empty for an operator's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub project: String,
    /// Whether all nodes were known to be upgraded. Changes are then refused even while one does not answer.
    pub is_confirmed: bool,
    /// When a challenge was last added.
    pub challenged_unix_ms: i64,
}

/// What a name's owned sets are for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Purpose {
    /// The A and AAAA records of a load balancer or a floating IP.
    #[default]
    Addresses,
    /// The TXT records of pending ACME challenges. Users may have records in the same set.
    Challenge,
    /// The sets of a wildcard that a challenge keeps from matching (RFC 4592 §2.2.2). Users may replace them.
    WildcardCopy,
}

impl Entity for NameOwner {
    const KIND: &'static str = "NameOwner";
    const SCHEMA: u32 = 1;
}

impl NameOwner {
    /// Returns the records of `set`, a set of the zone, that are owned.
    pub fn owned_records<'a>(&'a self, set: &RecordSetRecord) -> Vec<&'a String> {
        let is_same_set =
            |own: &&RecordSetRecord| own.rtype == set.rtype && own.name.eq_ignore_ascii_case(&set.name);
        let Some(own) = self.sets.iter().find(is_same_set) else { return Vec::new() };
        let applies = self.purpose == Purpose::Challenge || own.data == set.data;
        own.data.iter().filter(|record| applies && set.data.contains(record)).collect()
    }
}
