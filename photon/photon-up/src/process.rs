//! A child process that logs to a file, is signalled by PID, and cannot outlive its parent.
//!
//! Each child has its own process group, so its descendants are killed with it and the terminal's Ctrl-C does
//! not reach it. If this process dies, the kernel kills the child.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::{
        fd::{AsFd as _, BorrowedFd, OwnedFd},
        unix::process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use nix::{
    sys::{
        prctl,
        signal::{SigSet, Signal, kill, killpg},
    },
    unistd::Pid,
};
use rustix::process::{PidfdFlags, pidfd_open};

/// How long a process may take to exit after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Number of log lines to include in an error message.
const LOG_TAIL_LINES: usize = 8;

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    /// `None` if the kernel or a sandbox refuses `pidfd_open`.
    pidfd: Option<OwnedFd>,
    log: PathBuf,
}

impl Process {
    /// Starts `program` with its output appended to `log`.
    ///
    /// # Errors
    /// If the log cannot be opened or the program cannot be started.
    pub fn start<A: AsRef<OsStr>>(program: &str, arguments: &[A], log: &Path) -> Result<Self> {
        let mut command = Command::new(program);
        command.args(arguments);
        Self::spawn(command, log)
    }

    /// Like [`Process::start`], for a prepared command.
    pub(crate) fn spawn(mut command: Command, log: &Path) -> Result<Self> {
        let program = command.get_program().to_string_lossy().into_owned();
        let out = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out).process_group(0);
        let child = configure_child_signals(&mut command)
            .spawn()
            .with_context(|| format!("{program} cannot be started"))?;
        let pidfd = pidfd_open(rustix::process::Pid::from_child(&child), PidfdFlags::empty()).ok();
        Ok(Self { name: program, child, pidfd, log: log.to_owned() })
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns a descriptor that becomes readable when the process exits.
    pub(crate) fn exit_event(&self) -> Option<BorrowedFd<'_>> {
        self.pidfd.as_ref().map(OwnedFd::as_fd)
    }

    /// Kills the process with SIGKILL, so it cannot drain or flush, and waits for it to exit.
    pub fn kill_9(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// If the process no longer exists.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(i32::try_from(self.pid())?), signal)?)
    }

    /// Sends SIGTERM without waiting for the process to exit.
    ///
    /// # Errors
    /// If the process no longer exists.
    pub fn send_sigterm(&self) -> Result<()> {
        self.signal(Signal::SIGTERM)
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// If the process is still running after 15 s.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        if let Some(status) = self.ended()? {
            return Ok(status);
        }
        self.send_sigterm()?;
        self.wait_for_drain()
    }

    /// Waits for a process that has already received SIGTERM. A second signal would abort its drain.
    pub(crate) fn wait_for_drain(&mut self) -> Result<ExitStatus> {
        let started = Instant::now();
        while started.elapsed() < DRAIN_TIMEOUT {
            if let Some(status) = self.ended()? {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        bail!("{} did not exit within {} s of SIGTERM", self.name, DRAIN_TIMEOUT.as_secs())
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Returns the last lines of the log, for use in error messages.
    pub fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // Ignore errors: the process may have exited since the check.
            if let Ok(group) = i32::try_from(self.pid()) {
                killpg(Pid::from_raw(group), Signal::SIGKILL).ok();
            }
            self.child.kill().ok();
            self.child.wait().ok();
        }
    }
}

/// Clears the signal mask that the child would inherit, and has the kernel kill the child when the spawning
/// thread exits.
pub(crate) fn configure_child_signals(command: &mut Command) -> &mut Command {
    let prepare = || {
        SigSet::empty().thread_set_mask()?;
        prctl::set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from)
    };
    // SAFETY: between fork and exec only two system calls are made, which neither allocate nor take a lock.
    unsafe { command.pre_exec(prepare) }
}
