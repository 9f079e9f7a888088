//! Replaces one running process of a node by the installed program.

use std::{
    fs,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    exits,
    install::{command_output, run_command},
    layout::Process,
    readiness, units,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a process may need to start its successor.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_LINES: &str = "5";

/// A process, and how it was before the upgrade.
#[derive(Debug)]
pub(super) struct Service<'a> {
    pub(super) process: &'a Process,
    data_dir: &'a Path,
    /// A process that was not ready only has to run again.
    was_ready: bool,
    old_pid: Option<i32>,
}

impl<'a> Service<'a> {
    pub(super) fn observe(process: &'a Process, data_dir: &'a Path) -> Self {
        let was_ready = (0..3).any(|_attempt| readiness::is_ready(process.admin_port));
        Self { process, data_dir, was_ready, old_pid: main_pid(process) }
    }

    /// Whether the new process takes over from the old one, which runs on if that fails.
    pub(super) fn is_hot(&self) -> bool {
        self.was_ready && units::takes_over(self.process.binary)
    }

    /// Starts the installed program, and returns its process ID once it is as healthy as the old one was.
    pub(super) fn restart(&self, timeout: Duration) -> Result<i32> {
        let result = match main_pid(self.process).filter(|_| self.is_hot()) {
            Some(pid) => self.take_over(pid, timeout),
            None => {
                run_command("systemctl", &["stop", &unit(self.process)])?;
                self.start(timeout)
            }
        };
        result.map_err(|error| anyhow::anyhow!("{} {error:#}{}", self.process.name, self.last_log_lines()))
    }

    /// Like [`Self::restart`], but gives a process that is not ready no time to stop.
    pub(super) fn revert(&self, timeout: Duration) -> Result<()> {
        let pid = main_pid(self.process);
        if pid.is_some() && pid == self.old_pid {
            return Ok(());
        }
        if let Some(pid) = pid
            && !readiness::is_ready(self.process.admin_port)
        {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
            run_command("systemctl", &["stop", &unit(self.process)])?;
        }
        self.restart(timeout).map(drop)
    }

    /// Fails if the process with this ID has exited since its start.
    pub(super) fn ensure_runs(&self, pid: i32) -> Result<()> {
        let name = &self.process.name;
        ensure!(
            main_pid(self.process) == Some(pid),
            "{name} exited after its start{}",
            self.last_log_lines()
        );
        Ok(())
    }

    fn start(&self, timeout: Duration) -> Result<i32> {
        // Earlier crashes would delay the start.
        let history = exits::history_file(self.data_dir, &self.process.name);
        fs::remove_file(&history).ok();
        run_command("systemctl", &["start", "--no-block", &unit(self.process)])?;
        self.wait(timeout, || match exits::read(&history) {
            Some(history) => bail!("does not start ({})", history.summary()),
            None => Ok(main_pid(self.process)),
        })
    }

    fn take_over(&self, old_pid: i32, timeout: Duration) -> Result<i32> {
        let started = Instant::now();
        run_command("systemctl", &["reload", &unit(self.process)])?;
        let result = self.wait(timeout, || {
            let has_successor = !successors(old_pid).is_empty();
            let pid = main_pid(self.process).filter(|pid| *pid != old_pid);
            ensure!(
                has_successor || pid.is_some() || started.elapsed() < SPAWN_TIMEOUT,
                "does not start, so the old process continues"
            );
            Ok(pid)
        });
        if result.is_err() && main_pid(self.process) == Some(old_pid) {
            for successor in successors(old_pid) {
                kill(Pid::from_raw(successor), Signal::SIGKILL).ok();
            }
        }
        result
    }

    /// Waits until `new_pid` returns a process that is healthy enough.
    fn wait(&self, timeout: Duration, new_pid: impl Fn() -> Result<Option<i32>>) -> Result<i32> {
        let started = Instant::now();
        let port = self.process.admin_port;
        let is_healthy = if self.was_ready { readiness::is_ready } else { readiness::is_listening };
        loop {
            if let Some(pid) = new_pid()?.filter(|_| is_healthy(port)) {
                return Ok(pid);
            }
            if started.elapsed() > timeout {
                bail!("is not ready after {} s ({})", timeout.as_secs(), readiness::reason(port));
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn last_log_lines(&self) -> String {
        let unit = unit(self.process);
        let options = ["--unit", &unit, "--lines", LOG_LINES, "--output", "cat", "--quiet"];
        let log = command_output("journalctl", &options).unwrap_or_default();
        log.lines().map(|line| format!("\n  {line}")).collect()
    }
}

fn unit(process: &Process) -> String {
    format!("{}.service", process.name)
}

pub(super) fn main_pid(process: &Process) -> Option<i32> {
    let printed = command_output("systemctl", &["show", "--property=MainPID", "--value", &unit(process)]);
    printed.ok()?.trim().parse().ok().filter(|pid| *pid > 0)
}

/// Returns the children of a process that have its arguments. Its other children are guests and tools.
fn successors(pid: i32) -> Vec<i32> {
    let arguments = |pid: i32| {
        let command_line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        Some(command_line.split_once("\0serve\0")?.1.to_owned())
    };
    let Some(own_arguments) = arguments(pid) else { return Vec::new() };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let children = lists.collect::<Vec<_>>().join(" ");
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    children.filter(|child| arguments(*child).as_ref() == Some(&own_arguments)).collect()
}
