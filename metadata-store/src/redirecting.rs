//! The store for cluster backends, which follows a service's records when they are migrated.
//!
//! Each cluster checks atomically with every read or write that it still owns the records, and redirects the
//! caller otherwise. The configured cluster is thus only a starting point, and a migration needs no service
//! restart. An operation that hits the cutover waits for it, up to the operation's timeout.

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    Backend, ChainFireStore, Commit, Credentials, FlareDbStore, IdempotencyId, Location, MetadataStore,
    Namespace, OpenError, Page, Record, Revision, Scan, StoreError, Token, Version, Watch, chainfire,
    flaredb, migrate::Migration,
};

#[cfg(test)]
mod tests;

/// The delay before following a redirect.
const REDIRECT_DELAY: Duration = Duration::from_millis(3);
/// A cutover normally finishes within this time.
const WATCHDOG_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of tracked commits with an unknown outcome.
const IN_DOUBT_MAX: usize = 1_024;

/// The service's store on one cluster.
pub(crate) struct ClusterStore {
    pub(crate) location: Location,
    pub(crate) store: Arc<dyn MetadataStore>,
    pub(crate) credentials: Credentials,
}

struct Shared {
    namespace: Namespace,
    timeout: Duration,
    /// Credentials for the cluster that is not in the configuration.
    credentials: Credentials,
    current: ArcSwap<ClusterStore>,
    /// The clusters opened so far, at most one per backend.
    clusters: tokio::sync::Mutex<Vec<Arc<ClusterStore>>>,
    /// Commits with an unknown outcome and the cluster each was sent to. Only that cluster can resolve the
    /// outcome, even after a migration.
    in_doubt: Mutex<VecDeque<(IdempotencyId, Arc<ClusterStore>)>>,
    /// The task that rolls back an abandoned cutover.
    watchdog: Mutex<JoinSet<()>>,
}

/// A service's metadata, in whichever cluster currently owns it. Clones share all state.
#[derive(Clone)]
pub(crate) struct RedirectingStore(Arc<Shared>);

impl fmt::Debug for RedirectingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = self.0.current.load().location.clone();
        f.debug_struct("RedirectingStore")
            .field("service", &self.0.namespace.name)
            .field("home", &location)
            .finish()
    }
}

impl RedirectingStore {
    /// Starts with the configured cluster. `credentials` are for the other cluster.
    pub(crate) fn new(
        cluster: ClusterStore,
        namespace: Namespace,
        timeout: Duration,
        credentials: Credentials,
    ) -> RedirectingStore {
        let cluster = Arc::new(cluster);
        RedirectingStore(Arc::new(Shared {
            namespace,
            timeout,
            credentials,
            clusters: tokio::sync::Mutex::new(vec![Arc::clone(&cluster)]),
            current: ArcSwap::new(cluster),
            in_doubt: Mutex::default(),
            watchdog: Mutex::default(),
        }))
    }

    /// Runs `operation` on the current cluster, following redirects until the timeout.
    async fn with_redirects<T, F>(
        &self,
        operation: impl Fn(Arc<ClusterStore>) -> F + Send + Sync,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let deadline = Instant::now() + self.0.timeout;
        loop {
            let cluster = self.0.current.load_full();
            match operation(Arc::clone(&cluster)).await {
                Err(StoreError::Moved { to, service }) => {
                    // An embedded store belongs to the one process that is configured for it.
                    if to.backend == Backend::Embedded || Instant::now() >= deadline {
                        return Err(StoreError::Moved { to, service });
                    }
                    let result = timeout_at(deadline, self.follow_redirect(&cluster, to)).await;
                    result.map_err(StoreError::unavailable)??;
                }
                result => return result,
            }
        }
    }

    /// Switches to the redirect's target, unless another operation already has.
    async fn follow_redirect(&self, from: &Arc<ClusterStore>, to: Location) -> Result<(), StoreError> {
        if to.backend == from.location.backend {
            return Err(StoreError::unavailable(format!(
                "{} says that the records are in {to}",
                from.location
            )));
        }
        // During the cutover, each cluster redirects to the other.
        sleep(REDIRECT_DELAY).await;
        if Arc::ptr_eq(from, &self.0.current.load()) {
            let cluster = self.open_cluster(to).await?;
            self.start_watchdog([Arc::clone(from), Arc::clone(&cluster)]);
            self.0.current.compare_and_swap(from, cluster);
        }
        Ok(())
    }

