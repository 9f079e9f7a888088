//! A store that is usable before its backend is connected.
//!
//! A service starts, and serves what it knows, also while its database is away. Until the backend is open, and whenever it is
//! out of reach, every operation answers [`StoreError::Unavailable`].

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use tokio::{sync::SetOnce, time::sleep};

use crate::{
    Commit, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, Page, Record, Scan, StoreError,
    Token, Version, Watch,
};

/// First and longest pause after the backend could not be opened.
pub(crate) const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// What a service reads and writes through, whatever stands behind it. Clones are of the same store.
#[derive(Clone, Default)]
pub struct LazyStore(Arc<SetOnce<Arc<dyn MetadataStore>>>);

/// The store was asked before it was opened.
#[derive(Debug, thiserror::Error)]
#[error("it is not open yet")]
struct NotOpen;

impl LazyStore {
    /// A store whose backend is there already.
    pub fn over(backend: Arc<dyn MetadataStore>) -> Self {
        let store = Self::default();
        store.attach(backend);
        store
    }

    /// Puts the backend behind this store and all of its clones. The first one stays.
    pub fn attach(&self, backend: Arc<dyn MetadataStore>) {
        if self.0.set(backend).is_err() {
            tracing::error!("a metadata store was opened twice; the first one is used");
        }
    }

    /// Opens the backend that the configuration names. While that does not answer, it tries again, and tells `away` why.
    ///
    /// # Errors
    /// When it can never be opened.
    pub async fn open(
        &self,
        config: &MetadataConfig,
        namespace: Namespace,
        credentials: &Credentials,
        away: impl Fn(&OpenError),
    ) -> Result<(), OpenError> {
        let mut pause = PAUSE.0;
        loop {
            match crate::open(config, namespace, credentials.clone()).await {
                Ok(backend) => {
                    self.attach(backend);
                    return Ok(());
                }
                Err(error @ OpenError::Store(_)) => away(&error),
                Err(error) => return Err(error),
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE.1);
        }
    }

    /// Waits until a backend is there.
    pub async fn opened(&self) {
        self.0.wait().await;
    }

    fn backend(&self) -> Result<&dyn MetadataStore, StoreError> {
        self.0.get().map(Arc::as_ref).ok_or_else(|| StoreError::unavailable(NotOpen))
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
        self.backend()?.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.backend()?.watch(prefix, from).await
    }
}

impl fmt::Debug for LazyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LateStore").field("is_open", &self.0.get().is_some()).finish()
    }
}
