//! Runs work on a thread with its own namespaces and runtime.

use anyhow::{Context as _, Result, bail};
use tokio::sync::oneshot;

use crate::faults::enter;

/// A handle to work running in isolation. Dropping it cancels the work.
#[derive(Debug)]
pub(crate) struct Isolated<T> {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<Result<T>>>,
    done: oneshot::Receiver<()>,
}

impl<T: Send + 'static> Isolated<T> {
    /// Spawns the thread and starts `work`.
    pub(crate) fn start<W: Future<Output = Result<T>>>(work: impl FnOnce() -> W + Send + 'static) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (finished, done) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let outcome = run_in_namespaces(work, stopped);
            let _ignored = finished.send(());
            outcome
        });
        Self { stop: Some(stop), thread: Some(thread), done }
    }

    /// Waits for the work's result.
    pub(crate) async fn outcome(mut self) -> Result<T> {
        (&mut self.done).await.context("the run ended without a result")?;
        let thread = self.thread.take().context("the run has no thread")?;
        let Ok(outcome) = thread.join() else { bail!("the run panicked") };
        outcome
    }
}

/// Cancels and joins the thread, so that its processes and namespaces are gone when the drop returns.
impl<T> Drop for Isolated<T> {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::warn!("the run panicked");
        }
    }
}

fn run_in_namespaces<T, W: Future<Output = Result<T>>>(
    work: impl FnOnce() -> W,
    stopped: oneshot::Receiver<()>,
) -> Result<T> {
    enter()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            outcome = work() => outcome,
            _ = stopped => bail!("interrupted"),
        }
    })
}
