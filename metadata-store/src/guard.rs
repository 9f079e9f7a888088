//! Keeps a service from starting on an empty store while its records are in another.
//!
//! A store is accepted if it has resources, or if the process used it last time. Otherwise the guard checks
//! the previous store and the cloud's clusters. Data directories from earlier releases record no previous
//! store; for them, local data is the evidence that records exist. A rejected cluster is left unchanged.

mod contents;
mod last_store;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use flaredb_proto::limits::REVISION_GAP;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use self::{contents::Contents, last_store::LastStore};
use crate::{
    Backend, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, StoreError, Version,
    error::error_chain, lazy::OPEN_BACKOFF,
};

/// If a service's data directory has a file of this name, its next start accepts an empty store.
pub const ACCEPT_EMPTY_FILE: &str = "accept-empty-metadata";

/// The longest wait for a cluster that the process is not known to have used.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

type OpenResult = Result<Arc<dyn MetadataStore>, OpenError>;
type WaitCallback<'a> = &'a (dyn Fn(&OpenError) + Sync);

/// Opens a service's store at start-up, unless it is empty and the records are elsewhere.
pub struct StoreGuard {
    config: MetadataConfig,
    namespace: Namespace,
    data_dir: PathBuf,
    create_dir: bool,
    registry: Vec<String>,
    has_local_data: Arc<dyn Fn() -> bool + Send + Sync>,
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

