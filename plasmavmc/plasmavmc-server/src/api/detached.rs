//! Detached tasks, for work that must finish even if the caller disconnects.

use futures::future::BoxFuture;
use photon_runtime::Tasks;
use tokio::sync::oneshot;
use tonic::Status;

/// Carries out errands.
#[derive(Debug, Clone)]
pub(crate) struct DetachedTasks(Tasks);

impl DetachedTasks {
    pub(crate) fn new(tasks: Tasks) -> Self {
        Self(tasks)
    }

    /// Carries one out, and waits for it. If nobody waits any more, it goes on.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        errand: BoxFuture<'static, Result<T, Status>>,
    ) -> Result<T, Status> {
        let (done, answer) = oneshot::channel();
        self.0.spawn(name, async move {
            // Who has asked may be gone.
            drop(done.send(errand.await));
        });
        let ended = |_gone| Status::unavailable("the server is shutting down; the outcome is unknown");
        answer.await.map_err(ended)?
    }

    /// Begins one that nobody waits for. It ends with the process, done or not.
    pub(super) fn begin(&self, name: &'static str, errand: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.0.shutdown();
        self.0.spawn(name, async move {
            let _stopped = stopping.run_until_cancelled(errand).await;
        });
    }

    /// What a part of an errand comes to; `None`: the process ends before.
    pub(super) async fn unless_stopping<T>(&self, part: impl Future<Output = T>) -> Option<T> {
        self.0.shutdown().run_until_cancelled(part).await
    }
}
