//! Checks that Rust programs written against the last release still compile. Internal crates are skipped.
//!
//! [`check_programs`] compiles the release's own tests and examples. [`check_items`] compares every public item
//! with the release, using `cargo-semver-checks`. On its own, that tool builds each crate separately. Here it
//! gets rustdoc JSON from one workspace build per side, and the release's JSON is cached.

mod facade;
mod findings;
mod fixture;
mod programs;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use cargo_metadata::{MetadataCommand, Package};
use tempfile::TempDir;
use xtask::{cache, process::output};

use crate::{progress, release, workspace};

/// The commit of the last release, and the start of its heading in the changelog.
const BASELINE_COMMIT: &str = "2be3872777227ebf7bfb55ddf073c4e0c0f22b1b";
const BASELINE_HEADING: &str = "## 0.4.0";

/// Compiles the last release's integration tests and examples against today's crates.
pub(super) fn check_programs() -> Result<()> {
    fixture::check_programs().context("the API check failed its self-test")?;
    let libraries = programs::build_libraries(super::cargo::check_command()?, workspace::root())?;
    let source = unpack_baseline()?;
    programs::check(source.path(), &release::crates(workspace::root())?, &libraries)
}

/// Compares the public items of every released library with the last release.
pub(super) fn check_items() -> Result<()> {
    fixture::check_items().context("the API check failed its self-test")?;
    let changelog = fs::read_to_string(workspace::root().join("CHANGELOG.md"))?;
    let notes = findings::upgrade_notes(&changelog, BASELINE_HEADING)?;
    let baseline = baseline()?;
    let libraries = libraries(workspace::root(), |package| !release::is_internal(package))?;
    let cargo = super::cargo::doc_command()?;
    let current = document(cargo, workspace::root(), &workspace::target(), &libraries)?;
    compare(&baseline, current.path(), &notes)
}

/// Returns the directory with the release's JSON files.
fn baseline() -> Result<PathBuf> {
    let rustdoc = output(Command::new("rustdoc").arg("--version"))?;
    let rustdoc = rustdoc.trim().replace(' ', "-");
    let cached = cache::dir()?.join(format!("api-{BASELINE_COMMIT}-{rustdoc}"));
    if cached.exists() {
        return Ok(cached);
    }
    let source = unpack_baseline()?;
    let mut cargo = workspace::cargo()?;
    cargo.args(["doc", "--locked", "--workspace", "--no-deps", "--document-private-items"]);
    // Cargo keeps separate artifacts per wrapper, so the release's crates never replace the current ones.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "env");
    let crates = release::crates(workspace::root())?;
    let libraries = libraries(source.path(), |package| crates.contains(package.name.as_str()))?;
    let files = document(cargo, source.path(), &workspace::target(), &libraries)?;
    fs::rename(files.path(), &cached)?;
    Ok(cached)
}

/// Unpacks the release with the current profiles, so that it reuses the compiled dependencies.
fn unpack_baseline() -> Result<TempDir> {
    let source = TempDir::new()?;
    let archive = source.path().join("source.tar");
    let mut git = Command::new("git");
    git.args(["archive", BASELINE_COMMIT, "--output"]).arg(&archive).current_dir(workspace::checkout());
    output(&mut git)
        .context("cannot read the last release; in a shallow clone, run `git fetch --unshallow`")?;
    output(Command::new("tar").args(["--touch", "-xf"]).arg(&archive).current_dir(source.path()))?;

    let file = source.path().join("Cargo.toml");
    let mut manifest: toml::Table = fs::read_to_string(&file)?.parse()?;
    let current: toml::Table = fs::read_to_string(workspace::root().join("Cargo.toml"))?.parse()?;
    manifest.extend(current.into_iter().filter(|(key, _)| key == "profile"));
    fs::write(file, toml::to_string(&manifest)?)?;
    Ok(source)
}

/// Runs a `cargo doc` command in `source`, and returns a directory with a JSON file for each of `libraries`.
fn document(mut cargo: Command, source: &Path, target: &Path, libraries: &[String]) -> Result<TempDir> {
    let doc_dir = target.join("doc");
    for library in libraries {
        // Cargo may skip a crate whose HTML page exists.
        let page = doc_dir.join(library).join("index.html");
        if page.exists() {
            fs::remove_file(page)?;
        }
    }
    cargo.arg("--lib").current_dir(source).env("CARGO_TARGET_DIR", target);
    cargo.env("RUSTDOC", workspace::root().join("xtask/xtask/src/checks/api/rustdoc-json.sh"));
    workspace::run(cargo.env("RUSTDOCFLAGS", "--cap-lints=allow"))?;

    fs::create_dir_all(cache::dir()?)?;
    let files = TempDir::new_in(cache::dir()?)?;
    for library in libraries {
        let name = format!("{library}.json");
        let file = doc_dir.join(&name);
        fs::copy(&file, files.path().join(name))
            .with_context(|| format!("cannot copy {}", file.display()))?;
        fs::remove_file(file)?;
    }
    Ok(files)
}

/// Returns the names of the libraries of the chosen packages in `source`.
fn libraries(source: &Path, is_chosen: impl Fn(&Package) -> bool) -> Result<Vec<String>> {
    let metadata = MetadataCommand::new().current_dir(source).no_deps().exec()?;
    let targets = metadata.packages.into_iter().filter(is_chosen).flat_map(|package| package.targets);
    Ok(targets.filter(|target| target.is_lib()).map(|target| target.name).collect())
}

/// Fails with every breaking change that the upgrade notes do not permit.
fn compare(baseline: &Path, current: &Path, notes: &str) -> Result<()> {
    let entries = fs::read_dir(baseline)?.collect::<Result<Vec<_>, _>>()?;
    ensure!(!entries.is_empty(), "{} is empty; delete it", baseline.display());
    let mut breaks = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let file = current.join(entry.file_name());
        let library = file.file_stem().unwrap_or_default().to_string_lossy();
        progress::set_status(format!("{index}/{}: {library}", entries.len()));
        if !file.exists() {
            breaks.push(format!("{library}: the crate was removed or made internal"));
            continue;
        }
        for finding in facade::collect(&library, &entry.path(), &file)? {
            if !finding.is_permitted(notes) {
                breaks.push(format!("{library}: {}: {}", finding.lint, finding.item));
            }
        }
    }
    breaks.sort();
    breaks.dedup();
    ensure!(
        breaks.is_empty(),
        "the Rust API breaks released programs (see docs/development/releasing.md):\n{}",
        breaks.join("\n")
    );
    Ok(())
}