    /// Opens the store through `open`. While a store is unavailable, it retries and passes the error to
    /// `on_wait`.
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
            match Box::pin(self.try_open(&open, credentials, &on_wait)).await {
                Err(error @ (OpenError::Store(_) | OpenError::Unverified { .. })) => on_wait(&error),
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
        let read_only = MetadataConfig { create_namespace: false, ..self.config.clone() };
        let mut existing = if_exists(open(read_only.clone(), credentials.clone()).await)?;
        let mut contents = self.inspect(existing.as_ref(), on_wait).await?;
        if let Err(error) = self.check(contents, credentials).await {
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
        if self.create_dir || self.data_dir.exists() {
            LastStore::new(&self.config, contents.has_resources).save(&self.data_dir).await;
        } else {
            tracing::info!("set data_dir to let this process detect a change of its metadata store");
        }
        Ok(store)
    }

    /// Keeps the store open while it waits, because an open store rolls back an abandoned cutover.
    async fn inspect(
        &self,
        store: Option<&Arc<dyn MetadataStore>>,
        on_wait: WaitCallback<'_>,
    ) -> Result<Contents, OpenError> {
        let Some(store) = store else { return Ok(Contents::default()) };
        loop {
            match Contents::read(store.as_ref(), self.namespace).await {
                Err(error @ OpenError::Store(StoreError::Moved { .. } | StoreError::Unavailable { .. })) => {
                    on_wait(&error);
                }
                result => return result,
            }
            sleep(OPEN_BACKOFF.0).await;
        }
    }

    async fn check(&self, contents: Contents, credentials: &Credentials) -> Result<(), OpenError> {
        if contents.has_resources || self.data_dir.join(ACCEPT_EMPTY_FILE).exists() {
            return Ok(());
        }
        let Some(last) = LastStore::load(&self.data_dir) else {
            self.check_clusters(credentials).await?;
            return self.check_local_data(contents).await;
        };
        if last.metadata.location().is_same_store(&self.config.location()) {
            return Ok(());
        }
        self.check_clusters(credentials).await?;
        self.check_previous(&last, contents, credentials).await
    }

    /// Searches the cloud's other backends for the records. Unreachable clusters are ignored.
    async fn check_clusters(&self, credentials: &Credentials) -> Result<(), OpenError> {
        let registry = if self.registry.is_empty() { &self.config.registry } else { &self.registry };
        if registry.is_empty() {
            return Ok(());
        }
        let default = MetadataConfig::default;
        let clusters = [
            MetadataConfig { backend: Backend::Chainfire, endpoints: registry.clone(), ..default() },
            MetadataConfig { backend: Backend::Flaredb, registry: registry.clone(), ..default() },
        ];
        for cluster in clusters {
            if cluster.backend != self.config.backend
                && let Ok(Ok(true)) = timeout(PROBE_TIMEOUT, self.has_resources(&cluster, credentials)).await
            {
                return Err(self.empty_store_error(&cluster));
            }
        }
        Ok(())
    }

    async fn check_previous(
        &self,
        last: &LastStore,
        contents: Contents,
        credentials: &Credentials,
    ) -> Result<(), OpenError> {
        let error = match self.has_resources(&last.metadata, credentials).await {
            Ok(true) => return Err(self.empty_store_error(&last.metadata)),
            Ok(false) => return Ok(()),
            Err(OpenError::Moved { to, .. }) if to.is_same_store(&self.config.location()) => return Ok(()),
            Err(error) => error,
        };
        // Migrations and restores raise the revision this far. Their source may be decommissioned.
        if contents.revision.0 >= REVISION_GAP {
            return Ok(());
        }
        if matches!(error, OpenError::Moved { .. }) {
            return Err(error);
        }
        // A service without resources whose store has a new address.
        if last.metadata.backend == self.config.backend
            && !last.had_resources
            && !self.local_data_exists().await
        {
            return Ok(());
        }
        let previous = describe(&last.metadata);
        let reason = format!(
            "it last used {previous}, which cannot be checked ({}). Make that store available, or correct \
             [metadata]",
            error_chain(&error)
        );
        Err(OpenError::Unverified { message: self.message(&reason) })
    }

    async fn check_local_data(&self, contents: Contents) -> Result<(), OpenError> {
        // Local data can outlive its records. ChainFire's revision also counts other services' writes.
        let has_history = self.config.backend != Backend::Chainfire && contents.revision > Version::ABSENT;
        if contents.has_records || has_history || !self.local_data_exists().await {
            return Ok(());
        }
        let reason = format!(
            "the data in {} shows that it had records. Restore the previous [metadata] section, or move the \
             records first with `photon migrate run` or `photon migrate copy`",
            self.data_dir.display()
        );
        Err(OpenError::EmptyStore { message: self.message(&reason) })
    }

    async fn local_data_exists(&self) -> bool {
        let exists = Arc::clone(&self.has_local_data);
        spawn_blocking(move || exists()).await.unwrap_or(true)
    }

    /// Checks another store for resources without creating it.
    async fn has_resources(
        &self,
        config: &MetadataConfig,
        credentials: &Credentials,
    ) -> Result<bool, OpenError> {
        if let Some(dir) = &config.data_dir {
            crate::open::require_store(dir)?;
        }
        let config = MetadataConfig { create_namespace: false, ..config.clone() };
        let result = Box::pin(crate::open(&config, self.namespace, credentials.clone())).await;
        let Some(store) = if_exists(result)? else { return Ok(false) };
        Ok(Contents::read(store.as_ref(), self.namespace).await?.has_resources)
    }

    fn empty_store_error(&self, other: &MetadataConfig) -> OpenError {
        let service = self.namespace.name;
        let command = match (other.backend, self.config.backend) {
            (Backend::Chainfire, Backend::Flaredb) => format!("run {service}"),
            _ => format!("copy {service} --from {} --to {}", argument(other), argument(&self.config)),
        };
        let reason = format!(
            "its records are in {}. Set [metadata] to that store, or move them first with \
             `photon migrate {command}`",
            describe(other)
        );
        OpenError::EmptyStore { message: self.message(&reason) }
    }

    fn message(&self, reason: &str) -> String {
        format!(
            "{} is configured for {}, which is empty, but {reason}. To start without the records, create the \
             file {}",
            self.namespace.name,
            describe(&self.config),
            self.data_dir.join(ACCEPT_EMPTY_FILE).display()
        )
    }
}

impl fmt::Debug for StoreGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreGuard").field("data_dir", &self.data_dir).finish_non_exhaustive()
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

/// The store as an argument of `photon migrate copy`.
fn argument(config: &MetadataConfig) -> String {
    let backend = config.backend.name();
    if config.registry.is_empty() {
        return format!("{backend}:{}", config.location().endpoints.join(","));
    }
    backend.to_owned()
}
