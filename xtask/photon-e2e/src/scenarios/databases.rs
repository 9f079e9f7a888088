//! Clouds whose FlareDB or ChainFire is stopped, lost or replaced, and projects' namespaces in FlareDB.

use anyhow::Result;

use super::{
    Run,
    scripts::{measured_time, script},
};
use crate::budget;

pub(super) async fn projects_use_their_own_namespaces(run: Run) -> Result<()> {
    script(run, "databases/namespaces.sh").await
}

pub(super) async fn namespaces_survive_every_kind_of_restore(run: Run) -> Result<()> {
    script(run, "databases/namespace_restores.sh").await
}

/// The median DNS change takes at most twice as long as in an idle cloud.
pub(super) async fn saturated_namespace_does_not_disturb_the_cloud(run: Run) -> Result<()> {
    let dir = run.dir.clone();
    script(run, "databases/saturation.sh").await?;
    let idle = measured_time(&dir, "idle")?;
    budget::time("a DNS change beside a saturated namespace", measured_time(&dir, "saturated")?, idle * 2)
}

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
