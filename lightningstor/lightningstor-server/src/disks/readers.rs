//! Reads that wait for a disk, each on a thread of its own.
//!
//! A disk that hangs keeps these threads for as long as it does. So each disk has only some of those of the process, and the other
//! disks go on being read.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::{sync::Semaphore, task::spawn_blocking};

use super::DiskError;

/// Threads of a disk. The process has 512 for all that waits: tokio's `max_blocking_threads`.
const THREADS: usize = 64;
/// A disk hangs when all its threads wait, and no read has begun or ended for so long.
const HANGS_AFTER: Duration = Duration::from_secs(1);

/// The threads that read one disk. Clones are the same ones.
#[derive(Debug, Clone)]
pub(super) struct Readers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    free: Arc<Semaphore>,
    /// When a read last began or ended.
    moved: Mutex<Instant>,
}

impl Default for Readers {
    fn default() -> Self {
        let free = Arc::new(Semaphore::new(THREADS));
        Self(Arc::new(Inner { free, moved: Mutex::new(Instant::now()) }))
    }
}

impl Readers {
    /// Reads as soon as there is a thread for it. Who does not wait for the answer any more leaves the thread to the read until that ends.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, DiskError> {
        let ending = || DiskError::Away("the process is shutting down".to_owned());
        let thread = Arc::clone(&self.0.free).acquire_owned().await.map_err(|_closed| ending())?;
        *self.moved() = Instant::now();
        let readers = self.clone();
        let done = spawn_blocking(move || {
            let done = read();
            *readers.moved() = Instant::now();
            drop(thread);
            done
        });
        done.await.map_err(|_ending| ending())
    }

    /// Whether one more read would wait for a disk that does not answer.
    pub(super) fn are_stuck(&self) -> bool {
        self.0.free.available_permits() == 0 && self.moved().elapsed() >= HANGS_AFTER
    }

    fn moved(&self) -> MutexGuard<'_, Instant> {
        self.0.moved.lock().unwrap_or_else(PoisonError::into_inner)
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
        /// Has the disk hang until what is returned is dropped.
        pub(in crate::disks) async fn stop(&self) -> OwnedSemaphorePermit {
            let all = u32::try_from(THREADS).unwrap();
            let threads = Arc::clone(&self.0.free).acquire_many_owned(all).await.unwrap();
            *self.moved() = Instant::now().checked_sub(HANGS_AFTER).unwrap();
            threads
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn disk_that_hangs_keeps_so_many_threads_and_no_more() {
        let (readers, begun) = (Readers::default(), Arc::new(AtomicUsize::new(0)));
        let (hanging, answer) = mpsc::sync_channel::<()>(1);
        let answer = Arc::new(Mutex::new(answer));
        let mut reads = JoinSet::new();
        for _ in 0..2 * THREADS {
            let (readers, begun, answer) = (readers.clone(), Arc::clone(&begun), Arc::clone(&answer));
            reads.spawn(async move {
                let read = move || {
                    begun.fetch_add(1, Ordering::Relaxed);
                    answer.lock().unwrap().recv().unwrap_err();
                };
                readers.read(read).await.unwrap();
            });
        }
        wait_for("the disk to hang", || readers.are_stuck() && begun.load(Ordering::Relaxed) >= THREADS)
            .await;
        assert_eq!(begun.load(Ordering::Relaxed), THREADS);
        assert_eq!(Readers::default().read(|| 7).await, Ok(7), "another disk is read");
        drop(hanging);
        while let Some(read) = reads.join_next().await {
            read.unwrap();
        }
        assert_eq!((begun.load(Ordering::Relaxed), readers.are_stuck()), (2 * THREADS, false));
    }
}
