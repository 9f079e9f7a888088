//! Runs shell-script scenarios, each in private namespaces.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};

use super::{
    Run,
    instances::leaks::ProcessCleanup,
    networks::testbed::{mount_private_bpffs, mount_private_netns_dir},
    suites::run_in_dir,
};
use crate::{cloud::binary, isolated::Isolated, namespace::Namespace};

/// Runs the script at `path`, relative to `src/scenarios`, and reports the lines that it writes to the file
/// `notes`.
pub(super) async fn script(run: Run, path: &'static str) -> Result<()> {
    run_script(run.dir.clone(), path, Vec::new()).await
}

/// Like [`script`], in the directory `dir` and with further environment variables.
pub(crate) async fn run_script(
    dir: PathBuf,
    path: &'static str,
    variables: Vec<(&'static str, String)>,
) -> Result<()> {
    let work = move || async move {
        let _processes = ProcessCleanup::new(vec![Namespace::current()?])?;
        mount_private_bpffs()?;
        mount_private_netns_dir()?;
        let script = format!("{}/src/scenarios/{path}", env!("CARGO_MANIFEST_DIR"));
        run_in_dir(&dir, Command::new("bash").arg(script).env("PHOTON", binary("photon")?).envs(variables))?;
        for line in fs::read_to_string(dir.join("notes")).unwrap_or_default().lines() {
            super::print_note(line);
        }
        Ok(())
    };
    Isolated::start(work).outcome().await
}

/// Reads a time from the file `figures` in `dir`, in which a script has written lines of a name and
/// microseconds.
pub(super) fn measured_time(dir: &Path, name: &str) -> Result<Duration> {
    let figures = fs::read_to_string(dir.join("figures"))?;
    let microseconds = figures.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    microseconds.map(Duration::from_micros).with_context(|| format!("no figure for {name}"))
}
