//! Tracks the process's tasks by name, so that shutdown can join them and report those that did not stop.
//!
//! A panic in a task is logged with the task's name. The process cannot work without a *critical* task: if
//! one returns, fails or panics before shutdown, the process drains and exits with 1.

use std::{
    any::Any,
    collections::BTreeMap,
    convert::Infallible,
    fmt,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::task::AbortHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    errors::{BoxError, chain},
    shutdown::Shutdown,
};

/// Spawns and joins tasks. Clones share the same set.
#[derive(Clone)]
pub struct Tasks {
    shutdown: Shutdown,
    tracker: TaskTracker,
    running: Arc<Mutex<Running>>,
}

#[derive(Default)]
struct Running {
    next_id: u64,
    tasks: BTreeMap<u64, (&'static str, AbortHandle)>,
}

/// A task that resolves to its error, if any. Boxed, so that tokio's task code is compiled once for all of
/// them.
type BoxedTask = BoxFuture<'static, Option<BoxError>>;

/// The output of a task: `()`, or a `Result` whose error is logged.
pub trait TaskOutcome {
    /// Returns the task's error, if it failed.
    fn failure(self) -> Option<BoxError>;
}

impl TaskOutcome for () {
    fn failure(self) -> Option<BoxError> {
        None
    }
}

impl TaskOutcome for Infallible {
    fn failure(self) -> Option<BoxError> {
        match self {}
    }
}

impl<E: Into<BoxError>> TaskOutcome for Result<(), E> {
    fn failure(self) -> Option<BoxError> {
        self.err().map(Into::into)
    }
}

impl Tasks {
    /// Creates an empty set whose tasks stop with `shutdown`.
    pub fn new(shutdown: Shutdown) -> Self {
        Self { shutdown, tracker: TaskTracker::new(), running: Arc::default() }
    }

    /// Starts a task. It must end soon after [`Tasks::shutdown`] is cancelled.
    pub fn spawn<F>(&self, name: &'static str, task: F)
    where
        F: Future<Output: TaskOutcome> + Send + 'static,
    {
        self.spawn_boxed(name, boxed(task));
    }

    fn spawn_boxed(&self, name: &'static str, task: BoxedTask) {
        self.track(name, async move {
            if let Err(error) = run_catching_panic(task).await {
                tracing::error!(task = name, error = %chain(error.as_ref()), "task failed");
            }
        });
    }

    /// Starts a critical task. If it exits before shutdown, the process drains and exits with 1.
    pub fn spawn_critical<F>(&self, name: &'static str, task: F)
    where
        F: Future<Output: TaskOutcome> + Send + 'static,
    {
        self.spawn_critical_boxed(name, boxed(task));
    }

    fn spawn_critical_boxed(&self, name: &'static str, task: BoxedTask) {
        let shutdown = self.shutdown.clone();
        self.track(name, async move {
            let result = run_catching_panic(task).await;
            if result.is_ok() && shutdown.is_requested() {
                return;
            }
            let error = result.err().unwrap_or_else(|| "it returned unexpectedly".into());
            tracing::error!(task = name, error = %chain(error.as_ref()), "critical task ended");
            shutdown.fail(name, error);
        });
    }

    /// Returns the token that is cancelled when tasks must stop.
    pub fn shutdown(&self) -> CancellationToken {
        self.shutdown.stopping()
    }

    /// Joins all tasks. Aborts those still running after `timeout`, and returns their names.
    pub(crate) async fn join(&self, timeout: Duration) -> Vec<&'static str> {
        self.tracker.close();
        if tokio::time::timeout(timeout, self.tracker.wait()).await.is_ok() {
            return Vec::new();
        }
        let unfinished = std::mem::take(&mut self.running().tasks);
        unfinished.values().for_each(|(_, handle)| handle.abort());
        unfinished.into_values().map(|(name, _)| name).collect()
    }

    fn track(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // Hold the lock across the spawn, so that a task that finishes immediately finds its entry to remove.
        let mut running = self.running();
        let id = running.next_id;
        running.next_id += 1;
        let entries = Arc::clone(&self.running);
        let handle = self.tracker.spawn(async move {
            task.await;
            lock(&entries).tasks.remove(&id);
        });
        running.tasks.insert(id, (name, handle.abort_handle()));
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        lock(&self.running)
    }
}

/// Locks the map and ignores poisoning: it has no invariant that a panic could break.
fn lock(running: &Mutex<Running>) -> MutexGuard<'_, Running> {
    running.lock().unwrap_or_else(PoisonError::into_inner)
}

fn boxed(task: impl Future<Output: TaskOutcome> + Send + 'static) -> BoxedTask {
    Box::pin(async move { task.await.failure() })
}

async fn run_catching_panic(task: BoxedTask) -> Result<(), BoxError> {
    match AssertUnwindSafe(task).catch_unwind().await {
        Ok(failure) => failure.map_or(Ok(()), Err),
        Err(panic) => Err(format!("it panicked: {}", panic_message(panic.as_ref())).into()),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.running().tasks.values().map(|(name, _)| *name).collect::<Vec<_>>();
        f.debug_tuple("Tasks").field(&names).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks() -> (Tasks, Shutdown) {
        let shutdown = Shutdown::default();
        (Tasks::new(shutdown.clone()), shutdown)
    }

    async fn panicking() {
        panic!("on purpose");
    }

    #[tokio::test]
    async fn join_waits_for_tasks_that_end() {
        let (tasks, shutdown) = tasks();
        let stopping = tasks.shutdown();
        tasks.spawn("polite", async move { stopping.cancelled().await });
        shutdown.stop();
        assert_eq!(tasks.join(Duration::from_secs(60)).await, [""; 0]);
    }

    #[tokio::test]
    async fn join_aborts_and_reports_unfinished_tasks() {
        let (tasks, shutdown) = tasks();
        tasks.spawn("deaf", std::future::pending::<()>());
        shutdown.stop();
        assert_eq!(tasks.join(Duration::from_millis(1)).await, ["deaf"]);
        tasks.tracker.wait().await;
    }

    #[tokio::test]
    async fn ordinary_task_panic_does_not_request_shutdown() {
        let (tasks, shutdown) = tasks();
        tasks.spawn("faulty", panicking());
        assert_eq!(tasks.join(Duration::from_secs(60)).await, [""; 0]);
        assert!(!shutdown.is_requested());
    }

    #[tokio::test]
    async fn critical_task_exit_requests_shutdown_with_reason() {
        let spawn_failing =
            |tasks: &Tasks| tasks.spawn_critical("disk", async { Err::<(), BoxError>("gone".into()) });
        let spawn_panicking = |tasks: &Tasks| tasks.spawn_critical("disk", panicking());
        let spawn_returning = |tasks: &Tasks| tasks.spawn_critical("disk", async {});
        for (start, reason) in [
            (&spawn_failing as &dyn Fn(&Tasks), "critical task disk ended: gone"),
            (&spawn_panicking, "critical task disk ended: it panicked: on purpose"),
            (&spawn_returning, "critical task disk ended: it returned unexpectedly"),
        ] {
            let (tasks, shutdown) = tasks();
            start(&tasks);
            shutdown.requested().await;
            assert_eq!(chain(shutdown.failure().unwrap()).to_string(), reason);
        }
    }

    #[tokio::test]
    async fn critical_task_may_exit_during_shutdown() {
        let (tasks, shutdown) = tasks();
        shutdown.request();
        tasks.spawn_critical("server", async {});
        assert_eq!(tasks.join(Duration::from_secs(60)).await, [""; 0]);
        assert!(shutdown.failure().is_none());
    }
}
