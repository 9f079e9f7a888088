//! The stored form of a node's lease.

use std::time::Duration;

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

use crate::leases::DURATION_MIN;

/// Names the owner of a node's leased instances. The node itself is the owner for as long as it renews this
/// record. If it stops, another node takes over and restarts the instances elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLease", into = "StoredLease")]
pub(crate) struct LeaseRecord {
    /// A node name.
    pub(crate) owner: String,
    /// How long the node's guests may still run after this record was written, in whole seconds.
    pub(crate) duration: Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum StoredLease {
    /// Lacks `owner`, so that a release below feature level 3 cannot decode it. If such a node joins later,
    /// it ignores the lease instead of taking it over too early.
    Extended { holder: String, duration_s: u32 },
    /// Lasts for [`DURATION_MIN`].
    Minimal { owner: String },
}

impl LeaseRecord {
    /// Creates a lease of the shortest duration.
    pub(crate) fn new(owner: &str) -> Self {
        Self { owner: owner.to_owned(), duration: DURATION_MIN }
    }
}

impl Entity for LeaseRecord {
    const KIND: &'static str = "Lease";
    const SCHEMA: u32 = 1;
}

impl From<StoredLease> for LeaseRecord {
    fn from(stored: StoredLease) -> Self {
        match stored {
            StoredLease::Extended { holder, duration_s } => {
                Self { owner: holder, duration: Duration::from_secs(duration_s.into()) }
            }
            StoredLease::Minimal { owner } => Self { owner, duration: DURATION_MIN },
        }
    }
}

impl From<LeaseRecord> for StoredLease {
    fn from(LeaseRecord { owner, duration }: LeaseRecord) -> Self {
        if duration <= DURATION_MIN {
            return Self::Minimal { owner };
        }
        Self::Extended { holder: owner, duration_s: duration.as_secs().try_into().unwrap_or(u32::MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_lease_has_the_released_encoding() {
        for (seconds, text) in [(8, r#"{"owner":"a"}"#), (60, r#"{"holder":"a","duration_s":60}"#)] {
            let record = LeaseRecord { owner: "a".to_owned(), duration: Duration::from_secs(seconds) };
            assert_eq!(serde_json::to_string(&record).unwrap(), text);
            assert_eq!(serde_json::from_str::<LeaseRecord>(text).unwrap(), record);
        }
    }
}
