//! A cluster in the middle of an upgrade from the last release that used a prerelease of openraft.

use std::{
    env,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{
    Run,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

const THIRD_RELEASE: &str = "f51685106a89f3ed66e7b97fc10cbc04c222d14b";

pub(super) async fn mixed_cluster_elects_transfers_changes_members_and_sends_snapshots(
    run: Run,
) -> Result<()> {
    symlink(third_release()?, run.dir.join("release"))?;
    script(run, "mixed_versions/flaredb.sh").await
}

/// Builds the release's FlareDB once, and returns the directory that has `bin/flaredb`.
pub(super) fn third_release() -> Result<PathBuf> {
    cached_dir("flaredb-f5168510", install_release)
}

fn install_release(dir: &Path) -> Result<()> {
    let checkout =
        env::var("PHOTON_CHECKOUT").context("PHOTON_CHECKOUT is not set; run `cargo xtask e2e`")?;
    let mut install = Command::new("cargo");
    install.args(["install", "--debug", "--locked", "--root=.", "--rev", THIRD_RELEASE]);
    install.args(["--git", &format!("file://{checkout}"), "flaredb-server"]);
    install.env_remove("CARGO_TARGET_DIR").env("CARGO_PROFILE_DEV_DEBUG", "0");
    run_in_dir(dir, &mut install).map(drop)
}
