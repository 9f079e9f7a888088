//! The transactional outbox for replication: the commit that changes an object also queues its key.

use metadata_store::{Compare, Entity, StoreError, Write};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{catalog::Bucket, clock, commits::Change, metadata::keys};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<Failure>,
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
    let value = metadata_store::encode(&Entry { unix_ms: clock::unix_ms(), failure: None })?;
    Ok(Write::Put { key: keys::replication_queue(replication) + key, value })
}

/// Makes an object change conditional on the bucket's version, and queues the key if the bucket is
/// replicated.
pub(super) fn track(bucket: &Bucket, key: &str, change: &mut Change) -> Result<(), StoreError> {
    change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
    change.writes.extend(bucket.record.replication.map(|id| enqueue(id, key)).transpose()?);
    Ok(())
}
