//! Reads a service's current records and their history directly from the metadata store, as the reference for
//! the checks.

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use metadata_store::{MetadataStore, StoreError, Version};

use super::schemas::ServiceSchema;
use crate::faults::{
    check::{Revision, watch::WatchHistory},
    load::watchers::Feed,
    verdict,
};

/// A service's metadata store, opened with the service's credentials.
#[derive(Clone, Debug)]
pub(in crate::faults) struct ServiceStore {
    pub(super) store: Arc<dyn MetadataStore>,
    pub(super) schema: ServiceSchema,
}

impl ServiceStore {
    /// Writes a record whose version marks the end of the history. The service's last change may have been a
    /// delete, which leaves no version behind.
    pub(super) async fn write_end_marker(&self) -> Result<(), StoreError> {
        let key = format!("{}end", self.schema.namespace.prefix);
        self.store.create(&key, "{}".into()).await.map(drop)
    }

    /// Returns all records of the workload.
    pub(super) async fn scan_all(&self) -> Result<verdict::Records, StoreError> {
        let mut records = verdict::Records::new();
        let mut stream = self.store.stream_under(self.schema.namespace.prefix);
        while let Some(record) = stream.try_next().await? {
            if let Some(key) = self.schema.key(&record.key) {
                records.insert(key, (record.version.0, self.schema.decode(&record.value)));
            }
        }
        Ok(records)
    }

    /// Streams the changes from revision `from`, mapped to workload keys. The stream ends at the first watch
    /// error.
    pub(super) async fn changes(&self, from: u64) -> Result<BoxStream<'static, Revision>, StoreError> {
        let watch = self.store.watch(self.schema.namespace.prefix, Version(from)).await?;
        let schema = self.schema;
        let revisions =
            watch.take_while(|next| std::future::ready(next.is_ok())).filter_map(async |next| next.ok());
        let revision = move |next: metadata_store::Revision| Revision {
            revision: next.version.0,
            events: next.events.into_iter().filter_map(|event| schema.event(event)).collect(),
        };
        Ok(revisions.map(revision).boxed())
    }
}

/// The store's watch resumes transparently, so this checks the stream that services actually see.
impl Feed for ServiceStore {
    type Stream = (String, BoxStream<'static, Revision>);

    async fn open(&self, _slot: usize, history: &WatchHistory) -> Option<Self::Stream> {
        let changes = self.changes(history.next_revision()).await;
        let changes = changes.inspect_err(|error| tracing::debug!(%error, "a watch was refused")).ok()?;
        Some((history.prefix.clone(), changes))
    }

    async fn next((prefix, changes): &mut Self::Stream) -> Option<Vec<Revision>> {
        let mut revision = changes.next().await?;
        revision.events.retain(|event| event.key.starts_with(prefix.as_str()));
        Some(vec![revision])
    }
}
