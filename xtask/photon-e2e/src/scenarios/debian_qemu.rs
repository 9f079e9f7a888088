//! Gives a scenario Debian 13's QEMU 10, whichever version the host has. It rejects deprecated QMP commands
//! and arguments.

use std::{
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};

use super::suites::{cached_dir, run_in_dir};

/// Added to a scenario's deadline.
pub(crate) const DOWNLOAD_TIME: Duration = Duration::from_secs(600);
const FETCH_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/scenarios/debian_qemu/fetch.sh");
const UNPRIVILEGED_ID: u32 = 65_534;

/// Returns the directory that the runner puts first in the scenario's `PATH`.
pub(crate) fn bin_dir(scenario_dir: &Path) -> PathBuf {
    scenario_dir.join("qemu/bin")
}

/// Copies QEMU into the scenario's directory, because guests' users may be unable to read the cache.
pub(super) fn install(scenario_dir: &Path) -> Result<()> {
    let fetch = |dir: &Path| run_in_dir(dir, Command::new("bash").arg(FETCH_SCRIPT)).map(drop);
    let cache = cached_dir("debian-trixie-qemu", fetch)?;
    run_in_dir(scenario_dir, Command::new("cp").arg("-a").arg(cache.join("qemu")).arg("."))?;
    run_in_dir(scenario_dir, Command::new("chmod").args(["a+x", ".", ".."]))?;

    // A search of `PATH` skips inaccessible directories, and would silently find the host's QEMU.
    let mut qemu = Command::new("qemu-system-x86_64");
    qemu.arg("--version").uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
    let version = run_in_dir(Path::new("/"), &mut qemu)?;
    ensure!(version.contains("version 10."), "TMPDIR must be accessible to all users; guests get {version}");
    Ok(())
}
