//! `photon logs`, and the rotation of a foreground node's logs. Under systemd, the journal has them.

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

/// Which logs are shown.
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
    #[arg(long, value_name = "FOLDER")]
    data: Option<PathBuf>,
}

impl Logs {
    /// Replaces this process with `journalctl` or `tail`.
    ///
    /// # Errors
    /// When there is no such log.
    pub fn run(&self) -> Result<()> {
        let place = Paths::find(self.data.as_deref())?;
        let (is_installed, folder) = (install::is_installed(&place), place.data.join("logs"));
        let all = match is_installed {
            true => install::installed_units(),
            false => names(&folder).with_context(|| {
                format!("{} cannot be read; use the user and the --data of `photon up`", folder.display())
            })?,
        };
        let wanted: Vec<_> =
            all.iter().filter(|name| name.starts_with(&self.service.to_ascii_lowercase())).collect();
        ensure!(
            !wanted.is_empty(),
            "there is no log of {:?}; this node has: {}",
            self.service,
            all.join(", ")
        );
        let mut command = Command::new(if is_installed { "journalctl" } else { "tail" });
        command.args(["-n", &self.lines.to_string()]).args(self.follow.then_some("-f"));
        match is_installed {
            true => command.args(wanted.iter().map(|unit| format!("--unit={unit}"))),
            false => command.current_dir(folder).args(wanted),
        };
        Err(command.exec()).with_context(|| format!("{} cannot be started", command.get_program().display()))
    }
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(folder)?.flatten().filter_map(|file| file.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(".log")).collect();
    names.sort();
    Ok(names)
}

pub(crate) fn start_rotation(folder: PathBuf) -> io::Result<()> {
    let watch = move || loop {
        // A log that cannot be rotated now is tried again.
        names(&folder).iter().flatten().for_each(|name| drop(rotate(&folder.join(name), BYTES_MAX)));
        thread::sleep(POLL_INTERVAL);
    };
    thread::Builder::new().name("logs".to_owned()).spawn(watch).map(drop)
}

/// Copies and truncates, as the process keeps its file open. It is truncated even if a full disk takes no copy.
fn rotate(log: &Path, bytes_max: u64) -> io::Result<()> {
    if fs::metadata(log)?.len() <= bytes_max {
        return Ok(());
    }
    let older = |generation: u8| log.with_extension(format!("log.{generation}"));
    for generation in (1..GENERATIONS).rev().filter(|generation| older(*generation).exists()) {
        fs::rename(older(generation), older(generation + 1))?;
    }
    let copied = fs::copy(log, older(1));
    File::create(log).and(copied).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn writer_keeps_its_file_and_three_generations_stay() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("a.log");
        let mut writer = File::options().create(true).append(true).open(&log).unwrap();
        for text in ["11", "22", "33", "44", "5"] {
            writer.write_all(text.as_bytes()).unwrap();
            rotate(&log, 1).unwrap();
        }
        let read = |ending| fs::read_to_string(log.with_extension(ending)).unwrap_or_default();
        assert_eq!(["log", "log.1", "log.2", "log.3", "log.4"].map(read), ["5", "44", "33", "22", ""]);
    }
}
