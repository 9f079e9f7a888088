//! A watch's position, and detection of a replaced store.
//!
//! A cluster that is restored from a backup, at the endpoints of the old one, may be behind what a watch has delivered. Its
//! connection comes back by itself, and etcd lets it wait in silence until the store gets there, so that everything up to
//! there is missed. The store's progress tells. A node that is merely behind the others tells the same, so the cluster is
//! asked before the watch is given up.

use futures::{Stream, StreamExt as _, stream};

use super::ChainFireStore;
use crate::{Revision, StoreError, Version, Watch, check};

/// How far a watch has got.
pub(super) struct Position {
    pub(super) store: ChainFireStore,
    /// The first revision that was not delivered.
    pub(super) next: Version,
}

impl Position {
    /// The same watch, which ends where the store has gone back.
    pub(super) fn followed(self, watch: Watch) -> impl Stream<Item = Result<Revision, StoreError>> + Send {
        stream::unfold((self, watch), |(mut position, mut watch)| async move {
            let told = watch.next().await?;
            let told = match told {
                Ok(revision) => position.take(revision).await,
                error => error,
            };
            Some((told, (position, watch)))
        })
    }

    async fn take(&mut self, revision: Revision) -> Result<Revision, StoreError> {
        if revision.events.is_empty() && revision.version.next() < self.next {
            let (_, newest) = self.store.gate(0).await?;
            check::follows(self.next, newest)?;
        }
        self.next = self.next.max(revision.version.next());
        Ok(revision)
    }
}
