//! A thread that expires the flows and refusal counters for which the kernel had no timer (`bpf/expiry.h`).

use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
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
pub(crate) struct Expiry(Option<(SyncSender<()>, JoinHandle<()>)>);

impl Expiry {
    pub(crate) fn start(program: &mut Ebpf) -> Result<Self, Error> {
        let entry_point = load_entry_point(program, ENTRY_POINT)?
            .info()
            .and_then(|info| SchedClassifier::from_program_info(info, ENTRY_POINT.into()))
            .map_err(|error| Error::Program(Box::new(error)))?;
        let (stop, stop_signal) = mpsc::sync_channel(0);
        let thread = thread::Builder::new().name("flow-expiry".to_owned());
        Ok(Self(Some((stop, thread.spawn(move || run(&entry_point, &stop_signal))?))))
    }
}

impl Drop for Expiry {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn run(entry_point: &SchedClassifier, stop_signal: &Receiver<()>) {
    let mut pause = PAUSE_MIN;
    let mut is_failing = false;
    while stop_signal.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let started = Instant::now();
        let result = entry_point.test_run(TestRunOptions { data_in: Some(&FRAME), ..TestRunOptions::new() });
        pause = PAUSE_MIN.max(started.elapsed() * PAUSE_FACTOR);
        if let Err(error) = &result
            && !is_failing
        {
            tracing::warn!(%error, "could not expire the flows that have no kernel timer");
        }
        is_failing = result.is_err();
    }
}
