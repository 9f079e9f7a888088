//! The one place that refuses the outgoing calls of a dry run, except those that are listed as reads.
//!
//! Dry runs have a runtime of their own, whose threads carry a mark. A task-local would not reach the tasks that
//! a handler spawns, but those start on the same runtime, including blocking ones. Generated clients, HTTP
//! clients and metadata stores ask this module before they send anything. On other threads it refuses nothing.
//!
//! The check is made in the calling task, so a connection that a dry run opens also serves real calls.

use std::{cell::OnceCell, fmt::Display, future::pending, io};

use http::Method;
use tokio::runtime::{Builder, Handle, Runtime};
use tonic::Status;

const WORKER_THREADS: usize = 2;

thread_local! {
    static MARK: OnceCell<Mark> = const { OnceCell::new() };
}

struct Mark {
    reads: &'static [&'static str],
    service_runtime: Handle,
}

/// A dry run tried to make a call that may change something. Nothing was sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("a dry run cannot send {call}, which is not listed as a read")]
#[non_exhaustive]
pub struct RefusedCall {
    call: String,
}

/// `INTERNAL`, because the handler is at fault. Handlers excuse some of the other codes, or retry.
impl From<RefusedCall> for Status {
    fn from(error: RefusedCall) -> Self {
        Self::internal(error.to_string())
    }
}

/// Shuts a runtime down without blocking, which an asynchronous task must not do.
struct RuntimeOwner(Option<Runtime>);

impl Drop for RuntimeOwner {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts a runtime whose tasks can call only the RPCs in `reads`, given as `/package.Service/Method`.
///
/// It lasts as long as the current runtime, because it drives the shared connections that its tasks have opened.
///
/// # Errors
/// If the process has no file descriptors left.
///
/// # Panics
/// Outside a Tokio runtime.
pub fn start_runtime(reads: &'static [&'static str]) -> io::Result<Handle> {
    let service_runtime = Handle::current();
    let mark_thread = move || {
        let mark = Mark { reads, service_runtime: service_runtime.clone() };
        MARK.with(|cell| drop(cell.set(mark)));
    };
    let runtime = Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .thread_name("dry-run")
        .on_thread_start(mark_thread)
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    let owner = RuntimeOwner(Some(runtime));
    Handle::current().spawn(async move {
        let _owner = owner;
        pending::<()>().await;
    });
    Ok(handle)
}

/// Whether the current task runs on a runtime from [`start_runtime`].
pub fn is_active() -> bool {
    MARK.with(|mark| mark.get().is_some())
}

/// In a dry run, returns the runtime of the real calls. Nothing is refused there, so it is only for reads.
pub fn service_runtime() -> Option<Handle> {
    MARK.with(|mark| Some(mark.get()?.service_runtime.clone()))
}

/// Refuses an RPC in a dry run, unless `path` is listed as a read.
pub fn check_rpc(path: &str) -> Result<(), RefusedCall> {
    let is_allowed = MARK.with(|mark| mark.get().is_none_or(|mark| mark.reads.contains(&path)));
    if is_allowed { Ok(()) } else { check_change(&path) }
}

/// Refuses an HTTP request in a dry run, unless it is a `GET` or `HEAD`.
pub fn check_http<B>(request: &http::Request<B>) -> Result<(), RefusedCall> {
    let method = request.method();
    if matches!(*method, Method::GET | Method::HEAD) {
        return Ok(());
    }
    // The rest of the URL may be a secret.
    let host = request.uri().host().unwrap_or_default();
    check_change(&format_args!("a {method} request to {host}"))
}

/// Refuses `call` in a dry run.
pub fn check_change(call: &dyn Display) -> Result<(), RefusedCall> {
    if !is_active() {
        return Ok(());
    }
    let error = RefusedCall { call: call.to_string() };
    // Also logged, because a spawned task may have no caller to report to.
    tracing::error!("{error}");
    Err(error)
}
