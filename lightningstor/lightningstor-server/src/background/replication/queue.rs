//! Measures a replication's backlog and lag from its queue, which [`crate::objects::outbox`] fills.

use metadata_store::{MetadataStore as _, StoreError};

use super::ReplicationRecord;
use crate::{
    clock,
    metadata::{ServiceStore, keys},
    objects::outbox::Entry,
};

/// The maximum number of entries added or removed per commit.
pub(super) const BATCH_MAX: usize = 500;
/// The maximum number of entries read for a status report.
const COUNTED_MAX: usize = 1_000;

/// How far the target is behind. It is read from the queue, so it is true even if no worker runs.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) pending_objects: u64,
    pub(crate) failed_objects: u64,
    pub(crate) lag_ms: u64,
    pub(crate) error: Option<String>,
}

/// Counts the deleted objects whose last copy stays at the target.
pub(crate) async fn count_retained(
    store: &ServiceStore,
    record: &ReplicationRecord,
) -> Result<u64, StoreError> {
    let page = store.scan(&keys::replication_retained(record.id), COUNTED_MAX, None).await?;
    Ok(page.records.len() as u64)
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
            let Entry { unix_ms, failure, .. } = entry.decode()?;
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
