//! Hooks by which a simulation replaces a node's log files, threads and peers.
//!
//! A simulation runs all nodes of a cluster on one thread with a virtual clock, so that a seed determines the
//! whole run. Nothing may depend on thread scheduling: blocking calls run inline, and a task writes the log
//! to simulated files, for which the simulation decides which data survives a crash. Peers are reached
//! through [`Connector::links`].
//!
//! By default, a node uses real files, threads and connections.
//!
//! [`Connector::links`]: crate::Connector::links

use std::{
    any::Any,
    cell::Cell,
    convert::Infallible,
    fmt, io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;

pub use tonic::{body::Body, codegen::http};

/// The disk of a simulated node.
pub trait SimulatedDisk: fmt::Debug + Send + Sync {
    /// Creates an empty file, replacing any existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>>;

    /// Opens an existing file.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>>;

    /// Removes a file.
    fn delete(&self, path: &Path) -> io::Result<()>;

    /// Renames a file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// How long the log's next write takes.
    fn write_delay(&self) -> Duration;
}

/// A simulated log file. Unsynced writes may be lost.
pub trait SimulatedFile: Send + Sync {
    /// Reads up to `bytes.len()` bytes at `offset` and returns the number read.
    fn read_at(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize>;

    /// Writes at `offset`, growing the file.
    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file to `length` bytes.
    fn truncate(&self, length: usize) -> io::Result<()>;

    /// The file's length.
    fn size(&self) -> io::Result<usize>;

    /// Makes all previous writes durable.
    fn sync(&self) -> io::Result<()>;
}

/// A simulated connection to one peer.
pub trait Link: Send + Sync {
    /// Sends one gRPC request. The future resolves when the response headers arrive.
    fn call(
        &self,
        request: http::Request<Body>,
    ) -> BoxFuture<'static, Result<http::Response<Body>, LinkError>>;
}

/// A transport error from a [`Link`].
pub type LinkError = Box<dyn std::error::Error + Send + Sync>;

thread_local! {
    static INLINE: Cell<bool> = const { Cell::new(false) };
}

/// Configures nodes on this thread to run blocking calls inline instead of on other threads.
pub fn block_inline() {
    INLINE.set(true);
}

/// Whether this thread runs blocking calls inline.
pub(crate) fn is_inline() -> bool {
    INLINE.get()
}

/// Runs a call that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if !is_inline() {
        return tokio::task::spawn_blocking(call).await;
    }
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(value) => Ok(value),
        Err(panic) => Err(join_error(panic).await),
    }
}

/// Converts a panic to the error that it would have caused on a blocking thread.
async fn join_error(panic: Box<dyn Any + Send>) -> JoinError {
    let task = TaskTracker::new().spawn(async move { resume_unwind(panic) });
    let Err(error): Result<Infallible, _> = task.await;
    error
}
