//! A store that is pinned to one database, because a cluster can be replaced under a running process.
//!
//! A result counts only if the identity was read shortly before or at any time after it. A failure or a
//! revision that went back requires a new read. To go unnoticed, another database would have to take over
//! within [`CONFIRMATION_LIFETIME`], without an error and at a higher revision. While the database is refused,
//! every operation fails as unavailable, so callers behave as in an outage.

#[cfg(test)]
#[cfg(feature = "embedded")]
mod tests;

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    identity::{Evidence, Identity},
    refusal::{Subject, WrongDatabase},
};
use crate::{
    Backend, Commit, MetadataStore, Namespace, Page, Record, Revision, Scan, StoreError, Token, Version,
    Watch, wire,
};

/// A busy process reads the identity this often. An idle one does not read it.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(1);
/// How often a refused database is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The database that a process uses, and how to report another.
pub(super) struct Pin {
    pub(super) namespace: Namespace,
    pub(super) backend: Backend,
    pub(super) subject: Subject,
    /// `None` until the store has an identity.
    pub(super) identity: watch::Sender<Option<Identity>>,
    pub(super) refusal: watch::Sender<Option<WrongDatabase>>,
    /// Whether this process writes the identity into restored records that have none.
    pub(super) is_owner: bool,
}

pub(super) struct PinnedStore {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    store: Arc<dyn MetadataStore>,
    pin: Pin,
    trust: Mutex<Trust>,
}

#[derive(Default)]
struct Trust {
    /// When the last successful read of the identity began.
    confirmed_at: Option<Instant>,
    /// The highest revision seen since trust was last revoked.
    revision: Version,
    /// Counts the revocations, so that an earlier read cannot undo one.
    generation: u64,
}

impl PinnedStore {
    pub(super) fn new(store: Arc<dyn MetadataStore>, pin: Pin) -> Self {
        let shared = Arc::new(Shared { store, pin, trust: Mutex::default() });
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).recheck_while_refused());
        Self { shared, tasks }
    }

    /// Runs `task` until the store is dropped.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }
}

impl Shared {
    /// Ends a refusal even if the process makes no requests.
    async fn recheck_while_refused(self: Arc<Self>) {
        let mut refusals = self.pin.refusal.subscribe();
        while refusals.wait_for(Option::is_some).await.is_ok() {
            sleep(RECHECK_INTERVAL).await;
            // The outcome is published through `refusal`.
            self.confirm().await.ok();
        }
    }

    fn revoke_trust(&self) {
        let mut trust = self.trust.lock();
        *trust = Trust { generation: trust.generation + 1, ..Trust::default() };
    }

    fn highest_revision(&self) -> Version {
        self.trust.lock().revision
    }

    /// Reads the identity, unless that was done recently.
    async fn confirm(&self) -> Result<(), StoreError> {
        let started = Instant::now();
        let generation = {
            let trust = self.trust.lock();
            if trust.confirmed_at.is_some_and(|at| started.duration_since(at) < CONFIRMATION_LIFETIME) {
                return Ok(());
            }
            trust.generation
        };
        if let Err(refusal) = Box::pin(self.check_identity()).await? {
            self.revoke_trust();
            if self.pin.refusal.send_replace(Some(refusal.clone())).is_none() {
                tracing::warn!(error = %refusal, "refusing the database, and keeping the last known state");
            }
            return Err(StoreError::unavailable(refusal));
        }
        let mut trust = self.trust.lock();
        if trust.generation == generation {
            trust.confirmed_at = trust.confirmed_at.max(Some(started));
            self.pin.refusal.send_if_modified(|refusal| refusal.take().is_some());
        }
        Ok(())
    }

    async fn check_identity(&self) -> Result<Result<(), WrongDatabase>, StoreError> {
        let Pin { namespace, backend, subject, identity, is_owner, .. } = &self.pin;
        let store = self.store.as_ref();
        let Some(expected) = identity.borrow().clone() else {
            self.remember(Identity::read(store, *namespace).await?);
            return Ok(Ok(()));
        };
        let mut evidence = Evidence::read(store, *namespace, *backend).await?;
        if evidence == Evidence::Restored && *is_owner {
            let assigned =
                expected.clone().assign(store, *namespace).await.map_err(StoreError::unavailable)?;
            evidence = assigned.map_or(Evidence::Restored, Evidence::Identified);
        }
        if !expected.accepts(&evidence) {
            return Ok(Err(subject.other_database(&expected, &evidence)));
        }
        if let Evidence::Identified(actual) = evidence {
            self.remember(Some(actual));
        }
        Ok(Ok(()))
    }

