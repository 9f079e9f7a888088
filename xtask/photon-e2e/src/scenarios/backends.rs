//! Whole clouds on each metadata backend: migration with one command, backup and restore.

mod five_services;

use anyhow::Result;

pub(super) use self::five_services::one_command_migrates_five_services;
use super::{Run, instances::guest::GuestFiles, scripts::script};

pub(super) async fn migration_resumes_and_reaches_every_node(run: Run) -> Result<()> {
    script(run, "backends/nodes.sh").await
}

pub(super) async fn chainfire_backup_is_restored_before_and_after_migration(run: Run) -> Result<()> {
    script(run, "backends/chainfire.sh").await
}

pub(super) async fn embedded_store_is_backed_up_and_restored(run: Run) -> Result<()> {
    script(run, "backends/embedded.sh").await
}

pub(super) async fn chainfire_backup_in_the_earlier_format_is_restored(run: Run) -> Result<()> {
    script(run, "backends/earlier_format.sh").await
}

pub(super) async fn instances_and_volumes_are_restored_on_chainfire(run: Run) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, "backends/restore.sh").await
}

pub(super) async fn lost_quorum_is_recovered_on_chainfire(run: Run) -> Result<()> {
    script(run, "backends/quorum.sh").await
}
