//! Backups, restores and stops of clouds as `photon up` makes them. Each is a script of what an operator types, in namespaces of its own.

use anyhow::Result;

use super::{Run, instances::guest::Files, scripts::script};

pub(super) async fn cloud_of_the_second_release_opens_whole(run: Run) -> Result<()> {
    script(run, "recovery/released.sh").await
}

pub(super) async fn cloud_of_the_third_release_opens_whole(run: Run) -> Result<()> {
    script(run, "recovery/third_release_data.sh").await
}

pub(super) async fn backup_of_the_third_release_is_restored(run: Run) -> Result<()> {
    script(run, "recovery/third_release_backup.sh").await
}

pub(super) async fn backup_is_restored_in_place_and_on_a_new_host(run: Run) -> Result<()> {
    Files::make(run.folder.join("guest"))?.disk()?;
    script(run, "recovery/restore.sh").await
}

pub(super) async fn survivor_of_three_voters_becomes_a_working_cloud(run: Run) -> Result<()> {
    script(run, "recovery/quorum.sh").await
}
