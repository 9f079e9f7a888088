//! A read-only dry run of a migration.

use std::time::{Duration, Instant};

use flaredb_proto::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use futures::TryStreamExt as _;
use serde::Serialize;
use serde_json::Value;

use super::{Digest, MigrateError, Migration, Phase, digest::Leaf, throttle::Priority};

/// Keys that are named; the others are counted.
const NAMED_MAX: usize = 20;
/// A rough guess: what is read once here is then read, written on a quorum of disks, and read on both sides to compare, in half
/// of the time.
const WRITING: u32 = 8;

/// What a move would meet.
#[derive(Debug, Clone, Serialize)]
pub struct Plan {
    /// The service.
    pub service: String,
    /// How far a move is that has begun.
    pub phase: Phase,
    /// Records in ChainFire.
    pub records: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
    /// Of all of them, keys, versions and values.
    pub digest: String,
    /// Records that FlareDB does not take. A move stops at the first of them.
    pub too_large: Keys,
    /// Records that live by a lease. They are copied and have none in FlareDB: they stay.
    pub leased: Keys,
    /// Records whose value is no JSON. They are copied as they are.
    pub no_json: Keys,
    /// About how long copying takes, in milliseconds.
    pub estimate_ms: u64,
}

/// How many keys, and the first of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Keys {
    /// How many.
    pub count: usize,
    /// The first of them.
    pub first: Vec<String>,
}

impl Keys {
    fn add(&mut self, key: &[u8]) {
        self.count += 1;
        if self.first.len() < NAMED_MAX {
            self.first.push(String::from_utf8_lossy(key).into_owned());
        }
    }
}

impl Migration {
    /// Reads everything and changes nothing, on either side.
    ///
    /// # Errors
    /// When a cluster does not answer, or FlareDB has records of its own where these would go.
    pub async fn plan(&self) -> Result<Plan, MigrateError> {
        let phase = self.phase().await?;
        let began = Instant::now();
        let mut records = std::pin::pin!(self.source.records(0, Priority::No));
        let (mut digest, mut too_large) = (Digest::default(), Keys::default());
        let (mut leased, mut no_json) = (Keys::default(), Keys::default());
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
        let estimate: Duration = began.elapsed() * WRITING;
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
