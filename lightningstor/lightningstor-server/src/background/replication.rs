//! Asynchronous replication of a bucket's current objects to another S3 service.
//!
//! The commit that changes an object also puts its key into a queue (a transactional outbox), so no crash
//! loses a change. A worker makes the target equal to the object as it is by then, and removes the entry
//! unless it was written again meanwhile.
//!
//! # Invariants
//! - The queue has at most one entry per object key.
//! - Only a queued key is deleted at the target, and not if its data was lost here.
//! - A paused replication starts no request. Resuming compares every object again.

mod lane;
mod queue;
mod source;
mod supervisor;
pub(crate) mod target;
pub(crate) mod via;
mod worker;

pub(crate) use lightningstor_records::replication::{ReplicationRecord, Target};
use metadata_store::{Compare, MetadataStore as _, StoreError, Version, Write};
use uuid::Uuid;

pub(crate) use self::{
    queue::{Backlog, count_retained},
    supervisor::Supervisor,
    target::SEALING_PURPOSE,
};
use crate::{
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{ServiceStore, encode_replacement, keys, records::BucketRecord},
    objects::{ObjectError, Objects},
};

/// The maximum number of replicated buckets in a cloud. Each has a worker that polls its queue.
pub(crate) const REPLICATIONS_MAX: usize = 100;

/// An error while replicating.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicationError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(transparent)]
    Source(#[from] ObjectError),
    #[error("objects encrypted with a customer-provided key (SSE-C) cannot be replicated")]
    CustomerKey,
    #[error("could not decrypt the target's secret key")]
    Secret(#[from] photon_runtime::SealingError),
    #[error("the replication settings have changed")]
    Reconfigured,
    #[error(
        "the target has the only copy of a newer version, whose data was lost here; import it, or write the key again"
    )]
    LastCopy,
    #[error("a transfer ended unexpectedly")]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Client(#[from] lightningstor_client::OpenError),
    #[error(transparent)]
    Target(#[from] lightningstor_client::S3Error),
    #[error("the target did not respond in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

pub(crate) async fn load(
    store: &ServiceStore,
    id: Uuid,
) -> Result<Option<(Version, ReplicationRecord)>, StoreError> {
    let entry = store.get(&keys::replication(id), Version::ABSENT).await?;
    entry.map(|entry| Ok((entry.version, entry.decode()?))).transpose()
}

pub(crate) async fn list(store: &ServiceStore) -> Result<Vec<ReplicationRecord>, StoreError> {
    let mut records = Vec::new();
    let mut entries = store.stream_under(keys::REPLICATIONS);
    while let Some(entry) = entries.try_next().await? {
        records.push(entry.decode()?);
    }
    Ok(records)
}

/// Starts replicating a bucket from its first object. Pending deletions are kept if the destination stays the
/// same. Fails with a conflict if the bucket has changed since it was read, and `target` may be outdated.
pub(crate) async fn start(objects: &Objects, bucket: &Bucket, target: Target) -> Result<(), ObjectError> {
    let store = &objects.store;
    let previous = match bucket.record.replication {
        Some(id) => load(store, id).await?,
        None => None,
    };
    let previous = previous
        .map(|(_, record)| record)
        .filter(|record| record.target.destination() == target.destination());
    let id = previous.as_ref().map_or_else(Uuid::now_v7, |record| record.id);
    let behind_since_unix_ms =
        previous.and_then(|record| record.behind_since_unix_ms).or_else(|| Some(clock::unix_ms()));
    let record = ReplicationRecord {
        id,
        bucket: bucket.name.clone(),
        target,
        scan_after: Some(String::new()),
        behind_since_unix_ms,
        error: None,
    };
    let key = keys::bucket(&bucket.name);
    let value =
        encode_replacement(store, &key, &BucketRecord { replication: Some(id), ..(*bucket.record).clone() })
            .await?;
    let change = Change {
        compares: vec![Compare { key: key.clone(), version: bucket.version }],
        writes: vec![
            Write::Put { key, value },
            Write::Put { key: keys::replication(id), value: metadata_store::encode(&record)? },
        ],
        ..Change::default()
    };
    objects.commits.commit(change).await?;
    Ok(())
}
