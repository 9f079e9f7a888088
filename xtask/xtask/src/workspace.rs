//! Workspace paths, build outputs, and Cargo with our build environment.
//!
//! Commands build in the [mirror](crate::mirror). If `CARGO_TARGET_DIR` is set, they build the checkout into
//! that directory instead.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::{LazyLock, OnceLock},
};

use anyhow::{Context as _, Result, bail};
use cargo_metadata::{Metadata, MetadataCommand, Package};
use clap::ValueEnum as _;
use xtask::{cache, process::output, selection::Service};

use crate::{mirror::Mirror, progress, relay};

/// The package that gives all dependencies the features of `--workspace`.
pub(crate) const FEATURES_PACKAGE: &str = "photon-features";

/// Locked until this process ends.
static MIRROR: OnceLock<Mirror> = OnceLock::new();

/// The build-time variable from which binaries take their commit.
const COMMIT_VARIABLE: &str = "PHOTON_COMMIT";

/// The checkout's commit when it was mirrored. The mirror has no Git repository to read it from.
static MIRRORED_COMMIT: OnceLock<String> = OnceLock::new();

/// Updates the mirror and makes it the [`root`] for the rest of this process.
pub(crate) fn enter_mirror() -> Result<()> {
    if chosen_target().is_none() && MIRROR.get().is_none() {
        let mirror = Mirror::open(&cache::dir()?.join("build"), checkout())?;
        MIRROR.get_or_init(|| mirror);
        if let Some(commit) = head_commit() {
            MIRRORED_COMMIT.get_or_init(|| commit);
        }
    }
    Ok(())
}

fn head_commit() -> Option<String> {
    let mut git = Command::new("git");
    git.args(["--git-dir=.git", "rev-parse", "HEAD"]).current_dir(checkout());
    Some(output(&mut git).ok()?.trim().to_owned())
}

/// Copies expected results from the mirror to the checkout, if `UPDATE_EXPECT` made the tests rewrite them.
pub(crate) fn keep_updated_expectations() -> Result<()> {
    let mirror = MIRROR.get().filter(|_| env::var_os("UPDATE_EXPECT").is_some());
    mirror.map_or(Ok(()), |mirror| mirror.copy_back(checkout()))
}

/// The root of the sources that are built and tested.
pub(crate) fn root() -> &'static Path {
    MIRROR.get().map_or_else(checkout, |mirror| &mirror.source)
}

/// The clone in which the command was run.
pub(crate) fn checkout() -> &'static Path {
    // The clone may have been moved since this program was compiled.
    static MANIFEST: LazyLock<PathBuf> = LazyLock::new(|| {
        env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into()).into()
    });
    MANIFEST.ancestors().nth(2).unwrap_or(&MANIFEST)
}

fn chosen_target() -> Option<PathBuf> {
    env::var_os("CARGO_TARGET_DIR").filter(|dir| !dir.is_empty()).map(|dir| checkout().join(dir))
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    MIRROR.get().map_or_else(artifacts, |mirror| mirror.target.clone())
}

/// The checkout's own target directory, for outputs that outlive the command. Other clones cannot overwrite
/// them there.
pub(crate) fn artifacts() -> PathBuf {
    chosen_target().unwrap_or_else(|| checkout().join("target"))
}

/// The environment variables for every Cargo command of a profile.
pub(crate) fn build_environment(release: bool) -> Result<Vec<(&'static str, PathBuf)>> {
    // Keep the build time out of the binaries, so that images are reproducible.
    let mut variables = vec![("SOURCE_DATE_EPOCH", PathBuf::from("0"))];
    // Scenarios inherit the variable, so their calls of xtask find the binaries up to date.
    if env::var_os(COMMIT_VARIABLE).is_none_or(|commit| commit.is_empty()) {
        variables.extend(MIRRORED_COMMIT.get().map(|commit| (COMMIT_VARIABLE, PathBuf::from(commit))));
    }
    if !crate::rocksdb::is_provided()? {
        let library = crate::rocksdb::library_dir(&metadata()?, release)?;
        if library.join(crate::rocksdb::LIBRARY).exists() {
            variables.push(("ROCKSDB_LIB_DIR", library));
            variables.push(("ROCKSDB_STATIC", PathBuf::from("1")));
        }
    }
    Ok(variables)
}

/// cargo at the root of the workspace, for the development profile.
pub(crate) fn cargo() -> Result<Command> {
    cargo_for_profile(false)
}

/// cargo at the root of the workspace, with [`build_environment`]. Compiles the profile's RocksDB if needed.
pub(crate) fn cargo_for_profile(release: bool) -> Result<Command> {
    crate::rocksdb::build(release)?;
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root());
    // The variables that `cargo run` set for xtask would make Cargo rebuild everything.
    for (name, _) in env::vars_os() {
        let name_text = name.to_string_lossy();
        if name_text.starts_with("CARGO_PKG_") || name_text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    cargo.envs(build_environment(release)?).env("CARGO_TARGET_DIR", target());
    if env::var_os("MALLOC_CONF").is_none() {
        // rustc allocates with jemalloc, and compiles faster in huge pages.
        cargo.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    if progress::is_in_stage() {
        // The relay reads the progress bar, which cargo otherwise draws only on a terminal.
        cargo.env("CARGO_TERM_PROGRESS_WHEN", "always");
        cargo.env("CARGO_TERM_PROGRESS_WIDTH", "120");
        cargo.env("CARGO_TERM_COLOR", "never");
    }
    Ok(cargo)
}

/// Returns Cargo's arguments that select `packages`, and share all artifacts with `--workspace`.
pub(crate) fn select<'a>(packages: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let packages = packages.into_iter().chain([FEATURES_PACKAGE]);
    packages.map(|package| format!("--package={package}")).collect()
}

/// Runs a command, and fails unless it exits successfully.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    if progress::is_in_stage() {
        return relay::run(command, relay::classify_cargo);
    }
    let name = command.get_program().to_string_lossy().into_owned();
    let status = command.status().with_context(|| format!("{name} cannot be started"))?;
    check_status(command, status)
}

/// Turns an unsuccessful exit into an error that names the command.
pub(crate) fn check_status(command: &Command, status: ExitStatus) -> Result<()> {
    if !status.success() {
        let name = command.get_program().display();
        let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy()).collect();
        bail!("`{name} {}` failed ({status})", arguments.join(" "));
    }
    Ok(())
}

/// Returns `cargo metadata` for the workspace and its dependencies.
pub(crate) fn metadata() -> Result<Metadata> {
    MetadataCommand::new()
        .current_dir(root())
        .other_options(vec!["--locked".to_owned()])
        .exec()
        .context("cargo metadata failed")
}

/// A crate belongs to the service whose directory contains it.
pub(crate) fn service_of(metadata: &Metadata, package: &Package) -> Service {
    let path = package.manifest_path.strip_prefix(&metadata.workspace_root).ok();
    path.and_then(|path| Service::from_str(path.iter().next()?, false).ok()).unwrap_or(Service::Photon)
}

/// Finds the locked package with this name.
pub(crate) fn package<'a>(metadata: &'a Metadata, name: &str) -> Result<&'a Package> {
    metadata
        .packages
        .iter()
        .find(|package| package.name.as_str() == name)
        .with_context(|| format!("{name} is not in Cargo.lock"))
}
