//! The supervisor: restarts exited processes with backoff.

use std::{
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use photon_runtime::{operator::Exit, output::remark};

use crate::{
    binaries::Binaries,
    exits::{self, ExitHistory},
    layout::{self, Layout},
    process::Process,
};

/// How often the processes are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A store that finds damage while the cloud starts exits, and rebuilds itself when it is restarted.
const STORE_RESTARTS_MAX: u32 = 2;

/// All processes that were started, and what starts them again.
#[derive(Debug)]
pub(crate) struct Supervisor {
    cloud: PathBuf,
    binaries: Binaries,
    kept: Vec<Kept>,
}

#[derive(Debug)]
struct Kept {
    planned: layout::Process,
    state: State,
    /// Earlier processes that serve until this one takes over, and then drain.
    replaced: Vec<Process>,
    ends: ExitHistory,
}

#[derive(Debug)]
enum State {
    Up(Process),
    /// It is started again then.
    Down(Instant),
    /// Nobody starts it again.
    Over,
}

impl Supervisor {
    /// Keeps nothing yet, and forgets what was noted of earlier processes.
    ///
    /// # Errors
    /// When the cloud's folder cannot be written.
    pub(crate) fn new(layout: &Layout, binaries: &Binaries) -> Result<Self> {
        exits::forget(&layout.folder).context("cannot clear the exit history")?;
        Ok(Self { cloud: layout.folder.clone(), binaries: binaries.clone(), kept: Vec::new() })
    }

    /// Starts a process, and keeps it from now on.
    ///
    /// # Errors
    /// When its binary cannot be started.
    pub(crate) fn add(&mut self, planned: &layout::Process) -> Result<()> {
        let process = start(&self.binaries, planned)?;
        let (planned, ends) = (planned.clone(), ExitHistory::none(&planned.endpoint));
        self.kept.push(Kept { planned, state: State::Up(process), replaced: Vec::new(), ends });
        Ok(())
    }

    /// Says which process has ended, if one has. At the first start, nothing is started again: what stops it is to be seen.
    ///
    /// # Errors
    /// With the last words of that process.
    pub(crate) fn all_run(&mut self) -> Result<()> {
        self.kept.iter_mut().try_for_each(Kept::ensure_running)
    }

    /// Ends a process, and keeps it no longer.
    ///
    /// # Errors
    /// When it does not end in time; it is killed.
    pub(crate) fn remove(&mut self, name: &str) -> Result<()> {
        for kept in self.kept.extract_if(.., |kept| kept.planned.name == name) {
            if let State::Up(mut process) = kept.state {
                process.terminate()?;
            }
        }
        Ok(())
    }

    /// Whether a process of this name is kept.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.kept.iter().any(|kept| kept.planned.name == name)
    }

    /// Keeps all running until `is_wanted` says that there is something else to do; false when the person has had enough.
    ///
    /// # Errors
    /// When no process can be kept.
    pub(crate) fn watch(&mut self, signals: &Receiver<Signal>, is_wanted: impl Fn() -> bool) -> Result<bool> {
        while !is_wanted() {
            match signals.recv_timeout(LOOK_EVERY) {
                Ok(_) => return Ok(false),
                Err(RecvTimeoutError::Disconnected) => bail!("the signal thread has ended"),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let is_reload = crate::signals::take_reload();
            for kept in &mut self.kept {
                if is_reload && kept.planned.binary == "fiberlb" {
                    kept.reload();
                }
                kept.replaced.retain_mut(|process| matches!(process.ended(), Ok(None)));
                kept.look(&self.binaries, &self.cloud)?;
            }
            let is_over = self.kept.iter().all(|kept| matches!(kept.state, State::Over));
            ensure!(!is_over, "every process has ended");
        }
        Ok(true)
    }

    /// While a cloud starts that has run before: restarts what has exited, and returns the names. Only a store that keeps exiting is an error.
    pub(crate) fn crashed(&mut self) -> Result<Vec<String>> {
        for kept in &mut self.kept {
            if kept.is_store() && kept.ends.times >= STORE_RESTARTS_MAX {
                kept.ensure_running()?;
            }
            kept.look(&self.binaries, &self.cloud)?;
            if kept.is_store() && matches!(kept.state, State::Over) {
                bail!("{} ended ({}); see {}", kept.planned.name, kept.ends.why, kept.planned.log.display());
            }
        }
        let down = self.kept.iter().filter(|kept| !kept.is_store() && !matches!(kept.state, State::Up(_)));
        Ok(down.map(|kept| kept.planned.name.clone()).collect())
    }

    /// As [`Supervisor::end`], but PlasmaVMC goes last, so that it renews its guests' lease while the others drain.
    pub(crate) fn end_for_restart(mut self) -> Result<()> {
        let hosts = self.kept.extract_if(.., |kept| kept.planned.binary == "plasmavmc").collect();
        let (others, hosts) = (self.end(), drain(hosts));
        others.and(hosts)
    }

    /// Drains the services, and then the stores, which their last requests need.
    ///
    /// # Errors
    /// When one does not end in time; it is killed.
    pub(crate) fn end(self) -> Result<()> {
        let (stores, services) = self.kept.into_iter().partition(Kept::is_store);
        let (services, stores) = (drain(services), drain(stores));
        services.and(stores)
    }
}

/// Has processes drain at the same time, and waits for all of them.
fn drain(all: Vec<Kept>) -> Result<()> {
    let (mut running, mut outcome) = (Vec::new(), Ok(()));
    for kept in all {
        let current = if let State::Up(process) = kept.state { Some(process) } else { None };
        for mut process in kept.replaced.into_iter().chain(current) {
            if process.ended()?.is_none() {
                process.ask_to_end()?;
                running.push((kept.planned.name.clone(), process));
            }
        }
    }
    for (name, mut process) in running {
        let drained =
            process.wait_for_drain().map(drop).with_context(|| format!("{name} did not end; it is killed"));
        outcome = outcome.and(drained);
    }
    outcome
}

impl Kept {
    /// Has a new process start beside the running one, which keeps serving if the new one fails.
    fn reload(&mut self) {
        remark(&format!("reloading {}", self.planned.name));
        if let State::Up(process) = std::mem::replace(&mut self.state, State::Down(Instant::now())) {
            self.replaced.push(process);
        }
    }

    fn is_store(&self) -> bool {
        matches!(self.planned.binary, "flaredb" | "chainfire")
    }

    fn ensure_running(&mut self) -> Result<()> {
        if let State::Up(process) = &mut self.state
            && let Some(status) = process.ended()?
        {
            bail!("{} ended ({status}). Last log lines:\n{}", self.planned.name, process.last_words());
        }
        Ok(())
    }

    /// Starts the process again if it is time to.
    fn look(&mut self, binaries: &Binaries, cloud: &Path) -> Result<()> {
        match &mut self.state {
            State::Up(process) => {
                if let Some(status) = process.ended()? {
                    let why = why(status, &process.last_words());
                    self.fell(why, status.code() != Some(Exit::Usage as i32), cloud);
                }
            }
            State::Down(until) if *until <= Instant::now() => match start(binaries, &self.planned) {
                Ok(process) => self.state = State::Up(process),
                Err(error) => self.fell(format!("{error:#}"), true, cloud),
            },
            State::Down(_) | State::Over => {}
        }
        Ok(())
    }

    /// Notes that the process has ended, and tells it.
    fn fell(&mut self, why: String, is_to_return: bool, cloud: &Path) {
        self.ends.add(exits::now_s(), why);
        // `photon status` knows less then, and everything else goes on.
        if let Err(error) = exits::note(&exits::file(cloud, &self.planned.name), &self.ends) {
            remark(&format!("{error:#}"));
        }
        let pause = self.ends.pause();
        let next = match is_to_return {
            true => format!("it starts again in {:.1} s", pause.as_secs_f64()),
            false => "its configuration is invalid, so it is not restarted".to_owned(),
        };
        remark(&format!("{} has ended ({}); {next}", self.planned.name, self.ends.why));
        self.state = if is_to_return { State::Down(Instant::now() + pause) } else { State::Over };
    }
}

fn start(binaries: &Binaries, planned: &layout::Process) -> Result<Process> {
    let program = binaries.path(planned.binary).display().to_string();
    Process::start(&program, &planned.arguments, &planned.log)
}

/// What people are told of an end: how it was, and what the process has said last.
fn why(status: ExitStatus, last_words: &str) -> String {
    let last = last_words.lines().rev().map(str::trim).find(|line| !line.is_empty());
    match last {
        // Who was killed has said nothing about it.
        Some(last) if status.code().is_some_and(|code| code != 0) => format!("{status}: {last}"),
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
    fn last_words_are_told_only_of_who_has_failed() {
        // As wait(2) has them: codes are in the second byte, and signals in the first.
        for (status, expected) in [
            (9, "signal: 9 (SIGKILL)"),
            (0, "exit status: 0"),
            (1 << 8, "exit status: 1: error: the disk is full"),
        ] {
            let words = "info: serving\nerror: the disk is full\n\n";
            assert_eq!(why(ExitStatus::from_raw(status), words), expected);
        }
    }

    /// A cloud whose programs are shells, and a process of it that runs a script.
    fn site(folder: &Path, script: &str) -> (Supervisor, layout::Process) {
        let layout = Layout::empty(folder);
        fs::create_dir_all(layout.logs()).unwrap();
        NAMES.iter().for_each(|name| symlink("/bin/sh", folder.join(name)).unwrap());
        let binaries = Binaries::link(folder, &folder.join("photon"), Servers::Beside).unwrap();
        let planned = layout::Process {
            name: "flaredb-1".to_owned(),
            binary: "flaredb",
            arguments: vec!["-c".to_owned(), script.to_owned()],
            log: layout.logs().join("flaredb-1.log"),
            admin_port: 1,
            endpoint: "https://127.0.0.1:7001".to_owned(),
        };
        (Supervisor::new(&layout, &binaries).unwrap(), planned)
    }

    /// Looks until this is so.
    fn until(supervisor: &mut Supervisor, folder: &Path, is_so: impl Fn(&Kept) -> bool) {
        let started = Instant::now();
        while !is_so(&supervisor.kept[0]) {
            assert!(started.elapsed() < Duration::from_secs(20), "{:?}", supervisor.kept[0]);
            let binaries = supervisor.binaries.clone();
            supervisor.kept[0].look(&binaries, folder).unwrap();
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn process_that_fails_is_started_again_and_one_with_a_wrong_configuration_is_not() {
        for (code, is_over) in [(1, false), (64, true)] {
            let folder = tempfile::tempdir().unwrap();
            let (mut supervisor, planned) = site(folder.path(), &format!("echo no luck; exit {code}"));
            supervisor.add(&planned).unwrap();
            until(&mut supervisor, folder.path(), |kept| {
                kept.ends.times == 2 || matches!(kept.state, State::Over)
            });
            assert_eq!(matches!(supervisor.kept[0].state, State::Over), is_over);
            let noted = exits::of_cloud(&folder.path().join("pki/ca.crt"));
            assert_eq!(noted[0].why, format!("exit status: {code}: no luck"));
            supervisor.end().unwrap();
        }
    }

    #[test]
    fn store_is_restarted_before_the_start_fails() {
        let dir = tempfile::tempdir().unwrap();
        let (mut supervisor, planned) = site(dir.path(), "echo damaged; exit 1");
        supervisor.add(&planned).unwrap();
        let started = Instant::now();
        let error = loop {
            assert!(started.elapsed() < Duration::from_secs(20));
            match supervisor.crashed() {
                Ok(abandoned) => assert!(abandoned.is_empty()),
                Err(error) => break error.to_string(),
            }
            thread::sleep(Duration::from_millis(5));
        };
        assert!(error.contains("damaged\ndamaged\ndamaged"), "{error}");
    }

    #[test]
    fn process_that_runs_is_ended_with_the_cloud() {
        let folder = tempfile::tempdir().unwrap();
        let (mut supervisor, planned) = site(folder.path(), "exec sleep 600");
        supervisor.add(&planned).unwrap();
        supervisor.all_run().unwrap();
        supervisor.end().unwrap();
    }
}
