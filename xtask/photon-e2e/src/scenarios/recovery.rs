//! Backup, restore and shutdown of clouds started by `photon up`. Each scenario is a script of operator
//! commands, run in private namespaces.

use std::{fs, path::PathBuf};

use anyhow::Result;

use super::{
    Run,
    instances::guest::GuestFiles,
    scripts::{run_script, script},
};

const OPEN: &str = "recovery/recorded_data.sh";
const RESTORE: &str = "recovery/recorded_backup.sh";

pub(super) async fn second_release_cloud_opens_intact(run: Run) -> Result<()> {
    script(run, "recovery/released.sh").await
}

pub(super) async fn third_release_cloud_opens_intact(run: Run) -> Result<()> {
    script(run, "recovery/third_release_data.sh").await
}

pub(super) async fn backup_of_the_third_release_is_restored(run: Run) -> Result<()> {
    script(run, "recovery/third_release_backup.sh").await
}

pub(super) async fn cloud_of_release_0_3_opens_intact(run: Run) -> Result<()> {
    check_recording(run.dir, OPEN, "56115841").await
}

pub(super) async fn backup_of_release_0_3_is_restored(run: Run) -> Result<()> {
    check_recording(run.dir, RESTORE, "56115841").await
}

pub(super) async fn cloud_of_release_0_4_opens_intact(run: Run) -> Result<()> {
    check_recording(run.dir, OPEN, "0.4.0").await
}

pub(super) async fn backup_of_release_0_4_is_restored(run: Run) -> Result<()> {
    check_recording(run.dir, RESTORE, "0.4.0").await
}

/// Makes the files that `released` keeps of a release, and checks them as later releases will.
pub(super) async fn recording_of_this_build_opens_and_is_restored(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "recovery/record.sh", Vec::new()).await?;
    let recording = run.dir.join("recording").display().to_string();
    for (name, path) in [("data", OPEN), ("backup", RESTORE)] {
        let dir = run.dir.join(name);
        fs::create_dir(&dir)?;
        check_recording(dir, path, &recording).await?;
    }
    Ok(())
}

/// `release` is the recording's directory, absolute or in `released`.
async fn check_recording(dir: PathBuf, path: &'static str, release: &str) -> Result<()> {
    run_script(dir, path, vec![("RELEASE", release.to_owned())]).await
}

pub(super) async fn backup_is_restored_in_place_and_on_a_new_host(run: Run) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, "recovery/restore.sh").await
}

pub(super) async fn survivor_of_three_voters_becomes_a_working_cloud(run: Run) -> Result<()> {
    script(run, "recovery/quorum.sh").await
}

pub(super) async fn stopped_replicas_become_a_working_cloud(run: Run) -> Result<()> {
    script(run, "recovery/salvage.sh").await
}
