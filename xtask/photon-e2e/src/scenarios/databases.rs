//! Clouds whose FlareDB or ChainFire is stopped, lost or replaced.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn lost_database_is_refused(run: Run) -> Result<()> {
    script(run, "databases/lost.sh").await
}

pub(super) async fn only_a_restore_or_the_operator_replaces_a_database(run: Run) -> Result<()> {
    script(run, "databases/replaced.sh").await
}

pub(super) async fn services_refuse_an_empty_chainfire_and_outlive_it_after_migration(
    run: Run,
) -> Result<()> {
    script(run, "databases/chainfire.sh").await
}

pub(super) async fn node_restarts_and_serves_without_chainfire(run: Run) -> Result<()> {
    script(run, "databases/voters.sh").await
}
