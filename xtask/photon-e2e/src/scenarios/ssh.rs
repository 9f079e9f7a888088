//! `photon node add`, `node replace` and `upgrade`, on hosts that are containers with systemd and `sshd`.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use super::{
    Run,
    installation::make_package,
    instances::guest::GuestFiles,
    mixed_versions::install,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

/// The commit of release 0.4.0 that its format was recorded with.
const FORMAT_5: &str = "1c11d4407edff55e1fdd262b1cf383b55d2107eb";
const DEBIAN_PACKAGES: &str = "--include=systemd-sysv,dbus,iproute2,nftables,procps,qemu-system-x86,qemu-utils,\
    openssh-server,openssh-client,sudo";

pub(super) async fn node_grows_to_three_and_nodes_are_replaced(run: Run) -> Result<()> {
    prepare(&run)?;
    script(run, "ssh/grow.sh").await
}

pub(super) async fn release_0_4_is_upgraded_with_one_command(run: Run) -> Result<()> {
    let release = cached_dir("photon-1c11d440", |dir| install(dir, FORMAT_5, "photon", "dev"))?;
    symlink(release, run.dir.join("release"))?;
    prepare(&run)?;
    script(run, "ssh/release.sh").await
}

pub(super) async fn upgrade_survives_bad_hosts_bad_packages_and_kills(run: Run) -> Result<()> {
    prepare(&run)?;
    script(run, "ssh/faults.sh").await
}

fn prepare(run: &Run) -> Result<()> {
    let debian = cached_dir("debian-bookworm-sshd", |dir| {
        let mut bootstrap = Command::new("mmdebstrap");
        bootstrap.args(["--quiet", "--variant=apt", DEBIAN_PACKAGES, "bookworm", "root"]);
        run_in_dir(dir, &mut bootstrap).map(drop)
    })?;
    symlink(debian, run.dir.join("debian"))?;
    let package = make_package("deb")?;
    let tarball = format!("photon-{}-linux-{}.tar.gz", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    symlink(package.with_file_name(tarball), run.dir.join("photon.tar.gz"))?;
    symlink(package, run.dir.join("photon.deb"))?;
    GuestFiles::build(run.dir.join("guest"))?.build_disk().map(drop)
}
