//! System calls of a node that fail or take long: `strace` attached to it, which also tells what it did.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::{process::Process, wait::wait_for};

const ATTACHED_AT_MOST: Duration = Duration::from_secs(15);

/// The calls by which data goes to the disk.
pub(crate) const SYNCS: &str = "fdatasync,fsync";
/// A sync that waits for longer than a process lives that is about to be killed.
pub(crate) const HELD: &str = "delay_enter=60000000";
/// What strace appends to a call that it made wait.
pub(crate) const DELAYED: &str = "(DELAYED)";

/// What makes each sync take so much longer.
pub(crate) fn delay(longer: Duration) -> String {
    format!("delay_enter={}", longer.as_micros())
}

/// A tracer; the node goes on undisturbed when it is gone.
#[derive(Debug)]
pub(crate) struct Tracer {
    strace: Process,
    calls: PathBuf,
}

impl Tracer {
    /// Attaches to all threads of a process. What `inject` says (strace(1)) happens to its syncs from then on;
    /// `calls` are told besides those.
    ///
    /// # Errors
    /// When strace is missing, or cannot attach.
    pub(crate) async fn attach(pid: u32, logs: &Path, inject: &str, calls: &str) -> Result<Self> {
        let pid = pid.to_string();
        let (told, words) = (logs.join(format!("calls-{pid}")), logs.join(format!("strace-{pid}.log")));
        forget(&told)?;
        forget(&words)?;
        let trace = format!("trace={SYNCS}{calls}");
        let inject = format!("inject={SYNCS}:{inject}");
        let output = told.display().to_string();
        // With paths instead of bare descriptors, and nothing of what is written.
        let arguments = ["-f", "-y", "-s", "0", "-e", &trace, "-e", &inject, "-p", &pid, "-o", &output];
        let strace = Process::start("strace", &arguments, &words)?;
        let attached = async || fs::read_to_string(&words).ok()?.contains("attached").then_some(());
        let done = wait_for("strace to attach", ATTACHED_AT_MOST, attached).await;
        done.with_context(|| format!("it says:\n{}", strace.last_words()))?;
        Ok(Self { strace, calls: told })
    }

    /// What the node has called so far, one call in each line.
    ///
    /// # Errors
    /// When it cannot be read.
    pub(crate) fn calls(&self) -> Result<String> {
        fs::read_to_string(&self.calls).context("what strace told cannot be read")
    }

    /// Lets the node go; returns what it called.
    ///
    /// # Errors
    /// When strace does not end.
    pub(crate) fn detach(mut self) -> Result<String> {
        self.strace.terminate()?;
        self.calls()
    }

    /// Ends at once, also while it makes a call wait; returns what the node called.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub(crate) fn kill(mut self) -> Result<String> {
        self.strace.kill_9()?;
        self.calls()
    }
}

fn forget(file: &Path) -> Result<()> {
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(())
}
