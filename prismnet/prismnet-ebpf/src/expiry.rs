//! A thread that expires the flows and refusal counters for which the kernel had no timer (`bpf/expiry.h`).

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use aya::{Ebpf, TestRun as _, TestRunOptions, programs::SchedClassifier};

use crate::{Error, hooks::load_entry_point};

const ENTRY_POINT: &str = "expire";
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A run blocks the packets of one CPU, so the pause after it is at least this many times as long.
const PAUSE_FACTOR: u32 = 20;
/// The kernel runs a classifier only on a frame. The entry point ignores it.
const FRAME: [u8; 64] = [0; 64];

/// Owns the thread, and stops it on drop.
#[derive(Debug)]
pub(crate) struct Expiry {
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
    is_failing: Arc<AtomicBool>,
}

impl Expiry {
    pub(crate) fn start(program: &mut Ebpf) -> Result<Self, Error> {
        let entry_point = load_entry_point(program, ENTRY_POINT)?
            .info()
            .and_then(|info| SchedClassifier::from_program_info(info, ENTRY_POINT.into()))
            .map_err(|error| Error::Program(Box::new(error)))?;
        Self::spawn(move || {
            entry_point.test_run(TestRunOptions { data_in: Some(&FRAME), ..TestRunOptions::new() }).map(drop)
        })
    }

    fn spawn<E: Display>(scan: impl Fn() -> Result<(), E> + Send + 'static) -> Result<Self, Error> {
        let (stop, stop_signal) = mpsc::sync_channel(0);
        let is_failing = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_failing);
        let builder = thread::Builder::new().name("flow-expiry".to_owned());
        let thread = builder.spawn(move || run(scan, &stop_signal, &shared))?;
        Ok(Self { thread: Some((stop, thread)), is_failing })
    }

    /// Whether the latest scan failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }
}

impl Drop for Expiry {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn run<E: Display>(scan: impl Fn() -> Result<(), E>, stop_signal: &Receiver<()>, is_failing: &AtomicBool) {
    let mut pause = PAUSE_MIN;
    while stop_signal.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let started = Instant::now();
        let result = scan();
        pause = PAUSE_MIN.max(started.elapsed() * PAUSE_FACTOR);
        let was_failing = is_failing.swap(result.is_err(), Ordering::Relaxed);
        if let Err(error) = result
            && !was_failing
        {
            tracing::warn!(%error, "could not expire the flows that have no kernel timer");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_scan_is_reported_until_one_succeeds() {
        let (results, next_result) = mpsc::sync_channel(0);
        let expiry = Expiry::spawn(move || next_result.recv().unwrap_or(Ok(()))).unwrap();
        let reports = [Err("out of memory"), Ok(())].map(|result| {
            // The thread receives the second result only after it has recorded the first.
            results.send(result).unwrap();
            results.send(result).unwrap();
            expiry.is_failing()
        });
        drop(results);

        assert_eq!(reports, [true, false]);
    }
}
