//! Backup targets, schedules and retention, in clouds started by `photon up`.

use anyhow::Result;

use super::{
    Run,
    scripts::{run_script, script},
};

pub(super) async fn killed_backups_harm_no_earlier_one(run: Run) -> Result<()> {
    script(run, "backups/kills.sh").await
}

pub(super) async fn backup_upkeep_in_random_order_loses_nothing(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "backups/upkeep.sh", vec![("SEED", run.seed.to_string())]).await
}

pub(super) async fn restored_copies_expire_only_their_own_backups(run: Run) -> Result<()> {
    script(run, "backups/copies.sh").await
}

pub(super) async fn backups_outlive_replaced_secrets(run: Run) -> Result<()> {
    script(run, "backups/secrets.sh").await
}

pub(super) async fn backup_target_names_damage_and_gaps(run: Run) -> Result<()> {
    script(run, "backups/target.sh").await
}

pub(super) async fn stalled_target_blocks_no_backup_or_restore(run: Run) -> Result<()> {
    script(run, "backups/stalls.sh").await
}

pub(super) async fn lost_backups_are_problems_until_a_check_passes(run: Run) -> Result<()> {
    script(run, "backups/checks.sh").await
}

pub(super) async fn restore_picks_the_newest_suitable_backup(run: Run) -> Result<()> {
    script(run, "backups/choice.sh").await
}

pub(super) async fn backup_schedules_outlive_their_voter(run: Run) -> Result<()> {
    script(run, "backups/voters.sh").await
}

pub(super) async fn restore_keeps_a_node_out_of_names_only_during_maintenance(run: Run) -> Result<()> {
    script(run, "backups/maintenance.sh").await
}

pub(super) async fn archive_schedule_handles_mounts_and_clocks(run: Run) -> Result<()> {
    script(run, "backups/archives.sh").await
}

pub(super) async fn second_backup_transfers_only_the_change(run: Run) -> Result<()> {
    script(run, "backups/increment.sh").await
}
