//! Waits until processes are ready, and shows how far they are.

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

/// How long all processes together may take to be ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Between two questions.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How processes are waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait<'a> {
    /// Where to look when one is not ready.
    pub(crate) log: &'a str,
    /// They need other machines, which may start at any time: it is only told that they are not ready.
    pub(crate) is_for_others: bool,
    /// The cloud has run before: a process that is not ready is reported, and the others go on without it.
    pub(crate) is_tolerant: bool,
}

impl Wait<'_> {
    /// Whether all are ready; false when the person stopped it before. `crashed` names those that it is no use to wait for.
    ///
    /// # Errors
    /// When one is not ready in time, or `crashed` fails.
    pub(crate) fn until_ready(
        self,
        processes: &[Process],
        signals: &Receiver<Signal>,
        mut crashed: impl FnMut() -> Result<Vec<String>>,
    ) -> Result<bool> {
        let (bar, mut since) = (bar(processes.len()), Instant::now());
        let mut waiting: Vec<&Process> = processes.iter().collect();
        loop {
            let crashed = crashed()?;
            waiting.retain(|process| {
                !crashed.contains(&process.name) && !readiness::is_ready(process.admin_port)
            });
            bar.set_position(u64::try_from(processes.len() - waiting.len())?);
            let Some(slowest) = waiting.first() else { break };
            if since.elapsed() > READY_WITHIN {
                let (name, reason) = (&slowest.name, readiness::reason(slowest.admin_port));
                let words = format!("{name} is not ready after {READY_WITHIN:?}: {reason}; {}", self.log);
                if self.is_tolerant {
                    remark(&format!("{words}. The other services keep running"));
                    break;
                }
                ensure!(self.is_for_others, words);
                remark(&format!("{words}. Waiting for the other nodes"));
                since = Instant::now();
            }
            if signals.recv_timeout(LOOK_EVERY).is_ok() {
                return Ok(false);
            }
        }
        bar.finish_and_clear();
        // A process of another cloud on the same port would have answered in its place.
        crashed()?;
        Ok(true)
    }
}

/// A bar on a terminal; elsewhere, one line that says what begins.
fn bar(processes: usize) -> ProgressBar {
    if !stderr().is_terminal() {
        remark(&format!("starting {processes} processes"));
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
