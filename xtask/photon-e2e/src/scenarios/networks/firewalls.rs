//! PrismNET beside Debian's ufw and firewalld.

use std::{os::unix::fs::symlink, process::Command};

use anyhow::Result;

use crate::scenarios::{
    Run,
    scripts::script,
    suites::{cached_dir, run_in_dir},
};

/// The packages are only unpacked, because installing firewalld would enable it on this host.
const UNPACK: &str = "apt-get -qq download ufw firewalld python3-firewall python3-nftables python3-dbus \
        python3-gi gir1.2-glib-2.0 libgirepository-1.0-1
    mkdir -p usr/lib
    ln -s usr/lib lib
    for package in *.deb; do
        dpkg-deb --fsys-tarfile $package | tar -x --keep-directory-symlink
    done";

pub(in crate::scenarios) async fn networks_work_beside_ufw_and_firewalld(run: Run) -> Result<()> {
    let packages = cached_dir("host-firewalls", |dir| {
        run_in_dir(dir, Command::new("sh").args(["-ec", UNPACK])).map(drop)
    })?;
    symlink(packages, run.dir.join("packages"))?;
    script(run, "networks/firewalls.sh").await
}
