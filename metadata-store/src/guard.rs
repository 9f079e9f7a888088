//! Keeps a service from using an empty store, or another database, in place of the one with its records.
//!
//! A process remembers its database's identity, and accepts another only after a restore, on the
//! operator's word, or if the configuration changed and the previous store has no resources.
//!
//! A process that remembers no identity accepts a store that has resources, or that it used last time.
//! Otherwise the guard checks the previous store and the cloud's clusters. Data directories from earlier
//! releases record no previous store; for them, local data is the evidence that records exist. A rejected
//! cluster is left unchanged.

mod checks;
mod contents;
mod identity;
mod last_store;
mod pinned;
mod refusal;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::{sync::watch, time::sleep};

use self::{
    contents::Contents,
    identity::{Evidence, Identity},
    last_store::LastStore,
    pinned::{Pin, PinnedStore},
    refusal::Subject,
};
pub use self::{
    identity::{identity_key, mark_restored},
    last_store::remembers_identity,
    refusal::WrongDatabase,
};
use crate::{
    Backend, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, StoreError,
    discovery::KnownNodes, lazy::OPEN_BACKOFF, open::require_store,
};

/// If a service's data directory has a file of this name, its next start accepts an empty store or another
/// database.
pub const ACCEPT_EMPTY_FILE: &str = "accept-empty-metadata";

type OpenResult = Result<Arc<dyn MetadataStore>, OpenError>;
type WaitCallback<'a> = &'a (dyn Fn(&OpenError) + Sync);

/// Opens a service's store at start-up, unless it is not the database that has the service's records.
pub struct StoreGuard {
    config: MetadataConfig,
    namespace: Namespace,
    data_dir: PathBuf,
    create_dir: bool,
    registry: Vec<String>,
    has_local_data: Arc<dyn Fn() -> bool + Send + Sync>,
    refusal: watch::Sender<Option<WrongDatabase>>,
}

impl StoreGuard {
    /// A guard that keeps its state in the service's `data_dir`.
    pub fn new(config: MetadataConfig, namespace: Namespace, data_dir: &Path) -> Self {
        Self {
            config,
            namespace,
            data_dir: data_dir.to_owned(),
            create_dir: true,
            registry: Vec::new(),
            has_local_data: Arc::new(|| false),
            refusal: watch::Sender::default(),
        }
    }

    /// Sets whether a missing `data_dir` is created, which is the default. Without the directory, the store
    /// is not recorded.
    ///
    /// Pass `false` for a default path that the process has no other use for.
    #[must_use]
    pub fn create_dir(self, create_dir: bool) -> Self {
        Self { create_dir, ..self }
    }

    /// Also looks for records in this ChainFire cluster, and in the FlareDB that is registered there.
    #[must_use]
    pub fn with_registry(self, endpoints: &[String]) -> Self {
        Self { registry: endpoints.to_vec(), ..self }
    }

    /// Adds a test for local data that was derived from records, such as a checkpoint. It may block.
    #[must_use]
    pub fn with_local_data(self, exists: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { has_local_data: Arc::new(exists), ..self }
    }

    /// The `[metadata]` section that is opened.
    pub fn config(&self) -> &MetadataConfig {
        &self.config
    }

    /// Reports why the database is refused, both while [`Self::open`] waits and afterwards.
    pub fn refusals(&self) -> watch::Receiver<Option<WrongDatabase>> {
        self.refusal.subscribe()
    }

    /// Loads the FlareDB nodes that the registry listed before this start, so that the process's stores open
    /// without ChainFire. The returned future keeps saving them, and should run until shutdown.
    pub fn remember_nodes(&self) -> impl Future<Output = ()> + Send + use<> {
        // A service on ChainFire is configured with the same endpoints as its registry after a migration.
        let is_on_chainfire = self.config.backend == Backend::Chainfire;
        let known =
            KnownNodes::of(if is_on_chainfire { &self.config.endpoints } else { &self.config.registry });
        known.load(&self.data_dir);
        let data_dir = self.has_data_dir().then(|| self.data_dir.clone());
        async move {
            if let Some(data_dir) = data_dir {
                known.save_changes(&data_dir).await;
            }
        }
    }

