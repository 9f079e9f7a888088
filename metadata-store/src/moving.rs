//! The store that a service holds when its records are in a cluster: it follows them when they are moved to another one.
//!
//! Each cluster says itself whether the records are there, in the same step in which it reads or writes; one that they have
//! left says where they went. So what the configuration names is where to begin to ask, and a service neither stops nor
//! restarts while its records move: an operation that meets the move waits for its end, within its own time.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::{StreamExt as _, stream};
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

/// Between two questions whether the records have arrived.
const PAUSE: Duration = Duration::from_millis(3);
/// A cut-over is normally over by then.
const WATCHDOG_DELAY: Duration = Duration::from_secs(1);
/// Commits of unknown outcome that are remembered with the cluster that knows it.
const DOUBTS_MAX: usize = 1_024;

/// A cluster, and the service's records there.
pub(crate) struct Home {
    pub(crate) place: Location,
    pub(crate) store: Arc<dyn MetadataStore>,
    pub(crate) credentials: Credentials,
}

struct Shared {
    namespace: Namespace,
    timeout: Duration,
    /// For whichever cluster the configuration does not name.
    credentials: Credentials,
    home: ArcSwap<Home>,
    /// The clusters that were asked so far, one of each kind.
    known: tokio::sync::Mutex<Vec<Arc<Home>>>,
    /// Only the cluster that was asked can say whether they happened, also once the records have left it.
    doubts: Mutex<VecDeque<(IdempotencyId, Arc<Home>)>>,
    /// Watches over a cut-over that operations wait for.
    watchdog: Mutex<JoinSet<()>>,
}

/// A service's metadata in whichever cluster it is. Clones share everything.
#[derive(Clone)]
pub(crate) struct MovingStore(Arc<Shared>);

impl fmt::Debug for MovingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.0.home.load().place.clone();
        f.debug_struct("MovingStore").field("service", &self.0.namespace.name).field("home", &place).finish()
    }
}

impl MovingStore {
    /// Begins at the place that the configuration names. The credentials are for the other one.
    pub(crate) fn new(
        home: Home,
        namespace: Namespace,
        timeout: Duration,
        credentials: Credentials,
    ) -> MovingStore {
        let home = Arc::new(home);
        MovingStore(Arc::new(Shared {
            namespace,
            timeout,
            credentials,
            known: tokio::sync::Mutex::new(vec![Arc::clone(&home)]),
            home: ArcSwap::new(home),
            doubts: Mutex::default(),
            watchdog: Mutex::default(),
        }))
    }

    /// Asks where the records are, until the answer is none of a move.
    async fn ask<T, F>(&self, ask: impl Fn(Arc<Home>) -> F + Send + Sync) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let deadline = Instant::now() + self.0.timeout;
        loop {
            let home = self.0.home.load_full();
            match ask(Arc::clone(&home)).await {
                Err(StoreError::Moved { to, service }) => {
                    // An embedded store belongs to the one process that is configured for it.
                    if to.backend == Backend::Embedded || Instant::now() >= deadline {
                        return Err(StoreError::Moved { to, service });
                    }
                    let followed = timeout_at(deadline, self.follow(&home, to)).await;
                    followed.map_err(StoreError::unavailable)??;
                }
                answer => return answer,
            }
        }
    }

    /// Goes where the records are said to be, unless another operation has gone already.
    async fn follow(&self, from: &Arc<Home>, to: Location) -> Result<(), StoreError> {
        if to.backend == from.place.backend {
            return Err(StoreError::unavailable(format!("{} says that the records are in {to}", from.place)));
        }
        // While they are on their way, each of the two names the other one.
        sleep(PAUSE).await;
        if Arc::ptr_eq(from, &self.0.home.load()) {
            let home = self.home_at(to).await?;
            self.watch_cut_over([Arc::clone(from), Arc::clone(&home)]);
            self.0.home.compare_and_swap(from, home);
        }
        Ok(())
    }

    /// Makes sure that the cut-over ends, even if its migrator has died.
    fn watch_cut_over(&self, mut homes: [Arc<Home>; 2]) {
        let mut watchdog = lock(&self.0.watchdog);
        while watchdog.try_join_next().is_some() {}
        if !watchdog.is_empty() {
            return;
        }
        homes.sort_by_key(|home| home.place.backend == Backend::Flaredb);
        let (namespace, timeout) = (self.0.namespace, self.0.timeout);
        watchdog.spawn(async move {
            sleep(WATCHDOG_DELAY).await;
            if let Err(error) = Box::pin(unblock(homes, namespace, timeout)).await {
                tracing::warn!(service = namespace.name, %error, "could not check on a move of the records");
            }
        });
    }

    async fn home_at(&self, place: Location) -> Result<Arc<Home>, StoreError> {
        // Held while one is opened, for all who want to go there.
        let mut known = self.0.known.lock().await;
        if let Some(home) = known.iter().find(|home| home.place.backend == place.backend) {
            return Ok(Arc::clone(home));
        }
        let Shared { namespace, timeout, credentials, .. } = &*self.0;
        let opened = open_at(&place, *namespace, *timeout, credentials.clone(), false).await;
        let store = opened.map_err(|error| match error {
            OpenError::Store(error) => error,
            other => StoreError::unavailable(other),
        })?;
        tracing::info!(service = namespace.name, %place, "the service's records are being moved; following them");
        let home = Arc::new(Home { place, store, credentials: credentials.clone() });
        known.push(Arc::clone(&home));
        Ok(home)
    }

    /// The clusters that may have carried out an earlier attempt, or may still do so.
    fn doubtful(&self, id: &IdempotencyId) -> Vec<Arc<Home>> {
        let doubts = lock(&self.0.doubts);
        doubts.iter().filter(|(doubtful, _)| doubtful == id).map(|(_, home)| Arc::clone(home)).collect()
    }

    fn doubt(&self, id: IdempotencyId, home: Arc<Home>) {
        let mut doubts = lock(&self.0.doubts);
        if doubts.iter().any(|(known, at)| *known == id && Arc::ptr_eq(at, &home)) {
            return;
        }
        if doubts.len() >= DOUBTS_MAX {
            doubts.pop_front();
        }
        doubts.push_back((id, home));
    }

    /// Sends a commit where earlier attempts were sent. `None`: the records have left there, and no attempt has arrived.
    async fn commit_where_doubtful(&self, commit: &Commit) -> Option<Result<Version, StoreError>> {
        let mut refused = None;
        for home in self.doubtful(commit.idempotency_id.as_ref()?) {
            match self.commit_at(home, commit).await {
                Err(StoreError::Moved { .. }) => {}
                // What it conflicts with may be itself, by way of another one of them.
                Err(StoreError::Conflict(conflict)) => refused = Some(Err(StoreError::Conflict(conflict))),
                answer => return Some(answer),
            }
        }
        refused
    }

    async fn commit_anywhere(&self, commit: &Commit) -> Result<Version, StoreError> {
        if let Some(answer) = self.commit_where_doubtful(commit).await {
            return answer;
        }
        match self.ask(|home| self.commit_at(home, commit)).await {
            // An earlier attempt may have arrived since, and its record have come here with all others.
            Err(StoreError::Conflict(conflict)) => {
                let answer = self.commit_where_doubtful(commit).await;
                answer.unwrap_or(Err(StoreError::Conflict(conflict)))
            }
            answer => answer,
        }
    }

    async fn commit_at(&self, home: Arc<Home>, commit: &Commit) -> Result<Version, StoreError> {
        let answer = home.store.commit(commit.clone()).await;
        if let (Err(StoreError::Indeterminate { .. }), Some(id)) = (&answer, &commit.idempotency_id) {
            self.doubt(id.clone(), home);
        }
        answer
    }
}

