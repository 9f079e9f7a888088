//! The threads on which gets wait for the disk.
//!
//! Gets need many threads but little memory. In a shared pool, scans and snapshots would run on each of those
//! threads in turn, and the allocator would keep megabytes for every one.

use std::{io, sync::LazyLock};

use tokio::{
    runtime::{Builder, Runtime},
    sync::Semaphore,
};

use crate::status::RequestError;

/// The queue depth of a SATA disk.
const THREADS_MAX: usize = 32;

/// Never closed, so acquiring a permit cannot fail.
static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

/// Only its blocking pool is used.
static POOL: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread().max_blocking_threads(THREADS_MAX).thread_name("get").build()
});

/// Runs a read. One that is cancelled while it waits for a thread never starts.
pub(super) async fn run<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RequestError> {
    let pool = POOL.as_ref().map_err(|error| RequestError::Unavailable(error.to_string()))?;
    let permit = THREADS.acquire().await;
    let task = pool.spawn_blocking(move || {
        let _permit = permit;
        read()
    });
    task.await.map_err(|error| RequestError::Unavailable(error.to_string()))
}
