//! The thread on which one region's entries are applied.
//!
//! A dedicated thread reuses one batch's memory for the next, whereas a pool would touch fresh pages on each
//! of its threads.

use std::{io, thread};

use tokio::sync::{mpsc, oneshot};

use crate::simulation;

type Call = Box<dyn FnOnce() + Send>;

/// Runs calls sequentially on a thread that exits when this value is dropped.
#[derive(Debug)]
pub(crate) struct Applier {
    /// `None` in a simulation, which runs calls inline.
    calls: Option<mpsc::Sender<Call>>,
}

/// The thread exited before the call returned.
#[derive(Debug, thiserror::Error)]
#[error("the state machine panicked")]
pub(crate) struct Panicked;

impl Applier {
    pub(crate) fn start(region_id: u64) -> io::Result<Self> {
        if simulation::is_inline() {
            return Ok(Self { calls: None });
        }
        let (calls, mut receiver) = mpsc::channel::<Call>(1);
        let run = move || {
            while let Some(call) = receiver.blocking_recv() {
                call();
            }
        };
        thread::Builder::new().name(format!("apply-{region_id}")).spawn(run)?;
        Ok(Self { calls: Some(calls) })
    }

    /// Runs a call that may block.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let Some(calls) = &self.calls else {
            return simulation::blocking(call).await.map_err(|_panicked| Panicked);
        };
        let (done, outcome) = oneshot::channel();
        let call = move || {
            // The caller stops waiting only during shutdown.
            let _ignored = done.send(call());
        };
        calls.send(Box::new(call)).await.map_err(|_closed| Panicked)?;
        outcome.await.map_err(|_dropped| Panicked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_fails_current_and_later_calls() {
        let applier = Applier::start(1).unwrap();
        assert_eq!(applier.run(|| 7).await.unwrap(), 7);
        assert!(applier.run(|| panic!("broken")).await.is_err());
        assert!(applier.run(|| 8).await.is_err());
    }
}
