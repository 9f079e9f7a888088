//! Targets without tests have `test = false` or `doctest = false`, which saves their builds. A test added to
//! one would never run.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use cargo_metadata::{Metadata, Package, Target};

use super::files::sources;

pub(super) fn check(metadata: &Metadata) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for package in metadata.workspace_packages() {
        for target in package.targets.iter().filter(|target| target.is_lib() || target.is_bin()) {
            for file in files(package, target)? {
                let text = fs::read_to_string(&file)?;
                let name = file.strip_prefix(&metadata.workspace_root).unwrap_or(&file).display();
                if !target.test && has_test(&text) {
                    findings.push(format!(
                        "{name}: its tests never run; remove `test = false` from the manifest"
                    ));
                }
                if target.is_lib() && !target.doctest && has_doctest(&text) {
                    findings.push(format!(
                        "{name}: `cargo test` skips its examples; remove `doctest = false` from the manifest"
                    ));
                }
            }
        }
    }
    Ok(findings)
}

/// Returns a target's source files. In a package with a library, a binary consists of only its main file.
fn files(package: &Package, target: &Target) -> Result<Vec<PathBuf>> {
    if target.is_bin() && package.targets.iter().any(Target::is_lib) {
        return Ok(vec![target.src_path.clone().into()]);
    }
    sources(target.src_path.parent().context("a source file has no parent directory")?.as_std_path(), "rs")
}

fn has_test(text: &str) -> bool {
    let attributes = ["#[test]", "#[tokio::test", "#[cfg(test)]"];
    text.lines().any(|line| attributes.iter().any(|attribute| line.trim_start().starts_with(attribute)))
}

fn has_doctest(text: &str) -> bool {
    let comments = text
        .lines()
        .map(str::trim_start)
        .filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
    let mut openings = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    openings.any(|language| !["text", "json", "toml", "sh"].contains(&language))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_tests_and_rust_doctests() {
        assert!(has_test("    #[tokio::test(start_paused = true)]") && !has_test("fn test() {}"));
        assert!(has_doctest("/// ```\n/// f();\n/// ```") && has_doctest("//! ```no_run\n//! ```"));
        assert!(!has_doctest("//! ```text\n//! a table\n//! ```"));
    }
}
