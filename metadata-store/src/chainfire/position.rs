//! A watch's position, and detection of a replaced store.
//!
//! A cluster restored from a backup at the same endpoints may be behind the revisions that a watch has
//! delivered. The watch reconnects automatically, and etcd lets it wait silently for its revision, so it
//! would miss all changes before that. Progress notifications reveal this. A lagging node looks the same, so
//! the cluster's revision is checked before the watch fails.

use futures::{Stream, StreamExt as _, stream};

use super::ChainFireStore;
use crate::{Revision, StoreError, Version, Watch, check};

/// The position of a watch in the store's history.
pub(super) struct Position {
    pub(super) store: ChainFireStore,
    /// The first revision that was not delivered.
    pub(super) next: Version,
}

impl Position {
    /// Wraps `watch` so that it fails if the store's revision goes backwards.
    pub(super) fn track(self, watch: Watch) -> impl Stream<Item = Result<Revision, StoreError>> + Send {
        stream::unfold((self, watch), |(mut position, mut watch)| async move {
            let item = watch.next().await?;
            let item = match item {
                Ok(revision) => position.advance(revision).await,
                error => error,
            };
            Some((item, (position, watch)))
        })
    }

    async fn advance(&mut self, revision: Revision) -> Result<Revision, StoreError> {
        if revision.events.is_empty() && revision.version.next() < self.next {
            let (_, newest) = self.store.read_gate(0).await?;
            check::watch_start(self.next, newest)?;
        }
        self.next = self.next.max(revision.version.next());
        Ok(revision)
    }
}
