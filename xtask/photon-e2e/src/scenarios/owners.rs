//! Resources know their owners and users across services, and a site is one record.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use super::{
    Run,
    scripts::{run_script, script},
    suites::{cached_dir, run_in_dir},
};

const OCTODNS: &str = "install octodns==1.22.0 octodns-bind==1.1.0";
const OPENTOFU: &str = "create --yes --quiet --prefix ./env --channel conda-forge opentofu=1.11.5 \
                        terraform-provider-openstack=1.31.0";

pub(super) async fn owned_and_used_resources_cannot_be_deleted(run: Run) -> Result<()> {
    script(run, "owners/references.sh").await
}

pub(super) async fn cleanup_in_other_services_survives_crashes(run: Run) -> Result<()> {
    script(run, "owners/crashes.sh").await
}

pub(super) async fn owners_are_enforced_on_chainfire(run: Run) -> Result<()> {
    script_on_chainfire(run, "owners/references.sh").await
}

pub(super) async fn cleanup_survives_crashes_on_chainfire(run: Run) -> Result<()> {
    script_on_chainfire(run, "owners/crashes.sh").await
}

async fn script_on_chainfire(run: Run, path: &'static str) -> Result<()> {
    run_script(run.dir.clone(), path, vec![("METADATA", "chainfire".to_owned())]).await
}

pub(super) async fn site_changes_keep_pages_protected(run: Run) -> Result<()> {
    script(run, "owners/site.sh").await
}

pub(super) async fn site_certificate_follows_its_names_and_the_ca(run: Run) -> Result<()> {
    script(run, "owners/site_certificate.sh").await
}

pub(super) async fn random_use_with_crashes_leaves_nothing_behind(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "owners/churn.sh", vec![("SEED", run.seed.to_string())]).await
}

pub(super) async fn octodns_syncs_a_zone_around_a_site(run: Run) -> Result<()> {
    let tools = cached_dir("octodns-1.22.0-bind-1.1.0", |dir| {
        run_in_dir(dir, Command::new("python3").args(["-m", "venv", "venv"]))?;
        run_in_dir(dir, Command::new(dir.join("venv/bin/pip")).args(OCTODNS.split(' '))).map(drop)
    })?;
    symlink(tools.join("venv"), run.dir.join("octodns"))?;
    script(run, "owners/octodns.sh").await
}

pub(super) async fn opentofu_creates_plans_and_destroys_a_load_balancer(run: Run) -> Result<()> {
    let tools = cached_dir("opentofu-1.11.5-openstack-1.31.0", |dir| {
        run_in_dir(dir, Command::new("micromamba").args(OPENTOFU.split(' '))).map(drop)
    })?;
    symlink(tools.join("env"), run.dir.join("opentofu"))?;
    script(run, "owners/opentofu.sh").await
}
