//! Hooks for systemd units: they record a process's exit and delay its restart.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use photon_cluster::CredentialStore;

use crate::{
    backends::Backends,
    databases,
    deployment::reissue_invalid_certificates,
    exits::{self, ExitHistory},
    guests,
    install::run_command,
    layout::Process,
    paths::Paths,
    plan::plan,
    units::{GUESTS_UNIT, TARGET},
};

/// A process lifecycle event from systemd.
#[derive(Clone, Debug, Args)]
pub struct UnitEvent {
    /// Lifecycle event.
    #[arg(value_enum)]
    event: Event,
    /// File that records how the process exited.
    file: PathBuf,
    /// Client endpoint of the process.
    #[arg(default_value = "")]
    endpoint: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Event {
    /// The process is about to start.
    Starts,
    /// The process has exited.
    Ended,
    /// The host is shutting down. FILE is the PlasmaVMC data directory.
    StopGuests,
    /// The host shutdown was cancelled.
    ResumeGuests,
    /// Services were migrated to FlareDB. FILE lists them.
    Migrated,
    /// A database is about to start, and must not replace lost data by an empty one.
    CheckData,
    /// A running node checks that it would start again. FILE is its data directory.
    Rehearse,
}

impl UnitEvent {
    /// Handles the event.
    ///
    /// # Errors
    /// If the exit history or a migrated service's configuration cannot be updated, or a database's directory
    /// is lost.
    pub fn run(&self) -> Result<()> {
        match self.event {
            Event::Starts => {
                let backoff =
                    exits::read(&self.file).map(|history| history.remaining_backoff(exits::now_s()));
                thread::sleep(backoff.unwrap_or_default());
                self.credential_store().iter().for_each(reissue_invalid_certificates);
                Ok(())
            }
            Event::Migrated => {
                Backends::beside(&self.file).context("the file belongs to no node")?.apply_request()
            }
            Event::CheckData => self.check_data(),
            Event::Rehearse => crate::rehearsal::run(&self.file),
            Event::Ended => self.stop_removed_node().and_then(|()| self.record_exit()),
            Event::StopGuests => {
                guests::shut_down(&self.file, || false);
                Ok(())
            }
            Event::ResumeGuests => {
                guests::resume(&self.file);
                Ok(())
            }
        }
    }

    /// A node whose layout cannot be read starts unchecked. Its services still compare identities.
    fn check_data(&self) -> Result<()> {
        let paths = self.file.ancestors().nth(2).and_then(Paths::of_node);
        let Some(layout) = paths.and_then(|paths| plan(&paths, None).ok()) else { return Ok(()) };
        let is_subject = |process: &Process| exits::history_file(&layout.folder, &process.name) == self.file;
        let process = layout.processes().into_iter().find(is_subject);
        process.map_or(Ok(()), |process| databases::ensure_present(&layout, process.binary))
    }

    /// Returns the credentials in the data directory that contains the exit history.
    fn credential_store(&self) -> Option<CredentialStore> {
        let data_dir = self.file.ancestors().nth(2)?;
        self.file
            .starts_with(exits::history_dir(data_dir))
            .then(|| CredentialStore::new(data_dir.join("pki")))
    }

    /// The processes of a removed voter exit by themselves. This also stops its guests and timers.
    fn stop_removed_node(&self) -> Result<()> {
        if self.credential_store().and_then(|store| store.removal()).is_none() {
            return Ok(());
        }
        run_command("systemctl", &["stop", "--no-block", TARGET, GUESTS_UNIT])
    }

    /// Records the exit that systemd describes in the environment (systemd.exec(5), `$SERVICE_RESULT`).
    fn record_exit(&self) -> Result<()> {
        let variable = |name| env::var(name).unwrap_or_default();
        let result = variable("SERVICE_RESULT");
        let code = variable("EXIT_CODE");
        let status = variable("EXIT_STATUS");
        match exit_reason(&result, &code, &status) {
            None => clear_history(&self.file),
            Some(reason) => {
                let mut history = exits::read(&self.file).unwrap_or_else(|| ExitHistory::new(&self.endpoint));
                history.record_crash(exits::now_s(), reason);
                exits::save(&self.file, &history)
            }
        }
    }
}

/// Deletes the history after a clean stop, so that the next start has no backoff.
fn clear_history(file: &Path) -> Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("{} cannot be removed", file.display()))
        }
        _ => Ok(()),
    }
}

/// Describes an exit in the same style as the foreground supervisor. Returns `None` for a clean stop.
fn exit_reason(result: &str, code: &str, status: &str) -> Option<String> {
    match (result, code) {
        ("success", _) => None,
        ("exit-code", _) => Some(format!("exit status: {status}")),
        ("signal" | "core-dump", _) => Some(format!("signal: SIG{status}")),
        (result, code) => Some(format!("{result} ({code} {status})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_reason_is_none_only_for_clean_stop() {
        for (result, code, status, expected) in [
            ("success", "exited", "0", None),
            ("exit-code", "exited", "1", Some("exit status: 1")),
            ("signal", "killed", "KILL", Some("signal: SIGKILL")),
            ("oom-kill", "killed", "KILL", Some("oom-kill (killed KILL)")),
        ] {
            assert_eq!(exit_reason(result, code, status).as_deref(), expected);
        }
    }

    #[test]
    fn missing_history_is_not_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("flaredb-1.json");
        exits::save(&file, &ExitHistory::new("https://127.0.0.1:7001")).unwrap();
        clear_history(&file).unwrap();
        clear_history(&file).unwrap();
        let start_event = UnitEvent { event: Event::Starts, file, endpoint: String::new() };
        start_event.run().unwrap();
    }
}
