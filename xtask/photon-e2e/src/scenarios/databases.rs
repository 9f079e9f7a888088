//! Clouds whose FlareDB or ChainFire is stopped, lost or replaced, and projects' namespaces in FlareDB.

use std::{fs, path::Path};

use anyhow::Result;
use xtask::package;

use super::{
    Run,
    scripts::{measured_time, script},
};
use crate::budget;

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

pub(super) async fn projects_use_their_own_namespaces(run: Run) -> Result<()> {
    script(run, "databases/namespaces.sh").await
}

pub(super) async fn suggested_and_database_only_contexts_work(run: Run) -> Result<()> {
    script(run, "databases/contexts.sh").await
}

pub(super) async fn namespaces_survive_every_kind_of_restore(run: Run) -> Result<()> {
    script(run, "databases/namespace_restores.sh").await
}

pub(super) async fn lock_is_fenced_while_voters_and_holders_fail(run: Run) -> Result<()> {
    script(run, "databases/locks.sh").await
}

pub(super) async fn only_flaredb_has_its_name_and_gets_it_by_itself(run: Run) -> Result<()> {
    script(run, "databases/shared_name.sh").await
}

/// A small program stands in for `photon`, whose compression takes long.
pub(super) async fn packaged_protos_generate_go(run: Run) -> Result<()> {
    let program = run.dir.join("true");
    fs::copy("/bin/true", &program)?;
    package::write(&program, Path::new(WORKSPACE), env!("CARGO_PKG_VERSION"), &run.dir.join("package"))?;
    script(run, "databases/go_client.sh").await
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
