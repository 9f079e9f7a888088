//! Objects on small disks that fill up, fail and are replaced.

use std::os::unix::fs::symlink;

use anyhow::Result;

use super::{
    Run,
    objects::CLIENTS,
    openstack::venv,
    scripts::{run_script, script},
};

pub(super) async fn full_nodes_refuse_uploads_and_keep_objects_redundant(run: Run) -> Result<()> {
    run_case(run, "full_nodes").await
}

pub(super) async fn small_node_joins_without_harm_and_removals_keep_last_copies(run: Run) -> Result<()> {
    run_case(run, "unequal_disks").await
}

pub(super) async fn nearly_full_storage_survives_outages_replacements_and_drains(run: Run) -> Result<()> {
    run_case(run, "repairs").await
}

pub(super) async fn objects_converge_to_the_scheme_after_growth_and_repairs(run: Run) -> Result<()> {
    run_case(run, "conversion").await
}

pub(super) async fn restarted_node_catches_up_and_equal_nodes_fill_evenly(run: Run) -> Result<()> {
    run_case(run, "equal_nodes").await
}

pub(super) async fn maintenance_keeps_objects_readable_and_postpones_the_rebuild(run: Run) -> Result<()> {
    script(run, "placement/maintenance.sh").await
}

pub(super) async fn damaged_and_missing_copies_do_not_count_as_redundancy(run: Run) -> Result<()> {
    script(run, "placement/damage.sh").await
}

pub(super) async fn node_without_disks_serves_objects_and_a_small_one_gets_advice(run: Run) -> Result<()> {
    script(run, "placement/no_disks.sh").await
}

pub(super) async fn loss_of_all_drives_is_reported_and_undone_by_their_return(run: Run) -> Result<()> {
    script(run, "placement/unplugged.sh").await
}

async fn run_case(run: Run, case: &str) -> Result<()> {
    symlink(venv(&CLIENTS)?, run.dir.join("venv"))?;
    let variables = vec![("CASE", case.to_owned()), ("SEED", run.seed.to_string())];
    run_script(run.dir.clone(), "placement/case.sh", variables).await
}
