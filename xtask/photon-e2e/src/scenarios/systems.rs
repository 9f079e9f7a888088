//! The systems that people bring to PlasmaVMC: how they are installed, moved, backed up, and managed by OpenTofu.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use super::{
    Run,
    instances::guest::Files,
    scripts::script,
    suites::{done, kept},
};

const OPENTOFU: &str =
    "create --yes --quiet --prefix ./env --channel conda-forge opentofu=1.11.5 terraform-provider-aws=6.46.0";

async fn with_small_guest(run: Run, path: &'static str) -> Result<()> {
    Files::make(run.folder.join("guest"))?.disk()?;
    script(run, path).await
}

pub(super) async fn backups_restore_here_and_in_a_new_cloud(run: Run) -> Result<()> {
    with_small_guest(run, "systems/backups.sh").await
}

pub(super) async fn guest_migrates_ten_times_and_outlives_failed_moves(run: Run) -> Result<()> {
    with_small_guest(run, "systems/moves.sh").await
}

pub(super) async fn guest_installs_itself_from_an_iso_and_shows_its_screen(run: Run) -> Result<()> {
    with_small_guest(run, "systems/iso.sh").await
}

pub(super) async fn states_are_true_after_panics_full_disks_and_held_volumes(run: Run) -> Result<()> {
    with_small_guest(run, "systems/states.sh").await
}

pub(super) async fn opentofu_applies_plans_and_destroys_the_example(run: Run) -> Result<()> {
    let tools = kept("opentofu-1.11.5-aws-6.46.0", |folder| {
        done(folder, Command::new("micromamba").args(OPENTOFU.split(' '))).map(drop)
    })?;
    symlink(tools.join("env"), run.folder.join("opentofu"))?;
    with_small_guest(run, "systems/opentofu.sh").await
}

pub(super) async fn debian_boots_by_bios_and_uefi_and_as_a_clone(run: Run) -> Result<()> {
    let make = concat!(env!("CARGO_MANIFEST_DIR"), "/src/scenarios/systems/make_debian.sh");
    let debian =
        kept("debian-trixie-guest", |folder| done(folder, Command::new("bash").arg(make)).map(drop))?;
    symlink(debian.join("debian.qcow2"), run.folder.join("debian.qcow2"))?;
    script(run, "systems/debian.sh").await
}
