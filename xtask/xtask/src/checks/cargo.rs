//! The stages that consist of one Cargo command: format, clippy, doc tests and docs.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{relay, workspace};

/// The arguments that [`clippy`] passes after `--`, encoded as `cargo clippy` does.
const CLIPPY_ARGS: &str = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";

/// The parts of `photon-e2e` and `photon-fuzz` that the gate checks but does not build.
const OPTIONAL_PARTS: &str = "--features=photon-e2e/bench,photon-e2e/containers,photon-fuzz/driver";

pub(super) fn format() -> Result<()> {
    cargo(&["fmt", "--all", "--check"])
}

pub(super) fn doc_tests() -> Result<()> {
    let arguments = ["test", "--locked", "--workspace", "--doc", "--no-fail-fast"];
    relay::run_quietly(workspace::cargo()?.args(arguments))
}

fn cargo(arguments: &[&str]) -> Result<()> {
    workspace::run(workspace::cargo()?.args(arguments))
}

pub(super) fn clippy() -> Result<()> {
    cargo(&[
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        OPTIONAL_PARTS,
        "--keep-going",
        "--",
        "-D",
        "warnings",
    ])
}

/// Returns the path of `clippy-driver`, if it is installed.
fn clippy_driver() -> Option<PathBuf> {
    let output = Command::new("rustc").args(["--print", "sysroot"]).output().ok()?;
    let driver = Path::new(String::from_utf8(output.stdout).ok()?.trim()).join("bin/clippy-driver");
    driver.exists().then_some(driver)
}

/// Builds the docs from clippy's artifacts. With another compiler or other arguments, Cargo would check
/// everything again.
///
/// Each crate gets its own output directory. In a shared one, every crate rewrites the index of all the
/// others, which takes ten times as long as documenting the crate.
pub(super) fn docs() -> Result<()> {
    let mut cargo = doc_command()?;
    cargo.env("RUSTDOC", workspace::root().join("xtask/xtask/src/rustdoc.sh"));
    cargo.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    workspace::run(cargo.arg("--keep-going"))
}

/// `cargo doc` for the workspace, reusing clippy's artifacts.
pub(super) fn doc_command() -> Result<Command> {
    let mut cargo = cargo_with_clippy_driver()?;
    cargo.args(["doc", "--locked", "--workspace", "--no-deps", OPTIONAL_PARTS, "--document-private-items"]);
    Ok(cargo)
}

/// `cargo check` for all targets of the workspace, reusing clippy's artifacts.
pub(super) fn check_command() -> Result<Command> {
    let mut cargo = cargo_with_clippy_driver()?;
    cargo.args(["check", "--locked", "--workspace", "--all-targets", OPTIONAL_PARTS]);
    Ok(cargo)
}

fn cargo_with_clippy_driver() -> Result<Command> {
    let mut cargo = workspace::cargo()?;
    if let Some(driver) = clippy_driver() {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", driver).env("CLIPPY_ARGS", CLIPPY_ARGS);
    }
    Ok(cargo)
}
