//! Puts the system packages on the machine that building and testing need, and compiles RocksDB once.
//!
//! Idempotent, and quick when nothing is missing. As root on a Debian-like system it installs; everywhere else it says
//! exactly what to type. The daemons among the packages are peers for tests and benchmarks: they are never started as
//! services of this machine.

use std::{
    collections::BTreeSet,
    env, fs,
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

/// What a build needs: a C++ compiler and `ar` for RocksDB, libclang for its bindings.
const BUILD: [&str; 2] = ["g++", "libclang-dev"];

/// What benchmarks need besides the packages of [`needs::PROGRAMS`].
const BENCHMARKS: [&str; 4] = ["libnginx-mod-stream", "ovn-central", "ovn-host", "python3-libvirt"];

/// What virtual machines run in, and what their images are read with.
const VIRTUAL_MACHINES: [&str; 4] = ["qemu-system-x86", "qemu-utils", "xz-utils", "zstd"];

/// What runs clients that are written in JavaScript.
const NODE: [&str; 2] = ["nodejs", "npm"];

/// What packages would have the machine start: a package, and a unit of systemd's.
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

/// It must support the rustdoc JSON format of the workspace's Rust version.
const SEMVER_CHECKS_VERSION: &str = "0.51.0";

/// How much is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Enough to build and run.
    Build,
    /// Everything that the tests and benchmarks ask for as well.
    Test,
}

/// Installs what is missing.
///
/// # Errors
/// When something is missing that this user cannot install; the message is the line to type.
pub(crate) fn run(scope: Scope) -> Result<()> {
    let wanted: Vec<_> = match scope {
        Scope::Build => BUILD.to_vec(),
        Scope::Test => {
            // Node.js from elsewhere brings npm along, and does not go together with Debian's.
            let has_node = on_path("npm");
            let programs = needs::PROGRAMS.iter().flat_map(|(_, packages)| packages.split(' '));
            let programs = programs.filter(|package| !(has_node && NODE.contains(package)));
            programs.chain(BUILD).chain(BENCHMARKS).collect::<BTreeSet<_>>().into_iter().collect()
        }
    };
    if on_path("dpkg-query") {
        provide(&wanted)?;
    } else {
        progress::say(&format!(
            "not a Debian-like system; needed are the equivalents of: {}",
            wanted.join(" ")
        ));
    }
    if scope == Scope::Test {
        add_toolchain_components()?;
    }
    if env::var_os("ROCKSDB_LIB_DIR").is_none() {
        rocksdb::build()?;
    }
    Ok(())
}

/// Installs the prerequisites of a tier.
pub(crate) fn for_tier(tier: Tier) -> Result<()> {
    run(Scope::Test)?;
    if tier != Tier::Full || needs::missing(&[needs::SEMVER_CHECKS])?.is_empty() {
        return Ok(());
    }
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", needs::SEMVER_CHECKS, "--version", SEMVER_CHECKS_VERSION]);
    // Optimizing the tool takes longer than running it unoptimized.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    cargo.env("CARGO_PROFILE_RELEASE_LTO", "off");
    workspace::run(&mut cargo)
}

/// Installs what virtual machines need, if this user can. The cloud starts without it as well, and says so.
pub(crate) fn add_virtual_machines() {
    let add = || {
        if on_path("dpkg-query") && geteuid().is_root() { provide(&VIRTUAL_MACHINES) } else { Ok(()) }
    };
    if let Err(error) = add() {
        progress::say(&format!("going on without QEMU: {error:#}"));
    }
}

/// Installs those that are missing.
fn provide(wanted: &[&'static str]) -> Result<()> {
    install(&missing(wanted)?)?;
    // apt may have removed one that was there: a qemu-utils from backports does not go with Debian's own QEMU.
    install(&missing(wanted)?)?;
    let left = missing(wanted)?;
    ensure!(
        left.is_empty(),
        "apt removes {} to install the other packages; install them together",
        left.join(" ")
    );
    Ok(())
}

/// Which of `wanted` dpkg does not have.
fn missing(wanted: &[&'static str]) -> Result<Vec<&'static str>> {
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat=${db:Status-Status} ${Package}\n"])
        .args(wanted)
        .stderr(Stdio::null())
        .output()
        .context("dpkg-query cannot be started")?;
    let list = String::from_utf8_lossy(&output.stdout).into_owned();
    let installed: Vec<_> = list.lines().filter_map(|line| line.strip_prefix("installed ")).collect();
    Ok(wanted.iter().copied().filter(|package| !installed.contains(package)).collect())
}

fn install(packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let of_new = DAEMONS.iter().filter(|(package, _)| packages.contains(package));
    let daemons: Vec<_> = of_new.map(|(_, unit)| *unit).collect();
    let mut line =
        format!("sudo apt-get update && sudo apt-get install --no-install-recommends {}", packages.join(" "));
    if !daemons.is_empty() {
        line = format!("{line}\n    sudo systemctl disable --now {}", daemons.join(" "));
    }
    ensure!(geteuid().is_root(), "packages are missing; type:\n\n    {line}\n");
    progress::say(&format!("installing {}", packages.join(" ")));
    let quiet = QuietServices::begin()?;
    apt(&["update", "-qq"])?;
    let mut arguments = vec!["install", "-y", "-qq", "--no-install-recommends"];
    arguments.extend(packages);
    apt(&arguments)?;
    quiet.end()?;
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

/// Says to [`POLICY`] that a package is installed by us.
const QUIET: &str = "PHOTON_SETUP";
/// Harmless to everybody else, should it be left behind.
const POLICY: &str = "#!/bin/sh\n[ -z \"$PHOTON_SETUP\" ] || exit 101\n";

/// While it exists, installing a daemon does not start it (Debian Policy §9.11, `policy-rc.d`).
struct QuietServices {
    made: Option<PathBuf>,
}

impl QuietServices {
    fn begin() -> Result<Self> {
        let file = Path::new("/usr/sbin/policy-rc.d");
        if fs::read_to_string(file).is_ok_and(|text| text != POLICY) {
            return Ok(Self { made: None });
        }
        fs::write(file, POLICY)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o755))?;
        Ok(Self { made: Some(file.to_owned()) })
    }

    fn end(mut self) -> Result<()> {
        self.made.take().map_or(Ok(()), |file| Ok(fs::remove_file(file)?))
    }
}

impl Drop for QuietServices {
    fn drop(&mut self) {
        if let Some(file) = self.made.take()
            && let Err(error) = fs::remove_file(&file)
        {
            progress::say(&format!("{} is left behind: {error}", file.display()));
        }
    }
}

/// Format and lint come with the toolchain, but not with its minimal profile.
fn add_toolchain_components() -> Result<()> {
    for (command, component) in needs::COMPONENTS {
        if !needs::missing(&[command])?.is_empty() {
            workspace::run(Command::new("rustup").args(["component", "add", component]))?;
        }
    }
    Ok(())
}
