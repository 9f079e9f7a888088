//! Each service's cache of the projects, users and tokens.
//!
//! The cache watches the records for the lifetime of the process. While the database is unavailable, the last
//! contents stay valid.

mod database_budgets;
mod domains;
mod ownership;
mod sessions;

use std::{
    collections::HashMap,
    panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe},
    sync::{Arc, Mutex},
    time::Duration,
};

use metadata_store::{
    Backend, Cache, CacheLimits, Credentials, MetadataConfig, MetadataStore, OpenError, Snapshot, StoreError,
    Version, open_shared,
};
use photon_runtime::{
    Authenticator, Context, Principal, TokenRefusal, TokenSource, TokensUnread, UserRef, errors::chain,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use crate::{
    DEFAULT_PROJECT, DomainGrants, NAMESPACE, Project, SYSTEM_PROJECT, credentials, editor,
    ownership::{OwnerState, Ownership},
    records::{self, ProjectRecord, StoredToken},
    token_uses::Recorder,
};

/// How often to check whether the namespace has been created. The first token can take this long to become
/// valid.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The first delay between polls while the database has not responded. Until it does, stored tokens fail.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a lookup waits for one poll while the namespace is not open yet.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Covers projects, users and tokens, including their indexes.
const LIMITS: CacheLimits = CacheLimits { records_max: 600_000, bytes_max: 768 << 20 };

/// This process's cache of the cloud's projects and tokens. Clones share the cache.
#[derive(Debug, Clone)]
pub struct Projects(Arc<Shared>);

// These traits are part of the released API.
const _: () = {
    const fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    assert_unwind_safe::<Projects>();
};

#[derive(Debug)]
struct Shared {
    state: watch::Sender<CacheState>,
    /// Notified when a lookup needs the namespace before it is open.
    poll_requested: Notify,
    uses: Recorder,
    /// Knows the tokens file. `None` outside a server. It is only read, so a panic cannot leave it inconsistent.
    operators: Option<AssertUnwindSafe<Authenticator>>,
}

#[derive(Debug, Clone)]
enum CacheState {
    /// The service runs without FlareDB, so only the default project will ever exist.
    Embedded,
    /// The database has not responded yet.
    Loading,
    /// No project or token has been created yet.
    Empty,
    Records(Arc<Records>),
}

#[derive(Debug)]
struct Records {
    store: Arc<dyn MetadataStore>,
    cache: Cache,
    domains: Mutex<(Version, DomainGrants)>,
    /// The states that were computed from one version of the records, by credential ID.
    owner_states: Mutex<(Version, HashMap<String, OwnerState>)>,
}

impl Projects {
    /// Watches the records in FlareDB, even if the service stores its own in ChainFire. The embedded backend
    /// has only the default project.
    pub fn follow(config: &MetadataConfig, context: &Context) -> Self {
        if config.backend == Backend::Embedded {
            return Self::new(CacheState::Embedded, None);
        }
        let projects = Self::new(CacheState::Loading, Some(context.authenticator.clone().with(None)));
        let shutdown = context.tasks.shutdown();
        let poller = projects.clone();
        let config = config.clone();
        let credentials = credentials(context);
        context.tasks.spawn("projects", async move {
            let work = async {
                poller.poll_until_open(&config, &credentials).await;
                poller.0.uses.write_periodically(&config, &credentials).await;
            };
            // Cancellation at shutdown is not an error.
            let _stopped = shutdown.run_until_cancelled(work).await;
        });
        projects
    }

    /// Watches the records in an already open store.
    pub fn over(store: Arc<dyn MetadataStore>) -> Self {
        Self::new(CacheState::Records(Arc::new(Records::new(store))), None)
    }

    /// Records the last use of tokens, as [`Projects::follow`] does. It connects only when a token was used.
    pub fn record_uses(&self, config: MetadataConfig, context: &Context) {
        let shutdown = context.tasks.shutdown();
        let projects = self.clone();
        let credentials = credentials(context);
        context.tasks.spawn("token uses", async move {
            shutdown.run_until_cancelled(projects.0.uses.write_periodically(&config, &credentials)).await;
        });
    }

    fn new(state: CacheState, operators: Option<Authenticator>) -> Self {
        let state = watch::Sender::new(state);
        let operators = operators.map(AssertUnwindSafe);
        Self(Arc::new(Shared { state, poll_requested: Notify::new(), uses: Recorder::default(), operators }))
    }

    /// Returns a project's current name, or its id if the project is unknown.
    pub fn name(&self, id: &str) -> String {
        self.known(id).map_or_else(|| id.to_owned(), |project| project.name)
    }

    /// Looks up a project by id in the cache.
    pub fn known(&self, id: &str) -> Option<Project> {
        if id == DEFAULT_PROJECT {
            return Some(Project::default());
        }
        if id == SYSTEM_PROJECT {
            return Some(Project::system());
        }
        let CacheState::Records(records) = self.0.state.borrow().clone() else { return None };
        let record = records.cache.snapshot().entity::<ProjectRecord>(&records::project(id)).ok().flatten();
        record.map(|record| Project::new(id, record))
    }

    /// Returns [`Editor::machines_version`](crate::Editor::machines_version) as of the cache, which may lag.
    pub fn machines_version(&self) -> Version {
        let CacheState::Records(records) = self.0.state.borrow().clone() else { return Version::ABSENT };
        records.cache.snapshot().get(records::NODE_COUNTER).map_or(Version::ABSENT, |record| record.version)
    }

    /// Looks up a project by id or name in the database, so a newly created project is found too.
    ///
    /// # Errors
    /// If the database is unavailable.
    pub async fn find(&self, id_or_name: &str) -> Result<Option<Project>, StoreError> {
        if id_or_name == DEFAULT_PROJECT {
            return Ok(Some(Project::default()));
        }
        match self.refreshed_state().await {
            CacheState::Records(records) => editor::find(records.store.as_ref(), id_or_name).await,
            CacheState::Embedded | CacheState::Empty => Ok(None),
            CacheState::Loading => Err(StoreError::unavailable(TokensUnread)),
        }
    }

    fn authenticate(&self, sha256_hex: &str, scope: Option<&str>) -> Result<Option<Principal>, TokensUnread> {
        let principal = match &*self.0.state.borrow() {
            CacheState::Embedded | CacheState::Empty => None,
            CacheState::Loading => return Err(TokensUnread),
            CacheState::Records(records) => records.owner(sha256_hex, scope)?,
        };
        Ok(principal.inspect(|_| self.0.uses.note(sha256_hex)))
    }

    /// Returns the state, first polling for the namespace if it is not open yet.
    async fn refreshed_state(&self) -> CacheState {
        let mut changes = self.0.state.subscribe();
        // Wait for two polls: one already in flight may miss a namespace that was just created.
        for _ in 0..2 {
            if matches!(*self.0.state.borrow(), CacheState::Embedded | CacheState::Records(_)) {
                break;
            }
            self.0.poll_requested.notify_one();
            // On timeout, fall back to the current state.
            let _changed = timeout(POLL_TIMEOUT, changes.changed()).await;
        }
        self.0.state.borrow().clone()
    }

    /// Polls until the namespace can be opened.
    async fn poll_until_open(&self, config: &MetadataConfig, credentials: &Credentials) {
        let started = Instant::now();
        loop {
            let state = match open_shared(config, NAMESPACE, credentials.clone()).await {
                Ok(store) => CacheState::Records(Arc::new(Records::new(store))),
                // A FlareDB version that predates projects denies services access to the namespace.
                Err(OpenError::Namespace { .. } | OpenError::Store(StoreError::Denied { .. })) => {
                    CacheState::Empty
                }
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "the projects of the cloud cannot be read");
                    self.0.state.borrow().clone()
                }
            };
            let is_open = matches!(state, CacheState::Records(_));
            let delay = match state {
                CacheState::Loading => (started.elapsed() / 10).clamp(LOADING_POLL_INTERVAL, POLL_INTERVAL),
                _ => POLL_INTERVAL,
            };
            self.0.state.send_replace(state);
            if is_open {
                return;
            }
            let _notified = timeout(delay, self.0.poll_requested.notified()).await;
        }
    }
}

