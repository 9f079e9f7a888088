//! Project rules that the compiler does not check: dependencies between crates, licences and sources, file
//! conventions, the manual, compatibility with releases, and that committed build products match their sources.
//!
//! Each rule is a function that returns findings. A finding gives the location, the problem and the fix.

mod dependencies;
mod ebpf;
mod features;
mod files;
mod manual;
mod released;
mod settings;
mod supply;
mod targets;

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use xtask::needs;

use crate::{progress, release, workspace};

/// The compiler version is pinned, because another would produce different eBPF objects.
pub(crate) const EBPF_NEEDS: &[&str] = &["clang-14", "llvm-strip-14", "/usr/include/bpf/bpf_helpers.h"];

/// Checks all rules and prints every finding. Fails if there is any.
pub(crate) fn run() -> Result<()> {
    workspace_rules()?;
    let missing = needs::missing(EBPF_NEEDS)?;
    if missing.is_empty() {
        return ebpf();
    }
    progress::print_line(&format!(
        "skipped the check of eBPF objects; enable with: {}",
        needs::remedy(&missing)
    ));
    Ok(())
}

/// The rules that need only the toolchain.
pub(crate) fn workspace_rules() -> Result<()> {
    let metadata = workspace::metadata()?;
    let mut findings = dependencies::check(&metadata)?;
    findings.extend(features::check(&metadata)?);
    findings.extend(supply::check(&metadata)?);
    findings.extend(files::check(workspace::root())?);
    findings.extend(manual::check(workspace::root())?);
    findings.extend(release::check(workspace::root(), &metadata)?);
    findings.extend(released::check(workspace::root())?);
    findings.extend(settings::check(workspace::root())?);
    findings.extend(targets::check(&metadata)?);
    report(&findings)
}

/// Records the current messages, flags, settings, crates and feature level as released.
pub(crate) fn record(root: &Path) -> Result<()> {
    release::record(root, &workspace::metadata()?)?;
    released::record(root)
}

/// The committed eBPF objects match their sources.
pub(crate) fn ebpf() -> Result<()> {
    report(&ebpf::check(workspace::root())?)
}

/// The only Python that the product ships.
const GUEST_PROGRAM: &str = "photon/photon-project-file/guest";

/// Lints the shell and Python scripts.
pub(crate) fn scripts() -> Result<()> {
    let root = workspace::root();
    let lint = |program, extension, extra_files: &[&str]| {
        let files = files::sources(root, extension)?;
        let files = files.iter().map(|file| file.strip_prefix(root).unwrap_or(file));
        workspace::run(Command::new(program).args(files).args(extra_files).current_dir(root))
    };
    lint("shellcheck", "sh", &[".ci/run"])?;
    lint("pyflakes3", "py", &[])?;
    let mypy = ["--strict", "--cache-dir=/dev/null", GUEST_PROGRAM];
    workspace::run(Command::new("mypy").args(mypy).current_dir(root))
}

fn report(findings: &[String]) -> Result<()> {
    findings.iter().for_each(|finding| progress::print_line(finding));
    ensure!(findings.is_empty(), "{} findings; the first: {}", findings.len(), findings[0]);
    Ok(())
}
