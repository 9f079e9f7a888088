//! Backup, restore and shutdown of clouds started by `photon up`. Each scenario is a script of operator
//! commands, run in private namespaces.

use anyhow::Result;

use super::{Run, instances::guest::GuestFiles, scripts::script};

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
    script(run, "recovery/release_0_3_data.sh").await
}

pub(super) async fn backup_of_release_0_3_is_restored(run: Run) -> Result<()> {
    script(run, "recovery/release_0_3_backup.sh").await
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