impl Records {
    fn new(store: Arc<dyn MetadataStore>) -> Self {
        let cache = Cache::start(Arc::clone(&store), NAMESPACE.prefix, LIMITS);
        Self { store, cache, domains: Mutex::default(), owner_states: Mutex::default() }
    }

    fn loaded_snapshot(&self) -> Result<Arc<Snapshot>, TokensUnread> {
        let snapshot = self.cache.snapshot();
        if snapshot.version() == Version::ABSENT && self.cache.staleness().fresh_at.is_none() {
            return Err(TokensUnread);
        }
        Ok(snapshot)
    }

    /// Only a session may have a `scope`.
    fn owner(&self, sha256_hex: &str, scope: Option<&str>) -> Result<Option<Principal>, TokensUnread> {
        let snapshot = self.loaded_snapshot()?;
        let has_valid_owner = |owner: &Ownership| self.owner_state(owner).is_valid();
        let is_valid =
            |stored: &StoredToken| stored.is_valid() && stored.owner.as_ref().is_none_or(has_valid_owner);
        let principal = match snapshot.get(&records::token(sha256_hex)) {
            Some(record) => StoredToken::decode(record)
                .map(|stored| (is_valid(&stored) && scope.is_none()).then(|| stored.token.into())),
            None => sessions::principal(&snapshot, sha256_hex, scope),
        };
        Ok(principal.unwrap_or_else(reject_unreadable))
    }
}

/// Logs the error and treats a token with an undecodable record as invalid.
fn reject_unreadable<T>(error: StoreError) -> Option<T> {
    tracing::warn!(error = %chain(&error), "rejecting a token whose record is unreadable");
    None
}

impl TokenSource for Projects {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        self.authenticate(sha256_hex, None)
    }

    fn scoped_owner(&self, sha256_hex: &str, project: &str) -> Result<Option<Principal>, TokensUnread> {
        self.authenticate(sha256_hex, Some(project))
    }

    fn refusal(&self, sha256_hex: &str) -> Option<TokenRefusal> {
        let stored = self.stored_token(sha256_hex)?;
        if !stored.is_valid() {
            return Some(TokenRefusal::Expired);
        }
        (self.owner_state(&stored.owner?) == OwnerState::Suspended).then_some(TokenRefusal::Suspended)
    }

    fn user(&self, sha256_hex: &str) -> Option<UserRef> {
        self.session(sha256_hex).map(|(user, _)| UserRef::new(user.id, user.name))
    }

    fn project_name(&self, id: &str) -> Option<String> {
        self.known(id).map(|project| project.name)
    }
}
