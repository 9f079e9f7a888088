//! Starts scheduled backups while `photon up` runs in the foreground. Under systemd, units do that.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use photon_runtime::output::remark;
use serde_json::Value;

use crate::{deployment::Deployment, exits::now_s, paths::Paths, process::Process};

/// Name of the file in the data directory with a schedule that the cloud has not adopted yet. `photon backup`
/// writes it, with the next run time in `next_unix_s`.
pub const FILE: &str = photon_cluster::LOCAL_SCHEDULE_FILE;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the schedule in [`FILE`] is offered to the cloud, or retried after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Whether the schedule in [`FILE`] is due. A time more than one interval ahead comes from a wrong clock.
pub fn is_due(next_unix_s: u64, interval_s: u64, now_unix_s: u64) -> bool {
    next_unix_s <= now_unix_s || next_unix_s - now_unix_s > interval_s
}

/// Returns the file that `photon-join` rewrites when this node should start a backup.
pub(crate) fn due_file(paths: &Paths) -> PathBuf {
    paths.data.join("photon-join").join(photon_cluster::BACKUP_DUE_FILE)
}

/// Spawns a thread that runs backups when they are due.
pub(crate) fn start(paths: &Paths, deployment: &Deployment) -> Result<()> {
    let local_file = paths.data.join(FILE);
    let due_file = due_file(paths);
    let log = deployment.layout.logs().join("backup.log");
    let photon = deployment.binaries.path("photon").display().to_string();
    let arguments = [vec!["backup".to_owned(), "run-schedule".to_owned()], paths.arguments()].concat();
    thread::Builder::new().name("backups".to_owned()).spawn(move || {
        let mut handled_signal = fs::read(&due_file).ok();
        let mut next_retry = Instant::now();
        let mut has_failed = false;
        loop {
            let signal = fs::read(&due_file).ok();
            let is_local_pending = is_local_due(&local_file)
                .is_some_and(|is_due| (is_due && !has_failed) || Instant::now() >= next_retry);
            if signal != handled_signal || is_local_pending {
                handled_signal = signal;
                let result = run(&photon, &arguments, &log);
                has_failed = result.is_err();
                next_retry = Instant::now() + RETRY_INTERVAL;
                if let Err(error) = result {
                    remark(&format!("the scheduled backup has failed: {error:#}"));
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
    })?;
    Ok(())
}

/// Returns `None` if the file has no schedule.
fn is_local_due(file: &Path) -> Option<bool> {
    let schedule: Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    Some(is_due(schedule["next_unix_s"].as_u64()?, schedule["settings"]["every"]["secs"].as_u64()?, now_s()))
}

fn run(photon: &str, arguments: &[String], log: &Path) -> Result<()> {
    let mut process = Process::start(photon, arguments, log)?;
    loop {
        if let Some(status) = process.ended()? {
            ensure!(status.success(), "{}", process.log_tail().lines().last().unwrap_or_default());
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_beyond_one_interval_is_due() {
        let due = [0, 100, 101, 110, 111, u64::MAX].map(|next_unix_s| is_due(next_unix_s, 10, 100));
        assert_eq!(due, [true, true, false, false, true, true]);
    }
}
