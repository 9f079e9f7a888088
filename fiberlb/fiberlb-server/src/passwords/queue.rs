//! Runs password verifications off the workers, and shares the CPU time for them fairly.
//!
//! A verification waits in three FIFO queues: for its client, its project and a thread. Clients of a project
//! therefore take turns, and so do projects. Each place stays taken for a pause after the verification, which
//! limits a project to a quarter of a core and the process to an eighth of the cores, or half of a single one.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, LazyLock, Weak},
    thread::available_parallelism,
    time::{Duration, Instant},
};

use tokio::{
    sync::{Mutex, OwnedMutexGuard, Semaphore, oneshot},
    task::{spawn_blocking, spawn_local},
    time::sleep,
};
use zeroize::Zeroizing;

/// The shortest pause for a client after a wrong password.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);
const CORES_PER_THREAD: usize = 4;

static THREADS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = available_parallelism().map_or(1, usize::from);
    Semaphore::new((cores / CORES_PER_THREAD).max(1))
});
static QUEUES: LazyLock<parking_lot::Mutex<Queues>> = LazyLock::new(Default::default);

/// A project, or one of its clients.
type Key = (String, Option<IpAddr>);

#[derive(Debug, Default)]
struct Queues {
    by_key: HashMap<Key, Weak<Mutex<()>>>,
    /// The size at which unused queues are removed.
    sweep_at: usize,
}

/// A client's turn to have one password verified.
#[derive(Debug)]
pub(crate) struct ClientTurn {
    project: String,
    guard: OwnedMutexGuard<()>,
}

impl Queues {
    fn get(&mut self, key: Key) -> Arc<Mutex<()>> {
        if self.by_key.len() > self.sweep_at {
            self.by_key.retain(|_, queue| queue.strong_count() > 0);
            self.sweep_at = self.by_key.len() * 2;
        }
        let entry = self.by_key.entry(key).or_default();
        let queue = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&queue);
        queue
    }
}

async fn wait_in_queue(key: Key) -> OwnedMutexGuard<()> {
    let queue = QUEUES.lock().get(key);
    queue.lock_owned().await
}

impl ClientTurn {
    pub(crate) async fn wait(project: &str, client: IpAddr) -> Self {
        let guard = wait_in_queue((project.to_owned(), Some(client))).await;
        Self { project: project.to_owned(), guard }
    }

    /// Whether `password` has this hash. `on_match` runs before the client's next turn, even if the request
    /// is cancelled meanwhile.
    pub(crate) async fn verify(
        self,
        password: Zeroizing<Vec<u8>>,
        hash: String,
        on_match: impl FnOnce() + 'static,
    ) -> bool {
        let project_guard = wait_in_queue((self.project, None)).await;
        let Ok(thread) = THREADS.acquire().await else { return false };
        let client_guard = self.guard;
        let (sender, receiver) = oneshot::channel();
        // A separate task, so that a client cannot skip the pauses by disconnecting.
        drop(spawn_local(async move {
            let started_at = Instant::now();
            let is_match = spawn_blocking(move || super::verify(&password, &hash)).await.unwrap_or(false);
            let cost = started_at.elapsed();
            if is_match {
                on_match();
            }
            let client_guard = (!is_match).then_some(client_guard);
            _ = sender.send(is_match);
            sleep(cost).await;
            drop(thread);
            sleep(cost * 2).await;
            drop(project_guard);
            sleep(FAILURE_PAUSE.max(cost * 4)).await;
            drop(client_guard);
        }));
        receiver.await.unwrap_or(false)
    }
}
