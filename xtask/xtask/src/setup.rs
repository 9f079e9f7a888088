//! Installs the system packages for building and testing, and compiles RocksDB once.
//!
//! Setup is idempotent, and quick when nothing is missing. As root on a Debian-like system it installs the
//! packages; otherwise it prints what to install. The daemons among them are peers for tests and benchmarks,
//! and are never started as system services.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::unistd::geteuid;
use xtask::{
    needs::{self, on_path},
    selection::Tier,
};

use crate::{progress, rocksdb, workspace};

/// Build dependencies: a C++ compiler and `ar` for RocksDB, and libclang for its bindings.
const BUILD: [&str; 2] = ["g++", "libclang-dev"];

/// Packages for benchmarks, in addition to those of [`needs::PROGRAMS`].
const BENCHMARKS: [&str; 4] = ["libnginx-mod-stream", "ovn-central", "ovn-host", "python3-libvirt"];

/// Packages for running virtual machines and reading their images.
const VIRTUAL_MACHINES: [&str; 4] = ["qemu-system-x86", "qemu-utils", "xz-utils", "zstd"];

/// Packages for running JavaScript clients.
const NODE: [&str; 2] = ["nodejs", "npm"];

/// Packages with the systemd units that they enable on installation.
const DAEMONS: [(&str, &str); 15] = [
    ("bind9", "named.service"),
    ("bird2", "bird.service"),
    ("caddy", "caddy.service"),
    ("docker.io", "docker.service"),
    ("docker.io", "docker.socket"),
    ("etcd-server", "etcd.service"),
    ("haproxy", "haproxy.service"),
    ("knot", "knot.service"),
    ("nginx", "nginx.service"),
    ("nsd", "nsd.service"),
    ("openvswitch-switch", "openvswitch-switch.service"),
    ("ovn-central", "ovn-central.service"),
    ("ovn-host", "ovn-host.service"),
    ("postgresql", "postgresql.service"),
    ("serf", "serf.service"),
];

/// This version must support the rustdoc JSON format of the workspace's Rust version.
const SEMVER_CHECKS_VERSION: &str = "0.52.0";

/// How much is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Enough to build and run.
    Build,
    /// Also the prerequisites of tests and benchmarks.
    Test,
}

/// Installs the missing prerequisites. If this user cannot, the error contains the command to run.
pub(crate) fn run(scope: Scope) -> Result<()> {
    let required: Vec<_> = match scope {
        Scope::Build => BUILD.to_vec(),
        Scope::Test => {
            // A Node.js from another source includes npm, and conflicts with Debian's.
            let has_node = on_path("npm");
            let programs = needs::PROGRAMS.iter().flat_map(|(_, packages)| packages.split(' '));
            let programs = programs.filter(|package| !(has_node && NODE.contains(package)));
            programs.chain(BUILD).chain(BENCHMARKS).collect::<BTreeSet<_>>().into_iter().collect()
        }
    };
    if on_path("dpkg-query") {
        ensure_installed(&required)?;
    } else {
        progress::print_line(&format!(
            "not a Debian-like system; install the equivalents of: {}",
            required.join(" ")
        ));
    }
    if scope == Scope::Test {
        add_toolchain_components()?;
    }
    Ok(())
}

/// Installs the prerequisites of a tier.
pub(crate) fn for_tier(tier: Tier) -> Result<()> {
    run(Scope::Test)?;
    rocksdb::build(false)?;
    if tier != Tier::Full {
        return Ok(());
    }
    if on_path(needs::MICROMAMBA) {
        xtask::peer_stores::install()?;
    } else {
        progress::print_line("scenarios with MinIO are skipped until micromamba is installed");
    }
    if needs::missing(&[needs::SEMVER_CHECKS])?.is_empty() {
        return Ok(());
    }
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", needs::SEMVER_CHECKS, "--version", SEMVER_CHECKS_VERSION]);
    // Optimizing the tool takes longer than running it unoptimized.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    cargo.env("CARGO_PROFILE_RELEASE_LTO", "off");
    workspace::run(&mut cargo)
}

/// Installs QEMU and its tools if this user can. The cloud also starts without them, and reports that they
/// are missing.
pub(crate) fn install_qemu() {
    let add = || {
        if on_path("dpkg-query") && geteuid().is_root() {
            ensure_installed(&VIRTUAL_MACHINES)
        } else {
            Ok(())
        }
    };
    if let Err(error) = add() {
        progress::print_line(&format!("continuing without QEMU: {error:#}"));
    }
}

