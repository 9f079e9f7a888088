//! The phases of shutdown, which only advance in this order:
//!
//! - Requested: nothing has changed yet.
//! - Draining: no new calls are accepted. In-flight calls and the tasks that serve them continue.
//! - Stopping: no calls are in flight, and tasks exit.

use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

use crate::errors::BoxError;

/// A handle to observe or request the process's shutdown. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    requested: CancellationToken,
    draining: CancellationToken,
    stopping: CancellationToken,
    failure: Arc<OnceLock<TaskFailure>>,
}

/// The unexpected exit of a critical task.
#[derive(Debug, thiserror::Error)]
#[error("critical task {task} ended")]
pub(crate) struct TaskFailure {
    pub(crate) task: &'static str,
    #[source]
    pub(crate) source: BoxError,
}

impl Shutdown {
    /// Requests that the process drain and exit.
    pub fn request(&self) {
        self.requested.cancel();
    }

    /// Whether shutdown has been requested.
    pub fn is_requested(&self) -> bool {
        self.requested.is_cancelled()
    }

    /// Waits until shutdown is requested.
    pub async fn requested(&self) {
        self.requested.cancelled().await;
    }

    /// Cancelled when the process stops accepting calls. Only loops that accept new work should exit on it.
    pub fn draining(&self) -> CancellationToken {
        self.draining.clone()
    }

    /// Cancelled when no calls remain in flight. Background tasks should exit on it.
    pub fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    pub(crate) fn drain(&self) {
        self.requested.cancel();
        self.draining.cancel();
    }

    pub(crate) fn stop(&self) {
        self.drain();
        self.stopping.cancel();
    }

    /// Requests shutdown because a critical task failed. Only the first failure is reported.
    pub(crate) fn fail(&self, task: &'static str, source: BoxError) {
        // A second failure is a consequence of the first; it was logged where it happened.
        drop(self.failure.set(TaskFailure { task, source }));
        self.request();
    }

    #[cfg(test)]
    pub(crate) fn failure(&self) -> Option<&TaskFailure> {
        self.failure.get()
    }

    pub(crate) fn into_failure(self) -> Option<TaskFailure> {
        let Self { failure, .. } = self;
        match Arc::try_unwrap(failure) {
            Ok(failure) => failure.into_inner(),
            Err(shared) => shared.get().map(|failure| TaskFailure {
                task: failure.task,
                source: crate::errors::chain(failure.source.as_ref()).to_string().into(),
            }),
        }
    }
}
