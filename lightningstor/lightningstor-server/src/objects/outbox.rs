//! The transactional outbox for replication: the commit that changes an object also queues its key.

use metadata_store::{Compare, Entity, StoreError, Write};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Objects;
use crate::{
    background::{doctor::is_lost, replication::via},
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        head::{Head, HeadSummary},
        keys,
    },
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<Failure>,
    /// The replications that brought the change here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) via: Vec<Uuid>,
    /// Set by the worker to move the entry to the lane for large objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_large: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) error: String,
    pub(crate) retry_unix_ms: u64,
}

impl Entity for Entry {
    const KIND: &'static str = "Unreplicated";
    const SCHEMA: u32 = 1;
}

pub(crate) fn enqueue(replication: Uuid, key: &str) -> Result<Write, StoreError> {
    let value = metadata_store::encode(&Entry {
        unix_ms: clock::unix_ms(),
        via: via::current(),
        ..Entry::default()
    })?;
    Ok(Write::Put { key: keys::replication_queue(replication) + key, value })
}

/// Makes an object change conditional on the bucket's version, and queues the key if the bucket is
/// replicated.
pub(super) fn track(bucket: &Bucket, key: &str, change: &mut Change) -> Result<(), StoreError> {
    change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
    change.writes.extend(bucket.record.replication.map(|id| enqueue(id, key)).transpose()?);
    Ok(())
}

/// An object that was deleted while its data was lost. The target keeps its copy until the key is written
/// again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retained {
    sequence: u64,
    modified_unix_ms: u64,
}

impl Entity for Retained {
    const KIND: &'static str = "RetainedReplica";
    const SCHEMA: u32 = 1;
}

impl Retained {
    /// Whether `current` is an earlier version that the deletion has uncovered.
    pub(crate) fn is_newer_than(&self, current: &HeadSummary) -> bool {
        // Sequence numbers are reused after a deletion.
        current.sequence < self.sequence && current.modified_unix_ms <= self.modified_unix_ms
    }
}

impl Objects {
    /// Adds a [`Retained`] record to the deletion of the current object `head`, if its data is lost.
    pub(super) async fn retain_last_copy(
        &self,
        bucket: &Bucket,
        key: &str,
        head: &Head,
        change: &mut Change,
    ) -> Result<(), StoreError> {
        if let Some(id) = bucket.record.replication
            && Box::pin(is_lost(self.data.disks(), head)).await
        {
            let HeadSummary { sequence, modified_unix_ms, .. } = head.summary;
            let value = metadata_store::encode(&Retained { sequence, modified_unix_ms })?;
            change.writes.push(Write::Put { key: keys::replication_retained(id) + key, value });
        }
        Ok(())
    }
}