    /// Checks the result of opening a store against the database that the directory's process uses. Changes
    /// nothing, so a command can call it while the process runs.
    ///
    /// # Errors
    /// [`OpenError::WrongDatabase`], and the errors of the store.
    pub async fn verify(&self, opened: OpenResult) -> Result<(), OpenError> {
        let Some(expected) = LastStore::load(&self.data_dir).and_then(|last| last.identity) else {
            return Ok(());
        };
        let evidence = self.identify(if_exists(opened)?.as_ref()).await?;
        if expected.accepts(&evidence) {
            return Ok(());
        }
        Err(self.subject().other_database(&expected, &evidence).into())
    }

    /// Opens the store through `open`. While a store is unavailable or is the wrong database, it retries and
    /// passes the error to `on_wait`. The opened store is unavailable whenever its database is the wrong one.
    ///
    /// # Errors
    /// [`OpenError::EmptyStore`] or [`OpenError::Moved`] if the records are elsewhere, and the permanent
    /// errors of `open`.
    pub async fn open<F: Future<Output = OpenResult>>(
        &self,
        open: impl Fn(MetadataConfig, Credentials) -> F,
        credentials: &Credentials,
        on_wait: impl Fn(&OpenError) + Sync,
    ) -> OpenResult {
        let mut delay = OPEN_BACKOFF.0;
        loop {
            let result = Box::pin(self.try_open(&open, credentials, &on_wait)).await;
            self.refusal.send_replace(match &result {
                Err(OpenError::WrongDatabase(refusal)) => Some(refusal.clone()),
                _ => None,
            });
            match result {
                Err(
                    error
                    @ (OpenError::Store(_) | OpenError::Unverified { .. } | OpenError::WrongDatabase(_)),
                ) => on_wait(&error),
                result => return result,
            }
            sleep(delay).await;
            delay = (delay * 2).min(OPEN_BACKOFF.1);
        }
    }

    async fn try_open<F: Future<Output = OpenResult>>(
        &self,
        open: &impl Fn(MetadataConfig, Credentials) -> F,
        credentials: &Credentials,
        on_wait: WaitCallback<'_>,
    ) -> OpenResult {
        let is_overridden = self.data_dir.join(ACCEPT_EMPTY_FILE).exists();
        let last = LastStore::load(&self.data_dir).filter(|_| !is_overridden);
        let expected = last.as_ref().and_then(|last| last.identity.as_ref());
        let read_only = MetadataConfig { create_namespace: false, ..self.config.clone() };
        // Opening would create an embedded store, perhaps in place of a disk that is not mounted.
        let is_missing = self.config.data_dir.as_ref().is_some_and(|dir| require_store(dir).is_err());
        let mut existing = match expected {
            Some(_) if is_missing => None,
            _ => if_exists(open(read_only.clone(), credentials.clone()).await)?,
        };
        let mut contents = self.inspect(existing.as_ref(), on_wait).await?;
        let evidence = self.identify(existing.as_ref()).await?;
        if let Some((last, expected)) = last.as_ref().zip(expected) {
            if !expected.accepts(&evidence) {
                let refusal = self.subject().other_database(expected, &evidence);
                self.check_replacement(last, contents, refusal, credentials).await?;
            }
        } else if !is_overridden && let Err(error) = self.check(last.as_ref(), contents, credentials).await {
            // Two configurations can name one store, which another process may have just written to.
            if existing.is_none() {
                existing = if_exists(open(read_only, credentials.clone()).await)?;
            }
            contents = self.inspect(existing.as_ref(), on_wait).await?;
            if !contents.has_resources {
                return Err(error);
            }
        }
        let store = match existing {
            Some(store) => store,
            None => open(self.config.clone(), credentials.clone()).await?,
        };
        let identity = match (evidence, expected) {
            (Evidence::Identified(identity), _) => Some(identity),
            (Evidence::Restored, Some(expected)) => {
                let assigned = expected.clone().assign(store.as_ref(), self.namespace).await?;
                assigned.or_else(|| Some(expected.clone()))
            }
            _ => Identity::random().assign(store.as_ref(), self.namespace).await?,
        };
        Ok(self.adopt(store, LastStore::new(&self.config, contents.has_resources, identity)).await)
    }

