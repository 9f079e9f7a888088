//! Keeps a dry run from writing to a real store, whatever its backend.
//!
//! A handler's own task uses an [`Overlay`](crate::Overlay), but the tasks that it spawns reach the real store.
//! The refusal of RPCs would miss their commits: the embedded store makes none, and FlareDB's client uses
//! streams that are already open.

use std::{panic::resume_unwind, sync::Arc};

use async_trait::async_trait;
use futures::future::BoxFuture;
use photon_grpc::dry_run::{check_change, service_runtime};
use tokio::{runtime::Handle, task::JoinSet};

use crate::{Commit, MetadataStore, Page, Record, Scan, StoreError, Token, Version, Watch};

/// Passes real calls through. In a dry run, it refuses commits and runs reads on the service's runtime: ChainFire
/// is read by transactions, which would be refused, and a read may start tasks that real calls share.
pub(crate) struct DryRunGuard(Arc<dyn MetadataStore>);

impl DryRunGuard {
    pub(crate) fn wrap(store: Arc<dyn MetadataStore>) -> Arc<dyn MetadataStore> {
        Arc::new(Self(store))
    }
}

/// Dropping the future cancels the read.
async fn read_on<T: Send + 'static>(
    runtime: &Handle,
    read: BoxFuture<'static, Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let mut task = JoinSet::new();
    task.spawn_on(read, runtime);
    match task.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        _ => Err(StoreError::unavailable("the process is shutting down")),
    }
}

#[async_trait]
impl MetadataStore for DryRunGuard {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        let Some(runtime) = service_runtime() else { return self.0.get(key, at_least).await };
        let store = Arc::clone(&self.0);
        let key = key.to_owned();
        read_on(&runtime, Box::pin(async move { store.get(&key, at_least).await })).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        let Some(runtime) = service_runtime() else { return self.0.page(scan, token).await };
        let store = Arc::clone(&self.0);
        let scan = scan.clone();
        let token = token.cloned();
        read_on(&runtime, Box::pin(async move { store.page(&scan, token.as_ref()).await })).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check_change(&"a commit").map_err(|error| StoreError::Denied { what: error.to_string() })?;
        self.0.commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check_change(&"a watch").map_err(|error| StoreError::Denied { what: error.to_string() })?;
        self.0.watch(prefix, from).await
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        let Some(runtime) = service_runtime() else { return self.0.revision(prefix).await };
        let store = Arc::clone(&self.0);
        let prefix = prefix.to_owned();
        read_on(&runtime, Box::pin(async move { store.revision(&prefix).await })).await
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        let Some(runtime) = service_runtime() else { return self.0.size_bytes().await };
        let store = Arc::clone(&self.0);
        read_on(&runtime, Box::pin(async move { store.size_bytes().await })).await
    }
}
