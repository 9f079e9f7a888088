//! Waits for processes to become ready and shows the progress.

use std::{
    io::{IsTerminal as _, stderr},
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use nix::sys::signal::Signal;
use photon_runtime::output::remark;

use crate::{layout::Process, readiness};

/// Total time for all processes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REFUSAL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a ChainFire that no service needs may take after all other processes are ready.
const CHAINFIRE_GRACE: Duration = Duration::from_secs(10);

/// Options for waiting on process readiness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadinessWait<'a> {
    /// Added to error messages to point at the process's log.
    pub(crate) log_hint: &'a str,
    /// The processes depend on other nodes, which may start at any time. On timeout, warn and keep waiting.
    pub(crate) waits_for_peers: bool,
    /// Set if the cloud has run before. On timeout, warn and continue without the unready process.
    pub(crate) tolerates_failures: bool,
    /// Set if a service has its records in ChainFire.
    pub(crate) needs_chainfire: bool,
}

impl ReadinessWait<'_> {
    /// Waits until all processes are ready, skipping those that `check_crashes` returns. Returns false if
    /// interrupted by a signal.
    pub(crate) fn until_ready(
        self,
        processes: &[Process],
        signals: &Receiver<Signal>,
        mut check_crashes: impl FnMut() -> Result<Vec<String>>,
    ) -> Result<bool> {
        let bar = progress_bar(processes.len());
        let mut started = Instant::now();
        let mut pending: Vec<&Process> = processes.iter().collect();
        let mut refusals_checked = Instant::now();
        let mut required_pending_at = Instant::now();
        loop {
            let crashed = check_crashes()?;
            pending.retain(|process| {
                !crashed.contains(&process.name) && !readiness::is_ready(process.admin_port)
            });
            if refusals_checked.elapsed() >= REFUSAL_POLL_INTERVAL {
                pending = self.without_refusals(pending)?;
                refusals_checked = Instant::now();
            }
            bar.set_position(u64::try_from(processes.len() - pending.len())?);
            let Some(slowest) = pending.first() else { break };
            if pending.iter().any(|process| self.is_required(process)) {
                required_pending_at = Instant::now();
            } else if required_pending_at.elapsed() > CHAINFIRE_GRACE {
                let reason = readiness::reason(slowest.admin_port);
                remark(&format!("{} is not ready: {reason}. The services run without it", slowest.name));
                break;
            }
            if started.elapsed() > READY_TIMEOUT {
                let name = &slowest.name;
                let reason = readiness::reason(slowest.admin_port);
                let message =
                    format!("{name} is not ready after {READY_TIMEOUT:?}: {reason}; {}", self.log_hint);
                if self.tolerates_failures {
                    remark(&format!("{message}. The other services keep running"));
                    break;
                }
                ensure!(self.waits_for_peers, message);
                remark(&format!("{message}. Waiting for the other nodes"));
                started = Instant::now();
            }
            if signals.recv_timeout(POLL_INTERVAL).is_ok() {
                return Ok(false);
            }
        }
        bar.finish_and_clear();
        // Check again: another cloud's process on the same port could have passed the probe for one that
        // crashed.
        check_crashes()?;
        Ok(true)
    }

    fn is_required(self, process: &Process) -> bool {
        process.binary != "chainfire" || self.needs_chainfire || !self.tolerates_failures
    }

    /// Reports and drops the processes that refuse their database. If that is the cloud's own database and no
    /// other voter can bring it back, the start fails.
    fn without_refusals(self, pending: Vec<&Process>) -> Result<Vec<&Process>> {
        let mut remaining = Vec::new();
        for process in pending {
            let Some(refusal) = readiness::database_refusal(process.admin_port) else {
                remaining.push(process);
                continue;
            };
            ensure!(process.binary != "photon-join" || self.waits_for_peers, refusal);
            remark(&format!("{} refuses its database: {refusal}", process.name));
        }
        Ok(remaining)
    }
}

/// Returns a progress bar on a terminal. Otherwise prints one line and returns a hidden bar.
fn progress_bar(processes: usize) -> ProgressBar {
    if !stderr().is_terminal() {
        let noun = if processes == 1 { "process" } else { "processes" };
        remark(&format!("starting {processes} {noun}"));
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(u64::try_from(processes).unwrap_or(u64::MAX));
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} {wide_bar} {pos}/{len} {elapsed}") {
        bar.set_style(style);
    }
    bar.set_message("starting");
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}
