//! The declared or checked call that the current task is handling.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use metadata_store::{LazyStore, Version};
use parking_lot::Mutex;
use tonic::Status;

use super::{Mark, dry_run::DryRun, store::DeclaringStore};

tokio::task_local! {
    pub(super) static CURRENT: Scope;
}

#[derive(Clone)]
pub(super) struct Scope {
    pub(super) service_store: LazyStore,
    pub(super) store: Arc<DeclaringStore>,
    pub(super) dry_run: Option<Arc<Mutex<DryRun>>>,
}

impl Scope {
    /// Runs a handler. A violated precondition replaces its output.
    pub(super) async fn run<T>(self, handler: BoxFuture<'_, T>) -> Result<T, Status> {
        let store = Arc::clone(&self.store);
        let output = self.enter(handler).await;
        store.precondition_status()?;
        Ok(output)
    }

    fn enter<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        let store = Arc::clone(&self.store);
        let intercepted = self.service_store.intercept(store, future);
        CURRENT.scope(self, intercepted)
    }
}

/// Keeps `future` within the current call's declaration and dry run when another task runs it.
pub fn propagate<T: 'static>(future: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    match CURRENT.try_with(Scope::clone) {
        Ok(scope) => scope.enter(future).boxed(),
        Err(_undeclared) => future,
    }
}

/// Returns the mark that the current call gives to the resource that it creates.
pub fn current_mark() -> Option<Mark> {
    CURRENT.try_with(|scope| scope.store.mark.clone()).ok().flatten()
}

/// Returns the version at which the current declared or checked call last stored a resource of its kind.
pub fn written_version() -> Option<Version> {
    CURRENT.try_with(|scope| scope.store.written_version()).ok().flatten()
}
