//! Repairs external modifications of the eBPF tables.
//!
//! An inspection takes time proportional to the number of rows, so it runs on a separate thread and does not
//! delay port changes. The reconciler blocks only to repair a difference that was found.

use std::{
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use photon_runtime::errors::chain;
use prismnet_ebpf::{Error, Inspector, Kernel};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while no guest depends on the tables. Reading even an empty hash table visits all its buckets.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Whether the tables matched the desired rows, or why the inspection failed.
type InspectionResult = Result<bool, String>;

#[derive(Debug)]
pub(super) struct TableGuard {
    /// When the last inspection started.
    started_at: Instant,
    inspection: Option<JoinHandle<(Inspector, InspectionResult)>>,
}

impl TableGuard {
    pub(super) fn new() -> Self {
        Self { started_at: Instant::now(), inspection: None }
    }

    /// Handles the result of a finished inspection, or starts a new one if it is due.
    pub(super) fn poll(&mut self, kernel: &mut Kernel, is_idle: bool) {
        let interval = if is_idle { IDLE_INTERVAL } else { INSPECTION_INTERVAL };
        let finished = self.inspection.take_if(|thread| thread.is_finished());
        let result = match finished.map(JoinHandle::join) {
            // Changes applied during the inspection can look like damage. In that case, wait for the next
            // inspection.
            Some(Ok((inspector, Ok(false)))) if kernel.is_unchanged_since(&inspector) => repair(kernel),
            Some(Ok((_, Err(message)))) => return log_inspection_error(&message),
            _ => self.start_inspection_if_due(kernel, interval),
        };
        if let Err(error) = result {
            log_inspection_error(&chain(&error).to_string());
        }
    }

    fn start_inspection_if_due(&mut self, kernel: &mut Kernel, interval: Duration) -> Result<(), Error> {
        if self.inspection.is_some() || self.started_at.elapsed() < interval {
            return Ok(());
        }
        self.started_at = Instant::now();
        if let Some(inspector) = kernel.begin_inspection()? {
            let inspect = move || {
                let result = inspector.is_right().map_err(|error| chain(&error).to_string());
                (inspector, result)
            };
            self.inspection = Some(thread::Builder::new().name("look".to_owned()).spawn(inspect)?);
        }
        Ok(())
    }
}

fn repair(kernel: &mut Kernel) -> Result<(), Error> {
    let rows = kernel.repair()?;
    if rows > 0 {
        tracing::warn!(rows, "the eBPF maps were modified externally, and have been repaired");
    }
    Ok(())
}

fn log_inspection_error(message: &str) {
    tracing::warn!(error = message, "cannot inspect the eBPF maps");
}
