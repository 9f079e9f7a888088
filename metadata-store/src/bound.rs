//! Stores whose type names the service and the backend.
//!
//! Each server crate exports two of them, as `FlareDbMetadataStore` and `ChainFireMetadataStore`.

use std::{fmt, marker::PhantomData, sync::Arc};

use async_trait::async_trait;

use crate::{
    Backend, Commit, ConfigIssue, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, Page,
    Record, Scan, StoreError, Token, Version, Watch,
};

/// A service that owns a namespace.
pub trait NamespaceOwner: 'static {
    /// The service's namespace and key prefix.
    const NAMESPACE: Namespace;
}

/// A cluster backend, as a type.
pub trait ClusterBackend: 'static {
    /// The value of `metadata.backend` that selects it.
    const BACKEND: Backend;
}

/// Selects FlareDB for a [`BoundStore`].
#[derive(Debug)]
#[non_exhaustive]
pub struct FlareDbBackend;

impl ClusterBackend for FlareDbBackend {
    const BACKEND: Backend = Backend::Flaredb;
}

/// Selects ChainFire or etcd for a [`BoundStore`].
#[derive(Debug)]
#[non_exhaustive]
pub struct ChainFireBackend;

impl ClusterBackend for ChainFireBackend {
    const BACKEND: Backend = Backend::Chainfire;
}

/// The records of service `S`, opened on backend `B`. Clones share the connections.
///
/// It rejects keys outside the service's prefix, and follows an online migration to the other backend.
pub struct BoundStore<S, B> {
    store: Arc<dyn MetadataStore>,
    binding: PhantomData<fn(S, B)>,
}

impl<S: NamespaceOwner, B: ClusterBackend> BoundStore<S, B> {
    /// The service's namespace and key prefix.
    pub const NAMESPACE: Namespace = S::NAMESPACE;

    /// Connects to a cluster with the default settings.
    ///
    /// # Errors
    /// Those of [`crate::open()`].
    pub async fn connect(endpoints: Vec<String>, credentials: Credentials) -> Result<Self, OpenError> {
        let config = MetadataConfig { backend: B::BACKEND, endpoints, ..MetadataConfig::default() };
        Self::open(&config, credentials).await
    }

    /// Opens the store that a `[metadata]` section describes.
    ///
    /// # Errors
    /// [`OpenError::Config`] if the section selects another backend, and those of [`crate::open()`].
    pub async fn open(config: &MetadataConfig, credentials: Credentials) -> Result<Self, OpenError> {
        if config.backend != B::BACKEND {
            let found = config.backend.name().to_owned();
            let accepted = B::BACKEND.name().to_owned();
            return Err(ConfigIssue { field: "backend", found, accepted }.into());
        }
        let store = Box::pin(crate::open(config, S::NAMESPACE, credentials)).await?;
        Ok(Self { store, binding: PhantomData })
    }
}

impl<S, B> Clone for BoundStore<S, B> {
    fn clone(&self) -> Self {
        Self { store: Arc::clone(&self.store), binding: PhantomData }
    }
}

impl<S: NamespaceOwner, B: ClusterBackend> fmt::Debug for BoundStore<S, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BoundStore").field(&S::NAMESPACE.name).field(&B::BACKEND).finish()
    }
}

#[async_trait]
impl<S: NamespaceOwner, B: ClusterBackend> MetadataStore for BoundStore<S, B> {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.store.get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.store.page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        self.store.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.store.watch(prefix, from).await
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        self.store.revision(prefix).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.store.size_bytes().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Service;

    impl NamespaceOwner for Service {
        const NAMESPACE: Namespace = crate::SERVICES[0];
    }

    #[tokio::test]
    async fn bound_store_rejects_another_backend() {
        let config = MetadataConfig { backend: Backend::Chainfire, ..MetadataConfig::default() };

        let result = BoundStore::<Service, FlareDbBackend>::open(&config, Credentials::default()).await;

        let message = result.unwrap_err().to_string();
        assert_eq!(message, "metadata.backend: chainfire is not accepted; accepted: flaredb");
    }
}
