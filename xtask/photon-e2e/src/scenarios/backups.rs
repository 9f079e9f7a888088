//! Backup targets, schedules and retention, in clouds started by `photon up`.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn killed_backups_harm_no_earlier_one(run: Run) -> Result<()> {
    script(run, "backups/kills.sh").await
}

pub(super) async fn backup_target_names_damage_and_gaps(run: Run) -> Result<()> {
    script(run, "backups/target.sh").await
}

pub(super) async fn backup_schedules_outlive_their_voter(run: Run) -> Result<()> {
    script(run, "backups/voters.sh").await
}

pub(super) async fn archive_schedule_handles_mounts_and_clocks(run: Run) -> Result<()> {
    script(run, "backups/archives.sh").await
}

pub(super) async fn second_backup_transfers_only_the_change(run: Run) -> Result<()> {
    script(run, "backups/increment.sh").await
}
