//! The supervisor: restarts exited processes with backoff.

use std::{
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::mpsc::{Receiver, TryRecvError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use photon_runtime::{operator::Exit, output::remark, roster::REMOVED_FILE};

use crate::{
    binaries::Binaries,
    exits::{self, ExitHistory},
    layout::{self, Layout},
    process::Process,
};

/// The interval while a restart is pending, or a process's exit causes no event.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval for the files that announce this node's promotion or removal.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Restarts allowed during startup. A store that detects corruption exits, and rebuilds itself when
/// restarted.
const STORE_RESTARTS_MAX: u32 = 2;

/// Owns the node's child processes and restarts those that exit.
#[derive(Debug)]
pub(crate) struct Supervisor {
    data_dir: PathBuf,
    removal_marker: PathBuf,
    binaries: Binaries,
    children: Vec<SupervisedProcess>,
}

#[derive(Debug)]
struct SupervisedProcess {
    spec: layout::Process,
    state: State,
    /// Earlier processes that serve until this one takes over, and then drain.
    replaced: Vec<Process>,
    exit_history: ExitHistory,
}

#[derive(Debug)]
enum State {
    Running(Process),
    /// Waiting to be restarted at this time.
    Backoff(Instant),
    /// Exited with a configuration error and will not be restarted.
    Failed,
}

impl Supervisor {
    /// Creates an empty supervisor and clears the exit history of earlier runs.
    pub(crate) fn new(layout: &Layout, binaries: &Binaries) -> Result<Self> {
        exits::clear(&layout.folder).context("cannot clear the exit history")?;
        Ok(Self {
            data_dir: layout.folder.clone(),
            removal_marker: layout.pki().join(REMOVED_FILE),
            binaries: binaries.clone(),
            children: Vec::new(),
        })
    }

    /// Starts a process and supervises it.
    pub(crate) fn add(&mut self, spec: &layout::Process) -> Result<()> {
        let process = start(&self.binaries, spec)?;
        let exit_history = ExitHistory::new(&spec.endpoint);
        let spec = spec.clone();
        self.children.push(SupervisedProcess {
            spec,
            state: State::Running(process),
            replaced: Vec::new(),
            exit_history,
        });
        Ok(())
    }

    /// Fails with a process's last log lines if it has exited. Used on first start, where a restart would
    /// hide the cause.
    pub(crate) fn ensure_all_running(&mut self) -> Result<()> {
        self.children.iter_mut().try_for_each(SupervisedProcess::ensure_running)
    }

    /// Stops a process and no longer supervises it. If it does not exit in time, kills it and returns an
    /// error.
    pub(crate) fn remove(&mut self, name: &str) -> Result<()> {
        for child in self.children.extract_if(.., |child| child.spec.name == name) {
            if let State::Running(mut process) = child.state {
                process.terminate()?;
            }
        }
        Ok(())
    }

    fn ensure_not_removed(&self) -> Result<()> {
        ensure!(!self.removal_marker.exists(), "this node was removed from the cloud");
        Ok(())
    }

    /// Returns true if a process with this name is supervised.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.children.iter().any(|child| child.spec.name == name)
    }

    /// Supervises the processes until `should_return` is true. Returns false if a shutdown signal arrives
    /// first, and an error if every process has failed permanently.
    pub(crate) fn watch(
        &mut self,
        signals: &Receiver<Signal>,
        should_return: impl Fn() -> bool,
    ) -> Result<bool> {
        while !should_return() {
            self.wait_for_event();
            match signals.try_recv() {
                Ok(_) => return Ok(false),
                Err(TryRecvError::Disconnected) => bail!("the signal thread exited"),
                Err(TryRecvError::Empty) => {}
            }
            self.ensure_not_removed()?;
            let is_reload = crate::signals::take_reload();
            for child in &mut self.children {
                if is_reload && child.spec.binary == "fiberlb" {
                    child.reload();
                }
                child.replaced.retain_mut(|process| matches!(process.ended(), Ok(None)));
                child.poll(&self.binaries, &self.data_dir)?;
            }
            let all_failed = self.children.iter().all(|child| matches!(child.state, State::Failed));
            ensure!(!all_failed, "all processes have exited");
        }
        Ok(true)
    }

    /// Blocks until a process exits, a signal arrives, or the next poll is due.
    fn wait_for_event(&self) {
        let mut exits = Vec::new();
        let mut interval = SLOW_POLL_INTERVAL;
        for child in &self.children {
            match &child.state {
                State::Running(process) => match process.exit_event() {
                    Some(exit) => exits.push(exit),
                    None => interval = POLL_INTERVAL,
                },
                State::Backoff(_) => interval = POLL_INTERVAL,
                State::Failed => {}
            }
        }
        crate::signals::wait(&exits, interval);
    }

    /// Restarts exited processes during the startup of an existing cloud, and returns the names of the
    /// optional ones that are down. Only a store that the services need is an error if it keeps exiting.
    pub(crate) fn restart_crashed(&mut self, needs_chainfire: bool) -> Result<Vec<String>> {
        self.ensure_not_removed()?;
        let is_required = |child: &SupervisedProcess| {
            child.spec.binary == "flaredb" || (child.spec.binary == "chainfire" && needs_chainfire)
        };
        for child in &mut self.children {
            if is_required(child) && child.exit_history.times >= STORE_RESTARTS_MAX {
                child.ensure_running()?;
            }
            child.poll(&self.binaries, &self.data_dir)?;
            if is_required(child) && matches!(child.state, State::Failed) {
                bail!(
                    "{} ended ({}); see {}",
                    child.spec.name,
                    child.exit_history.why,
                    child.spec.log.display()
                );
            }
        }
        let down = self
            .children
            .iter()
            .filter(|child| !is_required(child) && !matches!(child.state, State::Running(_)));
        Ok(down.map(|child| child.spec.name.clone()).collect())
    }

    /// Like [`Supervisor::shut_down`], but stops PlasmaVMC last, so that it renews its guests' lease while
    /// the others drain.
    pub(crate) fn shut_down_for_restart(mut self) -> Result<()> {
        let plasmavmc = self.children.extract_if(.., |child| child.spec.binary == "plasmavmc").collect();
        let others_result = self.shut_down();
        let plasmavmc_result = drain(plasmavmc);
        others_result.and(plasmavmc_result)
    }

    /// Drains the services first, because their last requests need the stores, and then the stores. A process
    /// that does not exit in time is killed and reported as an error.
    pub(crate) fn shut_down(self) -> Result<()> {
        let (stores, services) = self.children.into_iter().partition(SupervisedProcess::is_store);
        let services_result = drain(services);
        let stores_result = drain(stores);
        services_result.and(stores_result)
    }
}

/// Sends SIGTERM to all processes, then waits for each to exit.
fn drain(children: Vec<SupervisedProcess>) -> Result<()> {
    let mut running = Vec::new();
    let mut outcome = Ok(());
    for child in children {
        let current = if let State::Running(process) = child.state { Some(process) } else { None };
        for mut process in child.replaced.into_iter().chain(current) {
            if process.ended()?.is_none() {
                process.send_sigterm()?;
                running.push((child.spec.name.clone(), process));
            }
        }
    }
    for (name, mut process) in running {
        let result =
            process.wait_for_drain().map(drop).with_context(|| format!("{name} did not exit and was killed"));
        outcome = outcome.and(result);
    }
    outcome
}

impl SupervisedProcess {
    /// Schedules a new process to start alongside the running one, which keeps serving if the new one fails.
    fn reload(&mut self) {
        remark(&format!("reloading {}", self.spec.name));
        if let State::Running(process) = std::mem::replace(&mut self.state, State::Backoff(Instant::now())) {
            self.replaced.push(process);
        }
    }

    fn is_store(&self) -> bool {
        matches!(self.spec.binary, "flaredb" | "chainfire")
    }

    fn ensure_running(&mut self) -> Result<()> {
        if let State::Running(process) = &mut self.state
            && let Some(status) = process.ended()?
        {
            bail!("{} ended ({status}). Last log lines:\n{}", self.spec.name, process.log_tail());
        }
        Ok(())
    }

    /// Detects an exit, and restarts the process once its backoff has elapsed.
    fn poll(&mut self, binaries: &Binaries, data_dir: &Path) -> Result<()> {
        match &mut self.state {
            State::Running(process) => {
                if let Some(status) = process.ended()? {
                    let reason = exit_reason(status, &process.log_tail());
                    self.handle_exit(reason, status.code() != Some(Exit::Usage as i32), data_dir);
                }
            }
            State::Backoff(restart_at) if *restart_at <= Instant::now() => {
                match start(binaries, &self.spec) {
                    Ok(process) => self.state = State::Running(process),
                    Err(error) => self.handle_exit(format!("{error:#}"), true, data_dir),
                }
            }
            State::Backoff(_) | State::Failed => {}
        }
        Ok(())
    }

    /// Records and reports an exit, and schedules a restart if `should_restart` is set.
    fn handle_exit(&mut self, reason: String, should_restart: bool, data_dir: &Path) {
        self.exit_history.record_crash(exits::now_s(), reason);
        // Not fatal: only `photon status` loses information.
        if let Err(error) = exits::save(&exits::history_file(data_dir, &self.spec.name), &self.exit_history) {
            remark(&format!("{error:#}"));
        }
        let backoff = self.exit_history.backoff();
        let next = match should_restart {
            true => format!("restarting in {:.1} s", backoff.as_secs_f64()),
            false => "its configuration is invalid, so it is not restarted".to_owned(),
        };
        remark(&format!("{} exited ({}); {next}", self.spec.name, self.exit_history.why));
        self.state = if should_restart { State::Backoff(Instant::now() + backoff) } else { State::Failed };
    }
}

fn start(binaries: &Binaries, spec: &layout::Process) -> Result<Process> {
    let program = binaries.path(spec.binary).display().to_string();
    Process::start(&program, &spec.arguments, &spec.log)
}

/// Describes an exit by its status, plus the last log line if the exit code is nonzero.
fn exit_reason(status: ExitStatus, log_tail: &str) -> String {
    let last_line = log_tail.lines().rev().map(str::trim).find(|line| !line.is_empty());
    match last_line {
        // The log of a process killed by a signal does not explain its exit.
        Some(last_line) if status.code().is_some_and(|code| code != 0) => format!("{status}: {last_line}"),
        _ => status.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::{fs::symlink, process::ExitStatusExt as _},
        thread,
    };

    use super::*;
    use crate::binaries::{NAMES, Servers};

    #[test]
    fn exit_reason_includes_log_only_for_nonzero_code() {
        // Raw wait(2) statuses: the exit code is in the second byte, the signal in the first.
        for (status, expected) in [
            (9, "signal: 9 (SIGKILL)"),
            (0, "exit status: 0"),
            (1 << 8, "exit status: 1: error: the disk is full"),
        ] {
            let log_tail = "info: serving\nerror: the disk is full\n\n";
            assert_eq!(exit_reason(ExitStatus::from_raw(status), log_tail), expected);
        }
    }

    /// Returns a supervisor whose programs all link to `/bin/sh`, and a process spec that runs `script`.
    fn shell_supervisor(dir: &Path, script: &str) -> (Supervisor, layout::Process) {
        let layout = Layout::empty(dir);
        fs::create_dir_all(layout.logs()).unwrap();
        NAMES.iter().for_each(|name| symlink("/bin/sh", dir.join(name)).unwrap());
        let binaries = Binaries::link(dir, &dir.join("photon"), Servers::Beside).unwrap();
        let spec = layout::Process {
            name: "flaredb-1".to_owned(),
            binary: "flaredb",
            arguments: vec!["-c".to_owned(), script.to_owned()],
            log: layout.logs().join("flaredb-1.log"),
            admin_port: 1,
            endpoint: "https://127.0.0.1:7001".to_owned(),
        };
        (Supervisor::new(&layout, &binaries).unwrap(), spec)
    }

    /// Polls the first process until `condition` holds.
    fn poll_until(supervisor: &mut Supervisor, dir: &Path, condition: impl Fn(&SupervisedProcess) -> bool) {
        let started = Instant::now();
        while !condition(&supervisor.children[0]) {
            assert!(started.elapsed() < Duration::from_secs(20), "{:?}", supervisor.children[0]);
            let binaries = supervisor.binaries.clone();
            supervisor.children[0].poll(&binaries, dir).unwrap();
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn failed_process_restarts_unless_config_is_invalid() {
        for (code, is_permanent) in [(1, false), (64, true)] {
            let dir = tempfile::tempdir().unwrap();
            let (mut supervisor, spec) = shell_supervisor(dir.path(), &format!("echo no luck; exit {code}"));
            supervisor.add(&spec).unwrap();
            poll_until(&mut supervisor, dir.path(), |child| {
                child.exit_history.times == 2 || matches!(child.state, State::Failed)
            });
            assert_eq!(matches!(supervisor.children[0].state, State::Failed), is_permanent);
            let histories = exits::read_local_histories(&dir.path().join("pki/ca.crt"));
            assert_eq!(histories[0].why, format!("exit status: {code}: no luck"));
            supervisor.shut_down().unwrap();
        }
    }

    #[test]
    fn store_is_restarted_before_the_start_fails() {
        let dir = tempfile::tempdir().unwrap();
        let (mut supervisor, spec) = shell_supervisor(dir.path(), "echo damaged; exit 1");
        supervisor.add(&spec).unwrap();
        let started = Instant::now();
        let error = loop {
            assert!(started.elapsed() < Duration::from_secs(20));
            match supervisor.restart_crashed(false) {
                Ok(abandoned) => assert!(abandoned.is_empty()),
                Err(error) => break error.to_string(),
            }
            thread::sleep(Duration::from_millis(5));
        };
        assert!(error.contains("damaged\ndamaged\ndamaged"), "{error}");
    }

    #[test]
    fn shutdown_stops_running_process() {
        let dir = tempfile::tempdir().unwrap();
        let (mut supervisor, spec) = shell_supervisor(dir.path(), "exec sleep 600");
        supervisor.add(&spec).unwrap();
        supervisor.ensure_all_running().unwrap();
        supervisor.shut_down().unwrap();
    }
}