    /// Ensures that the cutover ends, even if its migrator has died.
    fn start_watchdog(&self, mut clusters: [Arc<ClusterStore>; 2]) {
        let mut watchdog = self.0.watchdog.lock();
        while watchdog.try_join_next().is_some() {}
        if !watchdog.is_empty() {
            return;
        }
        clusters.sort_by_key(|cluster| cluster.location.backend == Backend::Flaredb);
        let namespace = self.0.namespace;
        let timeout = self.0.timeout;
        watchdog.spawn(async move {
            sleep(WATCHDOG_DELAY).await;
            if let Err(error) = Box::pin(unblock(clusters, namespace, timeout)).await {
                tracing::warn!(service = namespace.name, %error, "could not check the state of the migration");
            }
        });
    }

    async fn open_cluster(&self, location: Location) -> Result<Arc<ClusterStore>, StoreError> {
        // Hold the lock while connecting, so that concurrent operations share one connection.
        let mut clusters = self.0.clusters.lock().await;
        if let Some(cluster) = clusters.iter().find(|cluster| cluster.location.backend == location.backend) {
            return Ok(Arc::clone(cluster));
        }
        let Shared { namespace, timeout, credentials, .. } = &*self.0;
        let result = open_at(&location, *namespace, *timeout, credentials.clone(), false).await;
        let store = result.map_err(|error| match error {
            OpenError::Store(error) => error,
            other => StoreError::unavailable(other),
        })?;
        tracing::info!(service = namespace.name, "place" = %location, "the service's records are being migrated; following the redirect");
        let cluster = Arc::new(ClusterStore { location, store, credentials: credentials.clone() });
        clusters.push(Arc::clone(&cluster));
        Ok(cluster)
    }

    /// The clusters that may have applied an earlier attempt of this commit, or may still apply it.
    fn in_doubt_clusters(&self, id: &IdempotencyId) -> Vec<Arc<ClusterStore>> {
        let in_doubt = self.0.in_doubt.lock();
        in_doubt
            .iter()
            .filter(|(commit_id, _)| commit_id == id)
            .map(|(_, cluster)| Arc::clone(cluster))
            .collect()
    }

    fn mark_in_doubt(&self, id: IdempotencyId, cluster: Arc<ClusterStore>) {
        let mut in_doubt = self.0.in_doubt.lock();
        if in_doubt.iter().any(|(commit_id, sent_to)| *commit_id == id && Arc::ptr_eq(sent_to, &cluster)) {
            return;
        }
        if in_doubt.len() >= IN_DOUBT_MAX {
            in_doubt.pop_front();
        }
        in_doubt.push_back((id, cluster));
    }

    /// Resends a commit to the clusters that received earlier attempts. Returns `None` if all of them
    /// redirect, which means that no attempt was applied.
    async fn resolve_in_doubt(&self, commit: &Commit) -> Option<Result<Version, StoreError>> {
        let mut last_conflict = None;
        for cluster in self.in_doubt_clusters(commit.idempotency_id.as_ref()?) {
            match self.commit_at(cluster, commit).await {
                Err(StoreError::Moved { .. }) => {}
                // The commit may conflict with its own earlier attempt on another of these clusters.
                Err(StoreError::Conflict(conflict)) => {
                    last_conflict = Some(Err(StoreError::Conflict(conflict)))
                }
                result => return Some(result),
            }
        }
        last_conflict
    }

    async fn route_commit(&self, commit: &Commit) -> Result<Version, StoreError> {
        if let Some(result) = self.resolve_in_doubt(commit).await {
            return result;
        }
        match self.with_redirects(|cluster| self.commit_at(cluster, commit)).await {
            // A delayed earlier attempt may have been applied since, and then migrated to this cluster.
            Err(StoreError::Conflict(conflict)) => {
                let result = self.resolve_in_doubt(commit).await;
                result.unwrap_or(Err(StoreError::Conflict(conflict)))
            }
            result => result,
        }
    }

