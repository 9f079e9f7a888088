//! Runs engine reads, which may block on the disk, on the blocking thread pool with bounded concurrency.

use std::{sync::Arc, time::Duration};

use flaredb_engine::{EngineError, ReadError};
use tokio::{sync::Semaphore, time::timeout};

use crate::{StoreError, Version};

/// Maximum number of concurrent reads.
const READS_MAX: usize = 64;

/// Limits the concurrency and duration of reads.
pub(super) struct ReadLimiter {
    permits: Arc<Semaphore>,
    timeout: Duration,
}

impl ReadLimiter {
    pub(super) fn new(timeout: Duration) -> ReadLimiter {
        ReadLimiter { permits: Arc::new(Semaphore::new(READS_MAX)), timeout }
    }

    /// Runs a read. One that times out keeps running, and holds its permit until it finishes.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let permits = Arc::clone(&self.permits);
        let limited_read = async move {
            let permit = permits.acquire_owned().await.map_err(StoreError::unavailable)?;
            let task = tokio::task::spawn_blocking(move || {
                let result = read();
                drop(permit);
                result
            });
            task.await.map_err(StoreError::unavailable)?.map_err(StoreError::from)
        };
        match timeout(self.timeout, limited_read).await {
            Ok(result) => result,
            Err(elapsed) => Err(StoreError::unavailable(elapsed)),
        }
    }
}

impl From<ReadError> for StoreError {
    fn from(error: ReadError) -> StoreError {
        match error {
            ReadError::NoNamespace(id) => StoreError::NotFound { key: format!("namespace {id}") },
            ReadError::TooOld { requested, oldest } => {
                StoreError::TooOld { requested: Version(requested), oldest: Version(oldest) }
            }
            ReadError::FutureRevision { requested, newest } => {
                StoreError::invalid("token", format!("revision {requested}"), format!("at most {newest}"))
            }
            ReadError::Engine(error) => error.into(),
            ReadError::Installing => StoreError::unavailable(error),
        }
    }
}

impl From<EngineError> for StoreError {
    fn from(error: EngineError) -> StoreError {
        match error {
            EngineError::Rocks(_) => StoreError::unavailable(error),
            other => StoreError::corrupt("embedded store", other),
        }
    }
}
