//! Instances under KVM, even if the test host has none.
//!
//! QEMU's emulator implements AMD's virtualization extensions, so a Debian system that it runs has a real
//! `/dev/kvm`. That shows neither the speed of KVM nor its behavior on Intel CPUs.

use std::{os::unix::fs::symlink, path::Path, process::Command};

use anyhow::Result;
use xtask::package;

use super::{
    Run,
    instances::guest::GuestFiles,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};
use crate::cloud::binary;

const BUILD_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/scenarios/kvm_host/build.sh");
const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

pub(super) async fn package_runs_guests_under_kvm_on_debian_13(run: Run) -> Result<()> {
    let build = |dir: &Path| run_in_dir(dir, Command::new("bash").arg(BUILD_SCRIPT)).map(drop);
    symlink(cached_dir("debian-trixie-kvm-host", build)?, run.dir.join("debian"))?;
    let version = env!("CARGO_PKG_VERSION");
    let built = package::write(&binary("photon")?, Path::new(WORKSPACE), version, &run.dir.join("package"))?;
    symlink(built.package, run.dir.join("photon.deb"))?;
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, "kvm_host/guests.sh").await
}