async fn unblock(
    [source, target]: [Arc<Home>; 2],
    namespace: Namespace,
    timeout: Duration,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (from, to) = (source.place.endpoints.clone(), target.place.endpoints.clone());
    let keys = chainfire::connect(from.clone(), timeout, source.credentials.clone()).await?;
    let database = flaredb::connect(to.clone(), timeout, target.credentials.clone()).await?;
    Ok(Migration::new(namespace, (keys, from), (database, to)).unblock().await?)
}

/// Every change under these locks is one step, so a panic elsewhere left nothing half done.
fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A store at a place. Only the first one may make the namespace.
pub(crate) async fn open_at(
    place: &Location,
    namespace: Namespace,
    timeout: Duration,
    credentials: Credentials,
    create: bool,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let endpoints = place.endpoints.clone();
    Ok(match place.backend {
        Backend::Flaredb => {
            Arc::new(FlareDbStore::open(endpoints, timeout, credentials, namespace, create).await?)
        }
        _ => Arc::new(ChainFireStore::open(endpoints, timeout, credentials, namespace).await?),
    })
}

#[async_trait]
impl MetadataStore for MovingStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.ask(|home| async move { home.store.get(key, at_least).await }).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.ask(|home| async move { home.store.page(scan, token).await }).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        let answer = self.commit_anywhere(&commit).await;
        // Any other answer is one to this attempt alone.
        if let (Ok(_) | Err(StoreError::Conflict(_)), Some(id)) = (&answer, &commit.idempotency_id) {
            lock(&self.0.doubts).retain(|(doubtful, _)| doubtful != id);
        }
        answer
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let watch = self.ask(|home| async move { home.store.watch(prefix, from).await }).await?;
        let watching = Watching { store: self.clone(), prefix: prefix.to_owned(), next: from, watch };
        Ok(stream::unfold(Some(watching), step).boxed())
    }
}

/// A watch that goes on where the records go.
struct Watching {
    store: MovingStore,
    prefix: String,
    /// The first revision that was not delivered.
    next: Version,
    watch: Watch,
}

/// An error is the stream's last item.
async fn step(watching: Option<Watching>) -> Option<(Result<Revision, StoreError>, Option<Watching>)> {
    let mut watching = watching?;
    match watching.next().await? {
        Ok(revision) => Some((Ok(revision), Some(watching))),
        Err(error) => Some((Err(error), None)),
    }
}

impl Watching {
    /// Goes on where the records are. A cluster that they have left lets its history be watched to the end all the same, and only
    /// a read tells that they are gone.
    async fn follow(&mut self) -> Result<Watch, StoreError> {
        let (prefix, next) = (&self.prefix, self.next);
        self.store.scan(prefix, 1, None).await?;
        self.store.ask(|home| async move { home.store.watch(prefix, next).await }).await
    }

    async fn next(&mut self) -> Option<Result<Revision, StoreError>> {
        loop {
            match self.watch.next().await? {
                Err(StoreError::Moved { .. }) => match self.follow().await {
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
