//! The durable queue of keys whose last change has not reached the target, and the lag that follows from it.

use metadata_store::{Compare, Entity, MetadataStore as _, StoreError, Write};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ReplicationRecord;
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{ServiceStore, keys},
};

/// The maximum number of entries added or removed per commit.
pub(super) const BATCH_MAX: usize = 500;
/// The maximum number of entries read for a status report.
const COUNTED_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Failure>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) error: String,
    pub(super) retry_unix_ms: u64,
}

impl Entity for Entry {
    const KIND: &'static str = "Unreplicated";
    const SCHEMA: u32 = 1;
}

pub(super) fn enqueue(replication: Uuid, key: &str) -> Result<Write, StoreError> {
    let value = metadata_store::encode(&Entry { unix_ms: clock::unix_ms(), failure: None })?;
    Ok(Write::Put { key: keys::replication_queue(replication) + key, value })
}

/// Makes an object change conditional on the bucket's version, and queues the key if the bucket is
/// replicated.
pub(crate) fn track(bucket: &Bucket, key: &str, change: &mut Change) -> Result<(), StoreError> {
    change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
    change.writes.extend(bucket.record.replication.map(|id| enqueue(id, key)).transpose()?);
    Ok(())
}

/// How far the target is behind. It is read from the queue, so it is true even if no worker runs.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) pending_objects: u64,
    pub(crate) failed_objects: u64,
    pub(crate) lag_ms: u64,
    pub(crate) error: Option<String>,
}

impl Backlog {
    pub(crate) async fn read(store: &ServiceStore, record: &ReplicationRecord) -> Result<Self, StoreError> {
        let queue = keys::replication_queue(record.id);
        let entries = store.scan(&queue, COUNTED_MAX, None).await?.records;
        if entries.is_empty() && record.scan_after.is_none() {
            return Ok(Self::default());
        }
        let mut failed_objects = 0;
        let mut error = record.error.clone();
        let mut oldest = record.behind_since_unix_ms.unwrap_or(u64::MAX);
        for entry in &entries {
            let Entry { unix_ms, failure } = entry.decode()?;
            oldest = oldest.min(unix_ms);
            if let Some(failure) = failure {
                failed_objects += 1;
                error.get_or_insert_with(|| format!("{:?}: {}", &entry.key[queue.len()..], failure.error));
            }
        }
        Ok(Self {
            pending_objects: entries.len() as u64,
            failed_objects,
            lag_ms: clock::unix_ms().saturating_sub(oldest).max(1),
            error,
        })
    }
}
