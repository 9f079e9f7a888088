//! Detached tasks, for work that must finish even if the caller disconnects.

use futures::future::BoxFuture;
use photon_records::declarations;
use photon_runtime::Tasks;
use tokio::sync::oneshot;
use tonic::Status;

/// Spawns tasks that outlive the request that started them.
#[derive(Debug, Clone)]
pub(crate) struct DetachedTasks(Tasks);

impl DetachedTasks {
    pub(crate) fn new(tasks: Tasks) -> Self {
        Self(tasks)
    }

    /// Spawns a task and waits for its result. The task continues if this future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        task: BoxFuture<'static, Result<T, Status>>,
    ) -> Result<T, Status> {
        let task = declarations::propagate(task);
        let (sender, receiver) = oneshot::channel();
        self.0.spawn(name, async move {
            // The caller may have disconnected.
            drop(sender.send(task.await));
        });
        let shutting_down =
            |_gone| Status::unavailable("the server is shutting down; the outcome is unknown");
        receiver.await.map_err(shutting_down)?
    }

    /// Spawns a background task, which is cancelled at shutdown.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.0.shutdown();
        self.0.spawn(name, async move {
            let _stopped = shutdown.run_until_cancelled(task).await;
        });
    }

    /// Runs a future to completion, or returns `None` if shutdown begins first.
    pub(super) async fn until_shutdown<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.0.shutdown().run_until_cancelled(future).await
    }
}
