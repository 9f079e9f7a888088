//! Injects errors and delays into a node's system calls with `strace`, and records those calls.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::{process::Process, wait::wait_for};

const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);

/// The system calls that flush data to disk.
pub(crate) const SYNCS: &str = "fdatasync,fsync";
/// The marker that strace appends to a delayed call.
pub(crate) const DELAYED: &str = "(DELAYED)";

/// Returns the injection that delays each sync by `duration`.
pub(crate) fn delay(duration: Duration) -> String {
    format!("delay_enter={}", duration.as_micros())
}

/// An attached `strace`. The node continues normally once this is dropped.
#[derive(Debug)]
pub(crate) struct Tracer {
    strace: Process,
    trace_file: PathBuf,
}

impl Tracer {
    /// Attaches to all threads of a process and applies `inject` (see strace(1)) to its syncs. `extra_calls`
    /// lists more calls to trace, each with a leading comma.
    pub(crate) async fn attach(pid: u32, logs: &Path, inject: &str, extra_calls: &str) -> Result<Self> {
        let pid = pid.to_string();
        let trace_file = logs.join(format!("calls-{pid}"));
        let log = logs.join(format!("strace-{pid}.log"));
        remove_if_exists(&trace_file)?;
        remove_if_exists(&log)?;
        let trace = format!("trace={SYNCS}{extra_calls}");
        let inject = format!("inject={SYNCS}:{inject}");
        let output = trace_file.display().to_string();
        // Print paths instead of file descriptors, and omit the written data.
        let arguments = ["-f", "-y", "-s", "0", "-e", &trace, "-e", &inject, "-p", &pid, "-o", &output];
        let strace = Process::start("strace", &arguments, &log)?;
        let attached = async || fs::read_to_string(&log).ok()?.contains("attached").then_some(());
        let result = wait_for("strace to attach", ATTACH_TIMEOUT, attached).await;
        result.with_context(|| format!("strace printed:\n{}", strace.log_tail()))?;
        Ok(Self { strace, trace_file })
    }

    /// Returns the calls traced so far, one per line.
    pub(crate) fn calls(&self) -> Result<String> {
        fs::read_to_string(&self.trace_file).context("cannot read the trace")
    }

    /// Detaches from the node and returns the trace.
    pub(crate) fn detach(mut self) -> Result<String> {
        self.strace.terminate()?;
        self.calls()
    }

    /// Kills strace, which works even while it is delaying a call, and returns the trace.
    pub(crate) fn kill(&mut self) -> Result<String> {
        self.strace.kill_9()?;
        self.calls()
    }
}

fn remove_if_exists(file: &Path) -> Result<()> {
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(())
}
