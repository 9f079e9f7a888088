//! Collects the licences and notices of the third-party code in `photon`, from the crates' own sources.

use std::{
    collections::{BTreeMap, BTreeSet},
    env::consts::ARCH,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};

use super::PHOTON;

const PREAMBLE: &str = "\
Third-party software in PhotonCloud

PhotonCloud is built from the Rust standard library (MIT OR Apache-2.0), the
crates below, the C and C++ libraries that they bundle, and the JavaScript
libraries of its web console. The crates are unmodified, and their source code
is published on crates.io under these names and versions.

The licence files follow the list. Where a crate ships none, the standard text
of its licence applies. RocksDB and Zstandard offer a choice of licences, and
are used under Apache-2.0 and BSD-3-Clause respectively.

";
const CONSOLE_LICENCES: &str = "photon/photon-console/web/vendor/LICENSES.txt";
const NOTICE_PREFIXES: [&str; 6] = ["copying", "copyright", "licence", "license", "notice", "unlicense"];
/// Directories whose code is not compiled into a library.
const IGNORED_DIRS: [&str; 5] = [".github", "contrib", "examples", "programs", "tests"];

/// Lists the crates, and then each distinct licence text with the files that contain it.
pub(super) fn render(sources: &Path) -> Result<String> {
    let options = ["--locked".to_owned(), format!("--filter-platform={ARCH}-unknown-linux-gnu")];
    let metadata = MetadataCommand::new().current_dir(sources).other_options(options).exec()?;
    let mut output = PREAMBLE.to_owned();
    let console = fs::read_to_string(sources.join(CONSOLE_LICENCES)).context(CONSOLE_LICENCES)?;
    let mut texts = BTreeMap::from([(console, vec!["The web console".to_owned()])]);
    for package in dependencies(&metadata)? {
        let name = format!("{} {}", package.name, package.version);
        writeln!(output, "{name}: {}", package.license.as_deref().unwrap_or("see its licence file"))?;
        for credit in package.repository.iter().chain(&package.authors) {
            writeln!(output, "    {credit}")?;
        }
        let dir = package.manifest_path.parent().context("a manifest has no directory")?;
        for file in notice_files(dir.as_std_path())? {
            let text = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
            let origin = format!("{name}: {}", file.strip_prefix(dir)?.display());
            texts.entry(text).or_default().push(origin);
        }
    }
    let rule = "=".repeat(80);
    for (text, origins) in texts {
        writeln!(output, "\n{rule}\n{}\n{rule}\n\n{}", origins.join("\n"), text.trim_end())?;
    }
    Ok(output)
}

/// The transitive third-party dependencies of `photon`, without those of tests and build scripts.
fn dependencies(metadata: &Metadata) -> Result<Vec<&Package>> {
    let graph = metadata.resolve.as_ref().context("cargo metadata has no dependency graph")?;
    let photon = metadata.packages.iter().find(|package| package.name.as_str() == PHOTON);
    let mut pending = vec![&photon.context("the workspace has no package photon")?.id];
    let mut visited = BTreeSet::new();
    while let Some(id) = pending.pop() {
        for dependency in &graph[id].deps {
            let is_normal = dependency.dep_kinds.iter().any(|edge| edge.kind == DependencyKind::Normal);
            if is_normal && visited.insert(&dependency.pkg) {
                pending.push(&dependency.pkg);
            }
        }
    }
    let packages = visited.into_iter().map(|id| &metadata[id]);
    Ok(packages.filter(|package| package.source.is_some()).collect())
}

fn notice_files(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.file_type()?.is_dir() {
            if !IGNORED_DIRS.contains(&name.as_str()) {
                files.extend(notice_files(&entry.path())?);
            }
        } else if NOTICE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            files.insert(entry.path());
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_cover_shipped_code_and_omit_test_dependencies() {
        let text = render(Path::new("../..")).unwrap();
        for expected in ["\ntokio 1.", "The LevelDB Authors", "Mozilla Public License", "The web console"] {
            assert!(text.contains(expected), "{expected} is missing");
        }
        for unexpected in ["\ncriterion ", "\nphoton-cli ", "/registry/src/"] {
            assert!(!text.contains(unexpected), "{unexpected} is listed");
        }
    }
}
