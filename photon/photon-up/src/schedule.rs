//! Starts scheduled backups while `photon up` runs in the foreground. Under systemd, a timer does that.

use std::{fs, path::Path, thread, time::Duration};

use anyhow::{Result, ensure};
use photon_runtime::output::remark;
use serde_json::Value;

use crate::{deployment::Deployment, exits::now_s, paths::Paths, process::Process};

/// Name of the schedule file in the data directory. `photon backup` writes it, with the next run time in
/// `next_unix_s`.
pub const FILE: &str = "backup-schedule.json";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Spawns a thread that polls the schedule and runs backups when they are due.
pub(crate) fn start(paths: &Paths, deployment: &Deployment) -> Result<()> {
    let file = paths.data.join(FILE);
    let log = deployment.layout.logs().join("backup.log");
    let photon = deployment.binaries.path("photon").display().to_string();
    let arguments = [vec!["backup".to_owned(), "run-schedule".to_owned()], paths.arguments()].concat();
    thread::Builder::new().name("backups".to_owned()).spawn(move || {
        loop {
            let contents = fs::read(&file).unwrap_or_default();
            let schedule: Value = serde_json::from_slice(&contents).unwrap_or_default();
            if schedule["next_unix_s"].as_u64().is_some_and(|next| next <= now_s())
                && let Err(error) = run(&photon, &arguments, &log)
            {
                remark(&format!("the scheduled backup has failed: {error:#}"));
                thread::sleep(RETRY_INTERVAL);
            }
            thread::sleep(POLL_INTERVAL);
        }
    })?;
    Ok(())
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