    /// Records the accepted store, and pins it to its database.
    async fn adopt(&self, store: Arc<dyn MetadataStore>, last: LastStore) -> Arc<dyn MetadataStore> {
        if self.has_data_dir() {
            last.save(&self.data_dir).await;
        } else {
            tracing::info!("set data_dir to let this process detect a change of its metadata store");
        }
        // An open embedded store cannot be replaced.
        if self.config.backend == Backend::Embedded {
            return store;
        }
        let (identity, identities) = watch::channel(last.identity.clone());
        let pin = Pin {
            namespace: self.namespace,
            backend: self.config.backend,
            subject: self.subject(),
            identity,
            refusal: self.refusal.clone(),
            is_owner: true,
        };
        let mut pinned = PinnedStore::new(store, pin);
        if self.has_data_dir() {
            pinned.spawn(last.follow(identities, self.data_dir.clone()));
        }
        Arc::new(pinned)
    }

    fn has_data_dir(&self) -> bool {
        self.create_dir || self.data_dir.exists()
    }

    fn subject(&self) -> Subject {
        let accept_file = self.has_data_dir().then(|| self.data_dir.join(ACCEPT_EMPTY_FILE));
        Subject { service: self.namespace.name, store: describe(&self.config), accept_file }
    }

    async fn identify(&self, store: Option<&Arc<dyn MetadataStore>>) -> Result<Evidence, OpenError> {
        let Some(store) = store else { return Ok(Evidence::Unidentified) };
        Evidence::read(store.as_ref(), self.namespace, self.config.backend).await.map_err(classify)
    }

    /// Keeps the store open while it waits, because an open store rolls back an abandoned cutover.
    async fn inspect(
        &self,
        store: Option<&Arc<dyn MetadataStore>>,
        on_wait: WaitCallback<'_>,
    ) -> Result<Contents, OpenError> {
        let Some(store) = store else { return Ok(Contents::default()) };
        loop {
            match Contents::read(store.as_ref(), self.namespace).await.map_err(classify) {
                Err(error @ OpenError::Store(StoreError::Moved { .. } | StoreError::Unavailable { .. })) => {
                    on_wait(&error);
                }
                result => return result,
            }
            sleep(OPEN_BACKOFF.0).await;
        }
    }
}

impl fmt::Debug for StoreGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreGuard").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

/// Pins a namespace that another process owns to the first identity that is read from it.
pub(crate) fn pin_shared(store: Arc<dyn MetadataStore>, namespace: Namespace) -> Arc<dyn MetadataStore> {
    let pin = Pin {
        namespace,
        backend: Backend::Flaredb,
        subject: Subject { service: namespace.name, store: "FlareDB".to_owned(), accept_file: None },
        identity: watch::Sender::default(),
        refusal: watch::Sender::default(),
        is_owner: false,
    };
    Arc::new(PinnedStore::new(store, pin))
}

/// A redirect to an embedded store is permanent, because it is never followed.
fn classify(error: StoreError) -> OpenError {
    match error {
        StoreError::Moved { service, to } if to.backend == Backend::Embedded => {
            OpenError::Moved { service, to }
        }
        error => error.into(),
    }
}

fn if_exists(result: OpenResult) -> Result<Option<Arc<dyn MetadataStore>>, OpenError> {
    match result {
        Err(OpenError::Namespace { .. }) => Ok(None),
        result => result.map(Some),
    }
}

fn describe(config: &MetadataConfig) -> String {
    if config.registry.is_empty() {
        return config.location().to_string();
    }
    format!("the FlareDB registered at {}", config.registry.join(", "))
}
