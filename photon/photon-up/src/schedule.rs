//! Starts scheduled backups while `photon up` runs in the foreground. Under systemd, a timer does that.

use std::{fs, path::Path, thread, time::Duration};

use anyhow::{Result, ensure};
use photon_runtime::output::remark;
use serde_json::Value;

use crate::{deployment::Deployment, exits::now_s, paths::Paths, process::Process};

/// The schedule in the data folder. `photon backup` writes it, and says in `next_unix_s` when it wants to be run.
pub const FILE: &str = "backup-schedule.json";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

/// Watches the schedule for as long as this process lives.
pub(crate) fn start(place: &Paths, site: &Deployment) -> Result<()> {
    let (file, log) = (place.data.join(FILE), site.layout.logs().join("backup.log"));
    let photon = site.binaries.path("photon").display().to_string();
    let arguments = [vec!["backup".to_owned(), "run-schedule".to_owned()], place.arguments()].concat();
    thread::Builder::new().name("backups".to_owned()).spawn(move || {
        loop {
            let schedule: Value =
                serde_json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
            if schedule["next_unix_s"].as_u64().is_some_and(|next| next <= now_s())
                && let Err(error) = run(&photon, &arguments, &log)
            {
                remark(&format!("the scheduled backup has failed: {error:#}"));
                thread::sleep(FAILURE_PAUSE);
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
            ensure!(status.success(), "{}", process.last_words().lines().last().unwrap_or_default());
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
}
