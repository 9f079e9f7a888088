//! Compose applications, with Debian's Docker in a Debian guest.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use super::{
    Run,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

pub(super) async fn app_tutorial_runs_on_a_debian_without_docker(run: Run) -> Result<()> {
    with_guests(run, "apps/tutorial.sh").await
}

pub(super) async fn app_keeps_its_rows_through_deployments_and_failures(run: Run) -> Result<()> {
    with_guests(run, "apps/rows.sh").await
}

async fn with_guests(run: Run, path: &'static str) -> Result<()> {
    let built = cached_dir("debian-trixie-apps", |dir| {
        for name in ["make_guests.sh", "make_images.sh"] {
            let build_script = format!("{}/src/scenarios/apps/{name}", env!("CARGO_MANIFEST_DIR"));
            run_in_dir(dir, Command::new("bash").arg(build_script))?;
        }
        Ok(())
    })?;
    symlink(built, run.dir.join("built"))?;
    script(run, path).await
}