    async fn commit_at(&self, cluster: Arc<ClusterStore>, commit: &Commit) -> Result<Version, StoreError> {
        let result = cluster.store.commit(commit.clone()).await;
        if let (Err(StoreError::Indeterminate { .. }), Some(id)) = (&result, &commit.idempotency_id) {
            self.mark_in_doubt(id.clone(), cluster);
        }
        result
    }
}

async fn unblock(
    [source, target]: [Arc<ClusterStore>; 2],
    namespace: Namespace,
    timeout: Duration,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let from = source.location.endpoints.clone();
    let to = target.location.endpoints.clone();
    let chainfire_client = chainfire::connect(from.clone(), timeout, source.credentials.clone()).await?;
    let flaredb_client = flaredb::connect(to.clone(), timeout, target.credentials.clone()).await?;
    let migration = Migration::new(namespace, (chainfire_client, from), (flaredb_client, to));
    Ok(migration.unblock().await?)
}

/// Opens the store at `location`. Only the configured cluster may be opened with `create`.
pub(crate) async fn open_at(
    location: &Location,
    namespace: Namespace,
    timeout: Duration,
    credentials: Credentials,
    create: bool,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let endpoints = location.endpoints.clone();
    Ok(match location.backend {
        Backend::Flaredb => {
            Arc::new(FlareDbStore::open(endpoints, timeout, credentials, namespace, create).await?)
        }
        _ => Arc::new(ChainFireStore::open(endpoints, timeout, credentials, namespace).await?),
    })
}

#[async_trait]
impl MetadataStore for RedirectingStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.with_redirects(|cluster| async move { cluster.store.get(key, at_least).await }).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.with_redirects(|cluster| async move { cluster.store.page(scan, token).await }).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let result = self.route_commit(&commit).await;
        // Other errors apply only to this attempt, so earlier attempts stay in doubt.
        if let (Ok(_) | Err(StoreError::Conflict(_)), Some(id)) = (&result, &commit.idempotency_id) {
            self.0.in_doubt.lock().retain(|(commit_id, _)| commit_id != id);
        }
        result
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let watch =
            self.with_redirects(|cluster| async move { cluster.store.watch(prefix, from).await }).await?;
        let state = RedirectingWatch { store: self.clone(), prefix: prefix.to_owned(), next: from, watch };
        Ok(stream::unfold(Some(state), step).boxed())
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        self.with_redirects(|cluster| async move { cluster.store.revision(prefix).await }).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.with_redirects(|cluster| async move { cluster.store.size_bytes().await }).await
    }
}

/// A watch that resumes on the new cluster after a migration.
struct RedirectingWatch {
    store: RedirectingStore,
    prefix: String,
    /// The first revision that was not delivered.
    next: Version,
    watch: Watch,
}

/// An error is the stream's last item.
async fn step(
    state: Option<RedirectingWatch>,
) -> Option<(Result<Revision, StoreError>, Option<RedirectingWatch>)> {
    let mut state = state?;
    match state.next().await? {
        Ok(revision) => Some((Ok(revision), Some(state))),
        Err(error) => Some((Err(error), None)),
    }
}

impl RedirectingWatch {
    /// Reopens the watch on the owning cluster. Scans first, because the previous owner still accepts watches
    /// of its history, and only a read is redirected.
    async fn reopen(&mut self) -> Result<Watch, StoreError> {
        let prefix = &self.prefix;
        let next = self.next;
        self.store.scan(prefix, 1, None).await?;
        self.store.with_redirects(|cluster| async move { cluster.store.watch(prefix, next).await }).await
    }

    async fn next(&mut self) -> Option<Result<Revision, StoreError>> {
        loop {
            match self.watch.next().await? {
                Err(StoreError::Moved { .. }) => match self.reopen().await {
                    Ok(watch) => self.watch = watch,
                    Err(error) => return Some(Err(error)),
                },
                Ok(revision) => {
                    self.next = self.next.max(revision.version.next());
                    return Some(Ok(revision));
                }
                error => return Some(error),
            }
        }
    }
}
