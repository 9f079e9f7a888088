//! A read-only dry run of a migration.

use std::time::{Duration, Instant};

use flaredb_proto::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use futures::TryStreamExt as _;
use serde::Serialize;
use serde_json::Value;

use super::{Digest, MigrateError, Migration, Phase, digest::Leaf, throttle::Priority};

/// Maximum number of keys listed. The rest are only counted.
const LISTED_KEYS_MAX: usize = 20;
/// A rough ratio of migration time to the time of one full read. A migration reads the records, writes them
/// to a quorum and reads both sides to compare, all at a 50% duty cycle.
const ESTIMATE_FACTOR: u32 = 8;

/// The result of a dry run.
#[derive(Debug, Clone, Serialize)]
pub struct Plan {
    /// The service's name.
    pub service: String,
    /// The migration's current phase.
    pub phase: Phase,
    /// Records in ChainFire.
    pub records: u64,
    /// The total size of the keys and values.
    pub bytes: u64,
    /// The hash of all keys, versions and values.
    pub digest: String,
    /// Records that exceed FlareDB's size limits. A migration fails at the first one.
    pub too_large: Keys,
    /// Records attached to a lease. They are copied without it, and never expire in FlareDB.
    pub leased: Keys,
    /// Records whose value is not JSON. They are copied unchanged.
    pub no_json: Keys,
    /// The estimated copy time in milliseconds.
    pub estimate_ms: u64,
}

/// A count of keys, with the first few as examples.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Keys {
    /// The total number of keys.
    pub count: usize,
    /// The first keys, up to 20.
    pub first: Vec<String>,
}

impl Keys {
    fn add(&mut self, key: &[u8]) {
        self.count += 1;
        if self.first.len() < LISTED_KEYS_MAX {
            self.first.push(String::from_utf8_lossy(key).into_owned());
        }
    }
}

impl Migration {
    /// Reads all records without modifying either cluster.
    ///
    /// # Errors
    /// If a cluster does not respond, or the target namespace already has unrelated records.
    pub async fn plan(&self) -> Result<Plan, MigrateError> {
        let phase = self.phase().await?;
        let start = Instant::now();
        let mut records = std::pin::pin!(self.source.records(0, Priority::Low));
        let mut digest = Digest::default();
        let mut too_large = Keys::default();
        let mut leased = Keys::default();
        let mut no_json = Keys::default();
        while let Some(leaf) = records.try_next().await? {
            digest.add(&leaf);
            if leaf.leased {
                leased.add(&leaf.key);
            }
            if !fits(&leaf) {
                too_large.add(&leaf.key);
            }
            if serde_json::from_slice::<Value>(&leaf.value).is_err() {
                no_json.add(&leaf.key);
            }
        }
        let estimate: Duration = start.elapsed() * ESTIMATE_FACTOR;
        Ok(Plan {
            service: self.source.namespace.name.to_owned(),
            phase,
            records: digest.records(),
            bytes: digest.bytes(),
            digest: digest.to_string(),
            too_large,
            leased,
            no_json,
            estimate_ms: u64::try_from(estimate.as_millis()).unwrap_or(u64::MAX),
        })
    }
}

fn fits(leaf: &Leaf) -> bool {
    leaf.key.len() <= KEY_BYTES_MAX && leaf.value.len() <= VALUE_BYTES_MAX
}
