//! Runs the operations that span several services, with the credentials of this voter's operator.

use std::{sync::Arc, thread};

use futures::future::LocalBoxFuture;
use photon_client::{failure::to_status, operations::Access, reporter::Reporter};
use photon_projects::Editor;
use photon_runtime::operator::{Context, Contexts};
use tokio::{runtime, sync::oneshot, task::spawn_blocking};
use tonic::{Code, Status};

use super::Api;
use crate::CONTEXT_FILE;

pub(super) const RUNNING_MAX: usize = 64;
/// The time limit of each call that an operation makes.
const CALL_TIMEOUT_S: u64 = 30;
/// As much as the CLI's main thread has, which runs the same code.
const STACK_BYTES: usize = 8 << 20;

/// An operation that has started. It continues if this is dropped.
pub(super) struct Running<T>(oneshot::Receiver<anyhow::Result<T>>);

impl<T> Running<T> {
    /// Waits for the result. An error of no particular kind gets the code `other`.
    pub(super) async fn finish(self, other: Code) -> Result<T, Status> {
        let result =
            self.0.await.map_err(|_panicked| Status::unknown("the operation ended without a result"))?;
        result.map_err(|error| to_status(&error, other))
    }
}

impl Api {
    /// Starts `work` on its own thread and runtime, because it blocks at times and its futures are not `Send`.
    /// The caller must have authorized the request.
    ///
    /// `work` must not use this voter's own store: a connection that it opened would die with the runtime, and
    /// stay broken for all later requests. [`Self::edit_as_operator`] is for such work.
    pub(super) fn start_operation<T: Send + 'static>(
        &self,
        reporter: Reporter,
        work: impl AsyncFnOnce(Access) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<Running<T>, Status> {
        let permit = Arc::clone(&self.operations).try_acquire_owned();
        let permit = permit
            .map_err(|_full| Status::resource_exhausted(format!("{RUNNING_MAX} such calls are running")))?;
        let context_file = self.pki.with_file_name(CONTEXT_FILE);
        let run = move || {
            let _permit = permit;
            let context = Contexts::read(&context_file)?.select(None)?.1.clone();
            let access = Access { context, timeout_s: CALL_TIMEOUT_S, reporter };
            let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
            let future: LocalBoxFuture<'_, anyhow::Result<T>> = Box::pin(work(access));
            runtime.block_on(future)
        };
        let (sender, receiver) = oneshot::channel();
        let thread = thread::Builder::new().name("operation".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || {
            if let Err(Err(error)) = sender.send(run()) {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "an operation failed after its caller had disconnected"
                );
            }
        })?;
        Ok(Running(receiver))
    }

    /// Runs a short operation on this voter's own store, within the server's runtime.
    pub(super) async fn edit_as_operator<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Editor, Context) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let editor = self.editor()?.clone();
        let context_file = self.pki.with_file_name(CONTEXT_FILE);
        let run = move || {
            let context = Contexts::read(&context_file)?.select(None)?.1.clone();
            runtime::Handle::current().block_on(work(editor, context))
        };
        let result = spawn_blocking(run).await.map_err(|error| Status::internal(error.to_string()))?;
        result.map_err(|error| to_status(&error, Code::Unknown))
    }

    /// Runs an operation that reports no steps.
    pub(super) async fn run_operation<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Access) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let (reporter, _updates) = Reporter::stream();
        self.start_operation(reporter, work)?.finish(Code::Unknown).await
    }
}