    fn remember(&self, actual: Option<Identity>) {
        if actual.is_some() && *self.pin.identity.borrow() != actual {
            self.pin.identity.send_replace(actual);
        }
    }

    /// Confirms a result at `revision`, of a request that began when `floor` was the highest revision.
    async fn confirm_at(&self, revision: Version, floor: Version) -> Result<(), StoreError> {
        if revision < floor {
            self.revoke_trust();
        }
        self.confirm().await?;
        let mut trust = self.trust.lock();
        trust.revision = trust.revision.max(revision);
        Ok(())
    }

    /// Revokes trust if the error may come from a change of the database.
    fn note_failure(&self, error: &StoreError) {
        let is_discontinuity = matches!(error, StoreError::TooOld { .. } | StoreError::NotFound { .. });
        if is_discontinuity || error.is_transient() {
            self.revoke_trust();
        }
    }

    /// Reports a missing namespace as an outage, so that no caller mistakes it for a missing record.
    async fn classify<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        match result.inspect_err(|error| self.note_failure(error)) {
            Err(error @ StoreError::NotFound { .. }) => {
                self.confirm().await?;
                Err(StoreError::unavailable(error))
            }
            result => result,
        }
    }

    /// Passes on a revision of a watch that has delivered everything before `next`.
    async fn confirm_delivery(
        &self,
        item: Result<Revision, StoreError>,
        next: Version,
    ) -> Result<Revision, StoreError> {
        let revision = item.inspect_err(|error| self.note_failure(error))?;
        // A replica may lag, so a lower revision does not indicate another database.
        if revision.version >= next || !revision.events.is_empty() {
            self.confirm_at(revision.version, Version::ABSENT).await?;
        }
        Ok(revision)
    }
}

#[async_trait]
impl MetadataStore for PinnedStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        let shared = &self.shared;
        let mut result = shared.store.get(key, at_least.max(shared.highest_revision())).await;
        if let Err(StoreError::Invalid { field: "at_least", .. }) = result {
            shared.revoke_trust();
            shared.confirm().await?;
            result = shared.store.get(key, at_least).await;
        }
        let record = shared.classify(result).await?;
        shared.confirm().await?;
        Ok(record)
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        let shared = &self.shared;
        let floor = if token.is_some() { Version::ABSENT } else { shared.highest_revision() };
        let page = shared.classify(shared.store.page(scan, token).await).await?;
        shared.confirm_at(page.revision, floor).await?;
        Ok(page)
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let shared = &self.shared;
        shared.confirm().await?;
        let floor = shared.highest_revision();
        let id = commit.idempotency_id.clone();
        match shared.classify(shared.store.commit(commit).await).await {
            // The client may have retried the commit until another database answered.
            Ok(version) => match shared.confirm_at(version, floor).await {
                Ok(()) => Ok(version),
                Err(error) => Err(StoreError::Indeterminate { id, source: error.into() }),
            },
            Err(conflict @ StoreError::Conflict(_)) => shared.confirm().await.and(Err(conflict)),
            Err(error) => Err(error),
        }
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let result = self.shared.store.watch(prefix, from).await;
        let revisions = result.inspect_err(|error| self.shared.note_failure(error))?;
        let shared = Arc::clone(&self.shared);
        let mut next = from;
        Ok(wire::watch(revisions.then(move |item| {
            let shared = Arc::clone(&shared);
            let undelivered = next;
            next = item.as_ref().map_or(next, |revision| next.max(revision.version.next()));
            async move { shared.confirm_delivery(item, undelivered).await }
        })))
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        let shared = &self.shared;
        let floor = shared.highest_revision();
        let revision = shared.classify(shared.store.revision(prefix).await).await?;
        shared.confirm_at(revision, floor).await?;
        Ok(revision)
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.shared.classify(self.shared.store.size_bytes().await).await
    }
}