fn ensure_installed(required: &[&'static str]) -> Result<()> {
    install(&missing(required)?)?;
    // apt may have removed an installed package: qemu-utils from backports conflicts with Debian's own QEMU.
    install(&missing(required)?)?;
    let still_missing = missing(required)?;
    ensure!(
        still_missing.is_empty(),
        "apt removes {} to install the other packages; install them together",
        still_missing.join(" ")
    );
    Ok(())
}

/// Returns the packages that are not installed.
fn missing(required: &[&'static str]) -> Result<Vec<&'static str>> {
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat=${db:Status-Status} ${Package}\n"])
        .args(required)
        .stderr(Stdio::null())
        .output()
        .context("dpkg-query cannot be started")?;
    let list = String::from_utf8_lossy(&output.stdout).into_owned();
    let installed: Vec<_> = list.lines().filter_map(|line| line.strip_prefix("installed ")).collect();
    Ok(required.iter().copied().filter(|package| !installed.contains(package)).collect())
}

fn install(packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let new_daemons = DAEMONS.iter().filter(|(package, _)| packages.contains(package));
    let daemons: Vec<_> = new_daemons.map(|(_, unit)| *unit).collect();
    let mut line =
        format!("sudo apt-get update && sudo apt-get install --no-install-recommends {}", packages.join(" "));
    if !daemons.is_empty() {
        line = format!("{line}\n    sudo systemctl disable --now {}", daemons.join(" "));
    }
    ensure!(geteuid().is_root(), "packages are missing; run:\n\n    {line}\n");
    progress::print_line(&format!("installing {}", packages.join(" ")));
    let guard = NoAutostartGuard::begin()?;
    apt(&["update", "-qq"])?;
    let mut arguments = vec!["install", "-y", "-qq", "--no-install-recommends"];
    arguments.extend(packages);
    apt(&arguments)?;
    guard.end()?;
    if !daemons.is_empty() && on_path("systemctl") {
        workspace::run(Command::new("systemctl").args(["disable", "--quiet"]).args(daemons))?;
    }
    Ok(())
}

fn apt(arguments: &[&str]) -> Result<()> {
    let mut apt = Command::new("apt-get");
    apt.args(arguments).env("DEBIAN_FRONTEND", "noninteractive").env(QUIET, "1").stdin(Stdio::null());
    let output = apt.output().context("apt-get cannot be started")?;
    if !output.status.success() {
        bail!("`apt-get {}` failed:\n{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// The environment variable by which [`POLICY`] recognizes our installations.
const QUIET: &str = "PHOTON_SETUP";
/// The `policy-rc.d` script. It does not affect other installations, even if it is left behind.
const POLICY: &str = "#!/bin/sh\n[ -z \"$PHOTON_SETUP\" ] || exit 101\n";

/// While this guard exists, installing a daemon does not start it (Debian Policy §9.11, `policy-rc.d`).
struct NoAutostartGuard {
    policy_file: Option<PathBuf>,
}

impl NoAutostartGuard {
    fn begin() -> Result<Self> {
        let file = Path::new("/usr/sbin/policy-rc.d");
        if fs::read_to_string(file).is_ok_and(|text| text != POLICY) {
            return Ok(Self { policy_file: None });
        }
        fs::write(file, POLICY)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o755))?;
        Ok(Self { policy_file: Some(file.to_owned()) })
    }

    fn end(mut self) -> Result<()> {
        self.policy_file.take().map_or(Ok(()), |file| Ok(fs::remove_file(file)?))
    }
}

impl Drop for NoAutostartGuard {
    fn drop(&mut self) {
        if let Some(file) = self.policy_file.take()
            && let Err(error) = fs::remove_file(&file)
        {
            progress::print_line(&format!("{} is left behind: {error}", file.display()));
        }
    }
}

/// Installs rustfmt and clippy, which the toolchain's minimal profile lacks.
fn add_toolchain_components() -> Result<()> {
    for (command, component) in needs::COMPONENTS {
        if !needs::missing(&[command])?.is_empty() {
            workspace::run(Command::new("rustup").args(["component", "add", component]))?;
        }
    }
    Ok(())
}
