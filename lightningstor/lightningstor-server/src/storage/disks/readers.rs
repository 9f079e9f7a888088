//! Runs blocking disk reads, one per thread.
//!
//! A stalled disk holds its threads indefinitely. Each disk may therefore use only a share of the blocking
//! pool, so that the other disks stay readable.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::DiskError;

/// The thread limit per disk. Tokio's `max_blocking_threads` is 512 for the whole process.
const THREADS: usize = 64;
/// A disk is stalled when all its threads are busy and no read has started or finished for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits the threads that read one disk. Clones share the limit.
#[derive(Debug, Clone)]
pub(super) struct Readers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    permits: Arc<Semaphore>,
    /// When a read last started or finished.
    last_progress: Mutex<Instant>,
}

impl Default for Readers {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(THREADS));
        Self(Arc::new(Inner { permits, last_progress: Mutex::new(Instant::now()) }))
    }
}

impl Readers {
    /// Runs `read` once a thread is available. If the caller cancels, the permit is held until the read
    /// finishes.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, DiskError> {
        let shutdown_error = || DiskError::Unreachable("the process is shutting down".to_owned());
        let permit = Arc::clone(&self.0.permits).acquire_owned().await.map_err(|_closed| shutdown_error())?;
        *self.0.last_progress.lock() = Instant::now();
        let readers = self.clone();
        let task = spawn_blocking(move || {
            let result = read();
            *readers.0.last_progress.lock() = Instant::now();
            drop(permit);
            result
        });
        task.await.map_err(|_join_error| shutdown_error())
    }

    /// Whether another read would queue behind a stalled disk.
    pub(super) fn is_stalled(&self) -> bool {
        self.0.permits.available_permits() == 0 && self.0.last_progress.lock().elapsed() >= STALL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    };

    use tokio::{sync::OwnedSemaphorePermit, task::JoinSet};

    use super::*;
    use crate::test_cluster::wait_for;

    impl Readers {
        /// Simulates a stall until the returned permit is dropped.
        pub(in crate::storage::disks) async fn stall(&self) -> OwnedSemaphorePermit {
            let all = u32::try_from(THREADS).unwrap();
            let threads = Arc::clone(&self.0.permits).acquire_many_owned(all).await.unwrap();
            *self.0.last_progress.lock() = Instant::now().checked_sub(STALL_TIMEOUT).unwrap();
            threads
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn stalled_disk_holds_limited_threads() {
        let readers = Readers::default();
        let started_reads = Arc::new(AtomicUsize::new(0));
        let (sender, receiver) = mpsc::sync_channel::<()>(1);
        let receiver = Arc::new(Mutex::new(receiver));
        let mut reads = JoinSet::new();
        for _ in 0..2 * THREADS {
            let readers = readers.clone();
            let started_reads = Arc::clone(&started_reads);
            let receiver = Arc::clone(&receiver);
            reads.spawn(async move {
                let read = move || {
                    started_reads.fetch_add(1, Ordering::Relaxed);
                    receiver.lock().recv().unwrap_err();
                };
                readers.read(read).await.unwrap();
            });
        }
        wait_for("the disk to hang", || {
            readers.is_stalled() && started_reads.load(Ordering::Relaxed) >= THREADS
        })
        .await;
        assert_eq!(started_reads.load(Ordering::Relaxed), THREADS);
        assert_eq!(Readers::default().read(|| 7).await, Ok(7), "other disks stay readable");
        drop(sender);
        while let Some(read) = reads.join_next().await {
            read.unwrap();
        }
        assert_eq!((started_reads.load(Ordering::Relaxed), readers.is_stalled()), (2 * THREADS, false));
    }
}
