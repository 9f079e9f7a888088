//! Deletes access keys: on request, and once they have expired, so that they stop counting against their
//! project's quota.

use std::time::Duration;

use metadata_store::{Compare, MetadataStore as _, Record, Write};
use photon_dial::next_tick;
use photon_runtime::errors::chain;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    accounting::resource_counts::Kind,
    background::system::retired_keys,
    commits::{Change, CommitError},
    metadata::{keys, records::AccessKeyRecord},
    objects::Objects,
};

const INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn delete(objects: &Objects, entry: Record) -> Result<(), CommitError> {
    let record: AccessKeyRecord = entry.decode()?;
    let change = Change {
        compares: vec![Compare { key: entry.key.clone(), version: entry.version }],
        writes: vec![Write::Delete { key: entry.key }],
        ..Change::default()
    };
    let kind = if record.is_viewers { Kind::ViewersKey } else { Kind::AccessKey };
    objects.quota_usage.commit_delete(&record.project, kind, &change).await.map(drop)
}

pub(crate) async fn expire(objects: Objects, leadership: watch::Receiver<bool>, stop: CancellationToken) {
    while stop.run_until_cancelled(next_tick(INTERVAL)).await.is_some() {
        let is_leader = *leadership.borrow();
        if is_leader && let Some(Err(error)) = stop.run_until_cancelled(delete_expired(&objects)).await {
            tracing::warn!(error = %chain(&error), "could not delete expired access keys");
        }
    }
}

async fn delete_expired(objects: &Objects) -> Result<(), CommitError> {
    let now = objects.data.earliest_unix_ms();
    let mut entries = objects.store.stream_under(keys::ACCESS_KEYS);
    while let Some(entry) = entries.try_next().await? {
        if entry.decode::<AccessKeyRecord>()?.scope.is_some_and(|scope| scope.is_expired(now)) {
            delete(objects, entry).await?;
        }
    }
    retired_keys::delete_all(objects).await
}
