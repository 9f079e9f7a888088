//! A store that is usable before its backend is connected.
//!
//! It lets a service start and serve its local state while its database is down. Until the backend is open,
//! and whenever it is unreachable, every operation returns [`StoreError::Unavailable`].

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use tokio::{sync::SetOnce, time::sleep};

use crate::{
    Commit, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, Page, Record, Scan, StoreError,
    Token, Version, Watch, dry_run::DryRunGuard, layout::Layout,
};

/// The initial and maximum delay between attempts to open the backend.
pub(crate) const OPEN_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

tokio::task_local! {
    /// A store, and the substitute that the current task uses for it.
    static INTERCEPTED: (LazyStore, Arc<dyn MetadataStore>);
}

/// A service's handle to a backend that may not be open yet. Clones share the backend.
#[derive(Clone, Default)]
pub struct LazyStore {
    backend: Arc<SetOnce<Arc<dyn MetadataStore>>>,
    layout: Option<&'static Layout>,
}

/// The store was used before it was opened.
#[derive(Debug, thiserror::Error)]
#[error("it is not open yet")]
struct NotOpen;

impl LazyStore {
    /// Creates the store of a namespace with this layout. In a debug build, it refuses to write an undeclared
    /// key, so that every test of a running service checks the declarations.
    pub fn declared(layout: &'static Layout) -> Self {
        Self { layout: Some(layout), ..Self::default() }
    }

    /// Wraps a backend that is already open.
    pub fn over(backend: Arc<dyn MetadataStore>) -> Self {
        let store = Self::default();
        store.attach(backend);
        store
    }

    /// Sets the backend of this store and all its clones. Later calls are ignored.
    pub fn attach(&self, backend: Arc<dyn MetadataStore>) {
        if self.backend.set(DryRunGuard::wrap(backend)).is_err() {
            tracing::error!("a metadata store was opened twice; the first one is used");
        }
    }

    /// Opens the configured backend. While it is unavailable, retries and passes each error to `on_retry`.
    ///
    /// # Errors
    /// Any [`OpenError`] except [`OpenError::Store`], which is retried.
    pub async fn open(
        &self,
        config: &MetadataConfig,
        namespace: Namespace,
        credentials: &Credentials,
        on_retry: impl Fn(&OpenError),
    ) -> Result<(), OpenError> {
        let mut delay = OPEN_BACKOFF.0;
        loop {
            match crate::open(config, namespace, credentials.clone()).await {
                Ok(backend) => {
                    self.attach(backend);
                    return Ok(());
                }
                Err(error @ OpenError::Store(_)) => on_retry(&error),
                Err(error) => return Err(error),
            }
            sleep(delay).await;
            delay = (delay * 2).min(OPEN_BACKOFF.1);
        }
    }

    /// Waits until a backend is attached.
    pub async fn opened(&self) {
        self.backend.wait().await;
    }

    /// Runs `future`, and sends its operations on this store and its clones to `substitute`. Tasks that it
    /// spawns are not affected.
    pub fn intercept<F: Future>(
        &self,
        substitute: Arc<dyn MetadataStore>,
        future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        INTERCEPTED.scope((self.clone(), substitute), future)
    }

    /// Whether the current task runs within [`Self::intercept`].
    pub fn is_intercepted(&self) -> bool {
        self.substitute().is_some()
    }

    /// Returns the store to which the current task's operations go.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] until the backend is open.
    pub fn backend(&self) -> Result<Arc<dyn MetadataStore>, StoreError> {
        let backend = self.substitute().or_else(|| self.backend.get().cloned());
        backend.ok_or_else(|| StoreError::unavailable(NotOpen))
    }

    fn substitute(&self) -> Option<Arc<dyn MetadataStore>> {
        let substitute = INTERCEPTED.try_with(|(store, substitute)| {
            Arc::ptr_eq(&store.backend, &self.backend).then(|| Arc::clone(substitute))
        });
        substitute.ok().flatten()
    }
}

#[async_trait]
impl MetadataStore for LazyStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.backend()?.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.backend()?.page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        if let Some(layout) = self.layout.filter(|_| cfg!(debug_assertions)) {
            layout.check(&commit)?;
        }
        self.backend()?.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.backend()?.watch(prefix, from).await
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        self.backend()?.revision(prefix).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.backend()?.size_bytes().await
    }
}

impl fmt::Debug for LazyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyStore").field("is_open", &self.backend.get().is_some()).finish()
    }
}
