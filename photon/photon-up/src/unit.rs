//! Hooks for systemd units: they record a process's exit and delay its restart.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};

use crate::{
    backends::Backends,
    exits::{self, ExitHistory},
    guests,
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
}

impl UnitEvent {
    /// Does what there is to do.
    ///
    /// # Errors
    /// When the note cannot be written.
    pub fn run(&self) -> Result<()> {
        match self.event {
            Event::Starts => {
                let left = exits::read(&self.file).map(|ends| ends.pause_left(exits::now_s()));
                thread::sleep(left.unwrap_or_default());
                Ok(())
            }
            Event::Migrated => {
                Backends::beside(&self.file).context("the file belongs to no node")?.apply_request()
            }
            Event::Ended => self.note(),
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

    /// systemd says in the environment how the process has ended (systemd.exec(5), `$SERVICE_RESULT`).
    fn note(&self) -> Result<()> {
        let variable = |name| env::var(name).unwrap_or_default();
        let (result, code, status) =
            (variable("SERVICE_RESULT"), variable("EXIT_CODE"), variable("EXIT_STATUS"));
        match why(&result, &code, &status) {
            None => forget(&self.file),
            Some(why) => {
                let mut ends = exits::read(&self.file).unwrap_or_else(|| ExitHistory::none(&self.endpoint));
                ends.add(exits::now_s(), why);
                exits::note(&self.file, &ends)
            }
        }
    }
}

/// Somebody has stopped the process, and so it begins anew.
fn forget(file: &Path) -> Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("{} cannot be removed", file.display()))
        }
        _ => Ok(()),
    }
}

/// Why a process has ended, in the words that the foreground has for it; none if somebody has stopped it.
fn why(result: &str, code: &str, status: &str) -> Option<String> {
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
    fn end_is_told_in_words_unless_somebody_has_wanted_it() {
        for (result, code, status, expected) in [
            ("success", "exited", "0", None),
            ("exit-code", "exited", "1", Some("exit status: 1")),
            ("signal", "killed", "KILL", Some("signal: SIGKILL")),
            ("oom-kill", "killed", "KILL", Some("oom-kill (killed KILL)")),
        ] {
            assert_eq!(why(result, code, status).as_deref(), expected);
        }
    }

    #[test]
    fn note_of_a_process_that_somebody_has_stopped_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("flaredb-1.json");
        exits::note(&file, &ExitHistory::none("https://127.0.0.1:7001")).unwrap();
        forget(&file).unwrap();
        forget(&file).unwrap();
        let starts = UnitEvent { event: Event::Starts, file, endpoint: String::new() };
        starts.run().unwrap();
    }
}
