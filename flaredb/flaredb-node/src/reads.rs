//! Keeps reads that wait for the disk off the async workers, which also run Raft.
//!
//! Reads share a fixed number of threads. Without that limit, a slow disk would fill the blocking pool, in
//! which Raft reads its log and takes snapshots.

use flaredb_engine::cache_only;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Semaphore,
    task::{JoinError, block_in_place, spawn_blocking},
};

const THREADS_MAX: usize = 64;

/// Never closed, so acquiring a permit cannot fail.
static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

/// Runs a read on the blocking pool. A read that is cancelled while it waits for a thread never starts.
///
/// # Errors
/// If `read` panics, or the runtime is shutting down.
pub async fn spawn<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let permit = THREADS.acquire().await;
    let task = spawn_blocking(move || {
        let _permit = permit;
        read()
    });
    task.await
}

/// Runs a short read as [`cache_only`] does. After a miss, it hands the worker's other tasks to another
/// thread, and runs the read again.
pub async fn lookup<T>(read: impl Fn() -> T) -> T {
    if let Some(result) = cache_only(&read) {
        return result;
    }
    let _permit = THREADS.acquire().await;
    leave_worker(read)
}

/// Like [`lookup`], outside the limit on threads. Use it only where few misses can happen at once.
pub fn lookup_now<T>(read: impl Fn() -> T) -> T {
    cache_only(&read).unwrap_or_else(|| leave_worker(read))
}

fn leave_worker<T>(read: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(read),
        _ => read(),
    }
}
