//! Services of earlier releases, which are built from the checkout's history, beside or before today's.

use std::{
    env,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{
    Run,
    instances::guest::GuestFiles,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

/// The last release that used a prerelease of openraft.
const THIRD_RELEASE: &str = "f51685106a89f3ed66e7b97fc10cbc04c222d14b";
/// The last release that did not confine QEMU.
pub(super) const FOURTH_RELEASE: &str = "561158413a63f31df6691a5bcca648e2baf218fa";
/// Release 0.4.0.
const FIFTH_RELEASE: &str = "2be3872777227ebf7bfb55ddf073c4e0c0f22b1b";

pub(super) async fn mixed_cluster_elects_transfers_changes_members_and_sends_snapshots(
    run: Run,
) -> Result<()> {
    symlink(third_release()?, run.dir.join("release"))?;
    script(run, "mixed_versions/flaredb.sh").await
}

pub(super) async fn guests_of_the_last_release_are_adopted_without_a_restart(run: Run) -> Result<()> {
    let release =
        cached_dir("plasmavmc-56115841", |dir| install(dir, FOURTH_RELEASE, "plasmavmc-server", "dev"))?;
    symlink(release, run.dir.join("release"))?;
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, "mixed_versions/plasmavmc.sh").await
}

/// Builds the release's FlareDB once, and returns the directory that has `bin/flaredb`.
pub(super) fn third_release() -> Result<PathBuf> {
    cached_dir("flaredb-f5168510", |dir| install(dir, THIRD_RELEASE, "flaredb-server", "dev"))
}

/// Builds the FlareDB of release 0.4.0 once, with this program's profile, and returns its binary.
pub(crate) fn fifth_release_flaredb() -> Result<PathBuf> {
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    let name = format!("flaredb-2be38727-{profile}");
    let dir = cached_dir(&name, |dir| install(dir, FIFTH_RELEASE, "flaredb-server", profile))?;
    Ok(dir.join("bin/flaredb"))
}

/// Builds a package at a commit of the checkout, and puts its programs into `dir/bin`.
pub(super) fn install(dir: &Path, commit: &str, package: &str, profile: &str) -> Result<()> {
    let checkout =
        env::var("PHOTON_CHECKOUT").context("PHOTON_CHECKOUT is not set; run `cargo xtask e2e`")?;
    let mut install = Command::new("cargo");
    install.args(["install", "--profile", profile, "--locked", "--root=.", "--rev", commit]);
    install.args(["--git", &format!("file://{checkout}"), package]);
    install.env_remove("CARGO_TARGET_DIR").env("CARGO_PROFILE_DEV_DEBUG", "0").env("PHOTON_COMMIT", commit);
    run_in_dir(dir, &mut install).map(drop)
}
