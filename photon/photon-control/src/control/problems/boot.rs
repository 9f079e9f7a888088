//! Rehearses the part of a node's start that comes before its processes. Runs on every node.
//!
//! `photon up` has those checks, so its installed program runs them. Each process rehearses its own start.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use photon_runtime::{Health, config::lacks_inodes};
use tokio::{process::Command, task::spawn_blocking};

const INTERVAL: Duration = Duration::from_secs(30);
const FAILURE_INTERVAL: Duration = Duration::from_secs(5);

/// Maintains the warnings `boot` and `inodes` for the node with this data directory.
pub(crate) async fn rehearse(data_dir: PathBuf, health: Health) {
    let boot = health.notice("boot");
    let inodes = health.notice("inodes");
    let mut rehearsal = health.rehearsal();
    let mut has_failed = false;
    loop {
        rehearsal.next(if has_failed { FAILURE_INTERVAL } else { INTERVAL }).await;
        let dir = data_dir.clone();
        let is_exhausted = rehearsal.attempt("its drive", spawn_blocking(move || lacks_inodes(&dir))).await;
        let is_exhausted = is_exhausted.unwrap_or_default();
        match is_exhausted {
            true => inodes.warn(
                format!("the file system of {} has no inodes left for new files", data_dir.display()),
                "delete files there that are not the cloud's; `du --inodes -x` finds them",
            ),
            false => inodes.ok(),
        }
        let failure = rehearsal.attempt("the node's start", find_failure(&data_dir)).await;
        match &failure {
            Some((cause, fix)) => boot.warn(format!("the node would not start again: {cause}"), fix),
            None => boot.ok(),
        }
        has_failed = is_exhausted || failure.is_some();
    }
}

/// Returns the cause and its fix. A program that cannot be run is reported by every process, and a manually
/// configured node has none.
async fn find_failure(data_dir: &Path) -> Option<(String, String)> {
    let mut command = Command::new(data_dir.join("bin/photon"));
    command.args(["unit", "rehearse"]).arg(data_dir).stdin(Stdio::null()).kill_on_drop(true);
    let output = String::from_utf8(command.output().await.ok()?.stdout).ok()?;
    let (cause, fix) = output.trim_end().rsplit_once('\n')?;
    Some((cause.to_owned(), fix.to_owned()))
}
