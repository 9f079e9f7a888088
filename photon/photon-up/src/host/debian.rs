//! Installs Debian packages, and assembles them from a tarball or from the installed files.

use std::{
    fs,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::output::remark;

use super::installation::{copy, list_files};
use crate::{
    files::{PUBLIC_MODE, write},
    install::{command_output, run_command},
};

/// The Debian package in a package's directory.
pub(super) const FILE: &str = "package.deb";
const NAME: &str = "photon";
/// Where a tarball has the control file and the maintainer scripts.
const CONTROL_DIR: &str = "share/photon/debian";
/// How long another installation, such as an unattended upgrade, may hold dpkg's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn is_available() -> bool {
    run_command("dpkg-query", &["--show", "dpkg"]).is_ok()
}

pub(super) fn owns(file: &Path) -> bool {
    let owners = command_output("dpkg-query", &["--search", &file.display().to_string()]);
    owners.is_ok_and(|owners| owners.lines().any(|line| line.starts_with(&format!("{NAME}: "))))
}

/// Fails if the package neither is a Debian package nor can become one.
pub(super) fn check(package: &Path) -> Result<()> {
    ensure!(
        package.join(FILE).exists() || package.join("tree").join(CONTROL_DIR).is_dir(),
        "this host has the Debian package, which this tarball cannot replace"
    );
    Ok(())
}

/// Lists the installed package's paths, relative to `/usr`.
pub(super) fn installed_files() -> Result<Vec<PathBuf>> {
    let listing = command_output("dpkg-query", &["--listfiles", NAME])?;
    Ok(listing.lines().filter_map(|path| path.strip_prefix("/usr/")).map(PathBuf::from).collect())
}

/// Copies the installed package's control file and scripts into a tree.
pub(super) fn save_control_files(tree: &Path) -> Result<()> {
    let dir = tree.join(CONTROL_DIR);
    fs::create_dir_all(&dir)?;
    let status = command_output("dpkg-query", &["--status", NAME])?;
    let is_state = |line: &&str| line.starts_with("Status:") || line.starts_with("Config-Version:");
    let control: String = status.split_inclusive('\n').filter(|line| !is_state(line)).collect();
    write(&dir.join("control"), &control, PUBLIC_MODE)?;
    let names = command_output("dpkg-query", &["--control-list", NAME])?;
    for name in names.lines().filter(|name| name.starts_with("pre") || name.starts_with("post")) {
        write(&dir.join(name), &command_output("dpkg-query", &["--control-show", NAME, name])?, 0o755)?;
    }
    Ok(())
}

/// Builds [`FILE`] from the package's tree, unless it exists.
pub(super) fn assemble(package: &Path) -> Result<PathBuf> {
    let file = package.join(FILE);
    if file.exists() {
        return Ok(file);
    }
    let tree = package.join("tree");
    let root = package.join("root");
    for name in list_files(&tree)? {
        let target = match name.strip_prefix(CONTROL_DIR) {
            Ok(control_file) => root.join("DEBIAN").join(control_file),
            Err(_) => root.join("usr").join(&name),
        };
        copy(&tree.join(&name), &target)?;
        if name.extension().is_some_and(|extension| extension == "service") {
            let unit = fs::read_to_string(&target)?.replace("/usr/local/bin/", "/usr/bin/");
            write(&target, &unit, PUBLIC_MODE)?;
        }
    }
    for dir in ["etc/photon", "var/lib/photon"] {
        fs::create_dir_all(root.join(dir))?;
    }
    let temp_file = file.with_added_extension("new");
    let [source, target] = [&root, &temp_file].map(|path| path.display().to_string());
    run_command("dpkg-deb", &["-Znone", "--root-owner-group", "--build", &source, &target])?;
    fs::remove_dir_all(root)?;
    fs::rename(temp_file, &file)?;
    Ok(file)
}

/// Installs the package, and nothing else.
pub(super) fn install(package: &Path) -> Result<()> {
    let file = assemble(package)?.display().to_string();
    let started = Instant::now();
    loop {
        // The message about the lock is translated.
        match run_command("env", &["LC_ALL=C", "dpkg", "--install", &file]) {
            Err(error) if error.to_string().contains("locked by") && started.elapsed() < LOCK_TIMEOUT => {
                sleep(RETRY_INTERVAL);
            }
            result => return result.context("the package was not installed"),
        }
    }
}

/// Installs the package with those that it recommends, such as QEMU, if the host can fetch them.
pub(super) fn install_with_recommended(package: &Path) -> Result<()> {
    let file = assemble(package)?.display().to_string();
    let lock_timeout = format!("DPkg::Lock::Timeout={}", LOCK_TIMEOUT.as_secs());
    let apt = ["DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "--option", &lock_timeout];
    let options = ["--yes", "--no-remove", "--reinstall", "--allow-downgrades", &file];
    if let Err(error) = run_command("env", &[apt, options].concat()) {
        let message = error.to_string();
        let cause = message.lines().last().unwrap_or_default();
        remark(&format!("warning: apt did not install the recommended packages, such as QEMU: {cause}"));
        return install(package);
    }
    Ok(())
}
