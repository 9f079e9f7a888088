//! What the last release recorded about its crates and its feature level, and the rules that follow from it.
//!
//! A crate that is not recorded declares its API in its manifest, as `package.metadata.api`: `"released"`
//! if it holds released items, and otherwise `"internal"`. A release adds at most one feature level.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context as _, Result};
use cargo_metadata::{Metadata, Package};

/// The names of the crates whose API is released, one per line.
const CRATES_FILE: &str = "xtask/xtask/released/crates.txt";
/// The feature level of the last release.
const LEVEL_FILE: &str = "xtask/xtask/released/feature-level.txt";
const LEVELS_SOURCE: &str = "common/photon-runtime/src/levels.rs";
const INTERNAL_NOTICE: &str = "This crate is internal";

/// Returns the names of the crates whose API is released.
pub(crate) fn crates(root: &Path) -> Result<BTreeSet<String>> {
    Ok(read(root, CRATES_FILE)?.lines().map(str::to_owned).collect())
}

/// Whether a crate's manifest declares that its API may change in any release.
pub(crate) fn is_internal(package: &Package) -> bool {
    package.metadata["api"] == "internal"
}

/// Reports missing or wrong declarations of crates, and more than one new feature level.
pub(crate) fn check(root: &Path, metadata: &Metadata) -> Result<Vec<String>> {
    let released_crates = crates(root)?;
    let mut findings = Vec::new();
    for package in metadata.workspace_packages() {
        let name = &package.name;
        let is_recorded = released_crates.contains(name.as_str());
        let declaration = package.metadata["api"].as_str();
        let problem = declaration_problem(is_recorded, declaration, &root_source(package)?);
        findings.extend(problem.map(|problem| format!("{name}: {problem}")));
    }
    let released_level = read(root, LEVEL_FILE)?.trim().parse().context(LEVEL_FILE)?;
    let problem = level_problem(released_level, &read(root, LEVELS_SOURCE)?);
    findings.extend(problem.map(|problem| format!("{LEVELS_SOURCE}: {problem}")));
    Ok(findings)
}

/// Records the current feature level, and every crate that is not internal, as released.
pub(crate) fn record(root: &Path, metadata: &Metadata) -> Result<()> {
    let mut names = crates(root)?;
    let packages = metadata.workspace_packages().into_iter().filter(|package| !is_internal(package));
    names.extend(packages.map(|package| package.name.to_string()));
    fs::write(root.join(CRATES_FILE), Vec::from_iter(names).join("\n") + "\n").context(CRATES_FILE)?;

    let level = current_level(&read(root, LEVELS_SOURCE)?).context("cannot find the feature level")?;
    fs::write(root.join(LEVEL_FILE), format!("{level}\n")).context(LEVEL_FILE)
}

fn read(root: &Path, file: &str) -> Result<String> {
    fs::read_to_string(root.join(file)).with_context(|| format!("cannot read {file}"))
}

/// Reads the file with the crate's doc comment: that of its library, or else of its first target.
fn root_source(package: &Package) -> Result<String> {
    let library = package.targets.iter().find(|target| target.is_lib());
    let target = library.or_else(|| package.targets.first()).context("a crate has no target")?;
    fs::read_to_string(&target.src_path).with_context(|| format!("cannot read {}", target.src_path))
}

fn declaration_problem(is_recorded: bool, declaration: Option<&str>, source: &str) -> Option<String> {
    let doc_lines = source.lines().filter_map(|line| line.strip_prefix("//!"));
    let has_notice = doc_lines.collect::<String>().contains(INTERNAL_NOTICE);
    let problem = match declaration {
        Some("internal") if is_recorded => "its API is released, so it cannot become internal",
        Some("internal") if has_notice => return None,
        Some("internal") => return Some(format!("its crate doc must say {INTERNAL_NOTICE:?}")),
        None if !is_recorded => {
            "set package.metadata.api to \"internal\", or \"released\" if it holds released items"
        }
        Some("released") | None if has_notice => "its crate doc calls it internal, but its manifest does not",
        Some("released") | None => return None,
        Some(_) => "package.metadata.api must be \"internal\" or \"released\"",
    };
    Some(problem.to_owned())
}

