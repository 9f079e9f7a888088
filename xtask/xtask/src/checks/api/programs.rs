//! Type-checks the last release's integration tests and examples, unchanged, against today's crates.
//!
//! They stand for the programs of users. Each is compiled in the release's source tree, so the files that it
//! includes by path are the release's too. Its dependencies are the metadata files of today's `cargo check`.
//! Calling rustc directly reuses those; in a second workspace, Cargo would check every crate again.

use std::{
    collections::BTreeSet,
    io::BufReader,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use cargo_metadata::{Artifact, Dependency, DependencyKind, Message, MetadataCommand, Package, Target};
use tempfile::{NamedTempFile, TempDir};

use crate::{progress, relay};

/// A library or procedural macro of today's build.
#[derive(Debug)]
pub(super) struct Library {
    package: Package,
    /// The name of the crate in Rust code.
    name: String,
    features: Vec<String>,
    file: PathBuf,
}

impl Library {
    /// Path dependencies have no version requirement, so today's version satisfies them.
    fn satisfies(&self, dependency: &Dependency) -> bool {
        self.package.name.as_str() == dependency.name && dependency.req.matches(&self.package.version)
    }
}

/// Runs a `cargo check` command in `source`, and returns the libraries that it checked.
pub(super) fn build_libraries(mut cargo: Command, source: &Path) -> Result<Vec<Library>> {
    let messages = NamedTempFile::new()?;
    cargo.arg("--message-format=json-render-diagnostics").current_dir(source);
    relay::run_with_stdout(&mut cargo, Some(messages.reopen()?), relay::classify_cargo)?;

    // Without all features, the metadata would lack the optional dependencies that the command enables.
    let options = ["--all-features".to_owned()];
    let metadata = MetadataCommand::new().current_dir(source).other_options(options).exec()?;
    let mut libraries = Vec::new();
    for message in Message::parse_stream(BufReader::new(messages)) {
        let Message::CompilerArtifact(artifact) = message? else { continue };
        let Some(file) = library_file(&artifact) else { continue };
        let package = metadata[&artifact.package_id].clone();
        libraries.push(Library { package, name: artifact.target.name, features: artifact.features, file });
    }
    Ok(libraries)
}

/// Returns the file to pass to `--extern`. A library with an `.rlib` was compiled for a build script or a macro,
/// and its types differ from those of the checked one.
fn library_file(artifact: &Artifact) -> Option<PathBuf> {
    let [file] = artifact.filenames.as_slice() else { return None };
    let target = &artifact.target;
    let is_library = target.is_lib() || target.is_rlib() || target.is_proc_macro();
    (is_library && !artifact.profile.test).then(|| file.clone().into())
}

/// Fails if a test or an example of `crates` in the source tree `release` does not compile with `libraries`.
pub(super) fn check(release: &Path, crates: &BTreeSet<String>, libraries: &[Library]) -> Result<()> {
    let metadata = MetadataCommand::new().current_dir(release).no_deps().exec()?;
    let mut programs = Vec::new();
    for package in metadata.packages.iter().filter(|package| crates.contains(package.name.as_str())) {
        let targets = package.targets.iter().filter(|target| target.is_test() || target.is_example());
        programs.extend(targets.map(|target| (package, target)));
    }
    ensure!(!programs.is_empty(), "the release has no integration tests or examples");

    let output_dir = TempDir::new()?;
    let mut errors = String::new();
    for (index, (package, target)) in programs.iter().enumerate() {
        let file = target.src_path.strip_prefix(&metadata.workspace_root)?;
        progress::set_status(format!("{index}/{}: {file}", programs.len()));
        let mut rustc = rustc_command(package, target, output_dir.path());
        rustc.args(dependency_args(package, libraries));
        let output = rustc.arg(file).current_dir(release).output().context("cannot start rustc")?;
        if !output.status.success() {
            errors += &format!("\n{file}:\n{}", String::from_utf8_lossy(&output.stderr));
        }
    }
    ensure!(
        errors.is_empty(),
        "programs of the last release no longer compile (see docs/development/releasing.md):{errors}"
    );
    Ok(())
}

/// Returns a rustc command that only type-checks, with the variables that Cargo provides to `env!`.
fn rustc_command(package: &Package, target: &Target, output_dir: &Path) -> Command {
    let crate_name = target.name.replace('-', "_");
    let mut rustc = Command::new("rustc");
    rustc.args(["--emit=metadata", "--cap-lints=allow", "--crate-name", &crate_name]);
    rustc.args(["--edition", target.edition.as_str()]);
    rustc.arg("--out-dir").arg(output_dir);
    if target.is_test() {
        rustc.arg("--test");
    }
    rustc.env("CARGO", "cargo");
    rustc.env("CARGO_CRATE_NAME", crate_name);
    rustc.env("CARGO_MANIFEST_DIR", package.manifest_path.with_file_name(""));
    rustc.env("CARGO_PKG_NAME", package.name.as_str());
    rustc.env("CARGO_PKG_VERSION", package.version.to_string());
    rustc.env("CARGO_TARGET_TMPDIR", output_dir);
    for binary in package.targets.iter().filter(|target| target.is_bin()) {
        rustc.env(format!("CARGO_BIN_EXE_{}", binary.name), &binary.name);
    }
    rustc
}

/// Returns the arguments that provide a released package's own library and its dependencies. One that today's
/// build lacks is left out, so it fails only the programs that use it.
fn dependency_args(package: &Package, libraries: &[Library]) -> BTreeSet<String> {
    let mut args = BTreeSet::new();
    let mut externs = Vec::new();
    if let Some(library) = libraries.iter().find(|library| library.package.name == package.name) {
        externs.push((&library.name, library));
        args.extend(library.features.iter().map(|feature| format!("--cfg=feature={feature:?}")));
    }
    for dependency in
        package.dependencies.iter().filter(|dependency| dependency.kind != DependencyKind::Build)
    {
        let library = libraries.iter().find(|library| library.satisfies(dependency));
        externs.extend(library.map(|library| (dependency.rename.as_ref().unwrap_or(&library.name), library)));
    }
    for (name, library) in externs {
        args.insert(format!("--extern={}={}", name.replace('-', "_"), library.file.display()));
        args.extend(library.file.parent().map(|dir| format!("-Ldependency={}", dir.display())));
    }
    args
}
