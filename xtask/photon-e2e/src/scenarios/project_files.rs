//! `photon diff`, `apply` and `export` against real clouds.

use anyhow::Result;

use super::{
    Run,
    one_cloud::build_image,
    scripts::{run_script, script},
};

pub(super) async fn apply_changes_nothing_by_surprise(run: Run) -> Result<()> {
    script(run, "project_files/safety.sh").await
}

pub(super) async fn project_files_work_on_chainfire(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "project_files/safety.sh", vec![("METADATA", "chainfire".to_owned())]).await
}

pub(super) async fn random_projects_survive_export_and_apply(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "project_files/round_trips.sh", vec![("SEED", run.seed.to_string())]).await
}

pub(super) async fn killed_apply_is_finished_by_a_repeat(run: Run) -> Result<()> {
    script(run, "project_files/kills.sh").await
}

pub(super) async fn member_of_a_deleted_instance_heals(run: Run) -> Result<()> {
    script(run, "project_files/broken_members.sh").await
}

pub(super) async fn restored_resources_match_their_random_file(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "project_files/restores.sh", vec![("SEED", run.seed.to_string())]).await
}

pub(super) async fn restored_instance_is_the_same_and_copies_are_not(run: Run) -> Result<()> {
    script(run, "project_files/instances.sh").await
}

pub(super) async fn deleted_project_is_restored_into_another(run: Run) -> Result<()> {
    script(run, "project_files/other_projects.sh").await
}

pub(super) async fn deployments_of_the_shop_cost_no_request(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "project_files/deployments.sh").await
}

pub(super) async fn killed_deployment_leaves_no_member_drained(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "project_files/killed_deployments.sh").await
}

pub(super) async fn rebuild_replaces_only_the_boot_disk(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "project_files/rebuilds.sh").await
}

pub(super) async fn next_steps_of_up_work_in_any_order(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "project_files/next_steps.sh").await
}

pub(super) async fn files_adopt_and_rename_resources(run: Run) -> Result<()> {
    script(run, "project_files/takeovers.sh").await
}
