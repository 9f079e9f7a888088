//! Threads that each run a single-threaded Tokio runtime, so that their tasks need no locks.

use std::{io, thread};

use tokio::{
    runtime::{Builder, LocalOptions},
    sync::oneshot,
};

/// Completes when a thread exits. A receive error means that the thread panicked.
pub(super) type ThreadExit = oneshot::Receiver<io::Result<()>>;

/// Spawns a thread that creates a future with `make_future` and runs it to completion.
pub(super) fn spawn<F>(
    name: String,
    make_future: impl FnOnce() -> F + Send + 'static,
) -> io::Result<ThreadExit>
where
    F: Future<Output = ()> + 'static,
{
    let (exit_sender, exit) = oneshot::channel();
    let body = move || {
        let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
        let result = runtime.map(|runtime| runtime.block_on(async { make_future().await }));
        // The receiver is gone if the process exits without draining.
        drop(exit_sender.send(result));
    };
    thread::Builder::new().name(name).spawn(body)?;
    Ok(exit)
}
