//! `photon logs`, and log rotation for a foreground node. Under systemd, logs go to the journal.

use std::{
    fs::{self, File},
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::{install, paths::Paths};

const BYTES_MAX: u64 = 16 << 20;
const GENERATIONS: u8 = 3;
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `photon logs`.
#[derive(Debug, Args)]
pub struct Logs {
    /// Service name, e.g. flashdns. Default: all services on this node.
    #[arg(default_value = "", hide_default_value = true)]
    service: String,
    /// Stream new lines until interrupted.
    #[arg(long, short)]
    follow: bool,
    /// Number of recent lines to show.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    lines: u32,
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Logs {
    /// Replaces this process with `journalctl` or `tail`.
    ///
    /// # Errors
    /// If no log matches the service name, or the program cannot be started.
    pub fn run(&self) -> Result<()> {
        let paths = Paths::find(self.data.as_deref())?;
        let is_installed = install::is_installed(&paths);
        let dir = paths.data.join("logs");
        let available = match is_installed {
            true => install::installed_units(),
            false => log_file_names(&dir).with_context(|| {
                format!("{} cannot be read; use the user and the --data of `photon up`", dir.display())
            })?,
        };
        let selected: Vec<_> =
            available.iter().filter(|name| name.starts_with(&self.service.to_ascii_lowercase())).collect();
        ensure!(
            !selected.is_empty(),
            "there is no log of {:?}; this node has: {}",
            self.service,
            available.join(", ")
        );
        let mut command = Command::new(if is_installed { "journalctl" } else { "tail" });
        command.args(["-n", &self.lines.to_string()]).args(self.follow.then_some("-f"));
        match is_installed {
            true => command.args(selected.iter().map(|unit| format!("--unit={unit}"))),
            false => command.current_dir(dir).args(selected),
        };
        Err(command.exec()).with_context(|| format!("{} cannot be started", command.get_program().display()))
    }
}

fn log_file_names(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.flatten().filter_map(|file| file.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(".log")).collect();
    names.sort();
    Ok(names)
}

pub(crate) fn start_rotation(dir: PathBuf) -> io::Result<()> {
    let watch = move || loop {
        // Ignore errors: the next pass retries.
        log_file_names(&dir).iter().flatten().for_each(|name| drop(rotate(&dir.join(name), BYTES_MAX)));
        thread::sleep(POLL_INTERVAL);
    };
    thread::Builder::new().name("logs".to_owned()).spawn(watch).map(drop)
}

/// Rotates a log by copying and truncating it, because the process keeps the file open. Truncates even if the
/// copy fails on a full disk.
fn rotate(log: &Path, bytes_max: u64) -> io::Result<()> {
    if fs::metadata(log)?.len() <= bytes_max {
        return Ok(());
    }
    let rotated_path = |generation: u8| log.with_extension(format!("log.{generation}"));
    for generation in (1..GENERATIONS).rev().filter(|generation| rotated_path(*generation).exists()) {
        fs::rename(rotated_path(generation), rotated_path(generation + 1))?;
    }
    let copy_result = fs::copy(log, rotated_path(1));
    File::create(log).and(copy_result).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn rotation_keeps_open_file_and_three_generations() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log");
        let mut writer = File::options().create(true).append(true).open(&log).unwrap();
        for text in ["11", "22", "33", "44", "5"] {
            writer.write_all(text.as_bytes()).unwrap();
            rotate(&log, 1).unwrap();
        }
        let read = |extension| fs::read_to_string(log.with_extension(extension)).unwrap_or_default();
        assert_eq!(["log", "log.1", "log.2", "log.3", "log.4"].map(read), ["5", "44", "33", "22", ""]);
    }
}