fn level_problem(released_level: u32, source: &str) -> Option<String> {
    let next_level = released_level + 1;
    let highest_level = constants(source).filter_map(|(_, value)| value.parse().ok()).max();
    if highest_level > Some(next_level) {
        return Some(format!(
            "the last release has feature level {released_level}; all changes since then share level {next_level}"
        ));
    }
    let is_current_highest = current_level(source).is_some_and(|level| Some(level) == highest_level);
    (!is_current_highest).then(|| "CURRENT must name the constant of the highest level".to_owned())
}

/// Returns the number of the constant that `CURRENT` names.
fn current_level(source: &str) -> Option<u32> {
    let value_of = |name: &str| constants(source).find(|(other, _)| *other == name).map(|(_, value)| value);
    value_of(value_of("CURRENT")?)?.parse().ok()
}

/// Returns the name and the expression of each level's constant.
fn constants(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source
        .lines()
        .filter_map(|line| line.strip_prefix("pub const ")?.strip_suffix(';')?.split_once(": u32 = "))
}

#[cfg(test)]
mod tests {
    use cargo_metadata::MetadataCommand;
    use tempfile::TempDir;

    use super::*;

    const INTERNAL_DOC: &str = "//! Parses files. This crate is\n//! internal.\n";
    const PLAIN_DOC: &str = "//! Parses files.\n";

    fn levels(current: &str, highest: u32) -> String {
        let constants =
            [("CURRENT", current.to_owned()), ("OLD", "1".to_owned()), ("NEW", highest.to_string())];
        constants.map(|(name, value)| format!("pub const {name}: u32 = {value};\n")).concat()
    }

    #[test]
    fn new_crate_must_declare_its_api() {
        for (is_recorded, declaration, source, expected) in [
            (true, None, PLAIN_DOC, None),
            (false, Some("internal"), INTERNAL_DOC, None),
            (false, Some("released"), PLAIN_DOC, None),
            (false, None, INTERNAL_DOC, Some("set package.metadata")),
            (false, Some("internal"), PLAIN_DOC, Some("its crate doc must say")),
            (false, Some("released"), INTERNAL_DOC, Some("its crate doc calls it internal")),
            (false, Some("private"), PLAIN_DOC, Some("must be")),
            (true, Some("internal"), INTERNAL_DOC, Some("cannot become internal")),
        ] {
            let problem = declaration_problem(is_recorded, declaration, source);

            assert_eq!(problem.is_some(), expected.is_some(), "{declaration:?}: {problem:?}");
            assert!(problem.unwrap_or_default().contains(expected.unwrap_or_default()), "{expected:?}");
        }
    }

    #[test]
    fn release_adds_at_most_one_level() {
        assert_eq!(level_problem(12, &levels("NEW", 12)), None);
        assert_eq!(level_problem(12, &levels("NEW", 13)), None);
        assert!(level_problem(12, &levels("NEW", 14)).unwrap().ends_with("share level 13"));
        for current in ["OLD", "NEW + 1"] {
            assert!(level_problem(12, &levels(current, 13)).unwrap().starts_with("CURRENT must"));
        }
    }

    #[test]
    fn recording_releases_the_level_and_no_internal_crate() {
        let mut metadata = MetadataCommand::new().no_deps().exec().unwrap();
        metadata.packages.retain(|package| ["flaredb-client", "xtask"].contains(&package.name.as_str()));
        let dir = TempDir::new().unwrap();
        let root = dir.path();
        for (file, text) in [(CRATES_FILE, ""), (LEVEL_FILE, "12\n"), (LEVELS_SOURCE, &levels("NEW", 14))] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), text).unwrap();
        }
        let findings = check(root, &metadata).unwrap();
        assert!(findings.iter().any(|finding| finding.starts_with("flaredb-client: set package.metadata")));
        assert!(findings.iter().any(|finding| finding.starts_with(LEVELS_SOURCE)));

        record(root, &metadata).unwrap();

        assert_eq!(check(root, &metadata).unwrap(), [""; 0]);
        assert_eq!(read(root, LEVEL_FILE).unwrap(), "14\n");
        assert_eq!(read(root, CRATES_FILE).unwrap(), "flaredb-client\n");
    }
}
