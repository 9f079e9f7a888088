//! Checks the workspace's crates, and the dependencies between them, against the tables in
//! `docs/development/crates.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context as _, Result};
use cargo_metadata::{Dependency, DependencyKind, Metadata, Package};

use crate::workspace;

/// The limit on the number of crates. A crate is justified only if two packages link it, or if a pure core
/// must be tested alone.
const CRATES_MAX: usize = 70;

/// The workspace crates that one crate may depend on.
#[derive(Debug, Default, PartialEq, Eq)]
struct Allowed {
    always: BTreeSet<String>,
    in_tests: BTreeSet<String>,
}

pub(super) fn check(metadata: &Metadata) -> Result<Vec<String>> {
    let file = workspace::root().join("docs/development/crates.md");
    let text = fs::read_to_string(&file).context("docs/development/crates.md cannot be read")?;
    let table = parse_table(&text);
    let members = metadata.workspace_packages();
    let names: BTreeSet<_> = members.iter().map(|package| package.name.to_string()).collect();
    let mut findings = Vec::new();
    if members.len() > CRATES_MAX {
        findings.push(format!("{} crates; at most {CRATES_MAX} are allowed", members.len()));
    }
    for package in &members {
        let name = package.name.as_str();
        if !text.contains(&format!("| `{name}` | ")) {
            findings.push(format!("docs/development/crates.md: {name} is not in the tree"));
        }
        match table.get(name) {
            Some(allowed) => findings.extend(forbidden_dependencies(package, allowed, &names)),
            None => {
                findings.push(format!("docs/development/crates.md: {name} is not in the dependency table"))
            }
        }
        findings.extend(check_manifest(package)?);
    }
    findings.extend(check_client_build(&members));
    let stale = table.keys().filter(|name| !names.contains(*name));
    findings.extend(
        stale.map(|name| {
            format!("docs/development/crates.md: the dependency table has {name}, which is gone")
        }),
    );
    Ok(findings)
}

/// Reports dependencies that are in the manifest but not in the table.
fn forbidden_dependencies(
    package: &Package,
    allowed: &Allowed,
    workspace_crates: &BTreeSet<String>,
) -> Vec<String> {
    let name = &package.name;
    let dependencies =
        package.dependencies.iter().filter(|dependency| workspace_crates.contains(&dependency.name));
    let forbidden = dependencies.filter(|dependency| {
        let in_tests = dependency.kind == DependencyKind::Development;
        let tests = if in_tests { &allowed.in_tests } else { &allowed.always };
        !allowed.always.contains(&dependency.name) && !tests.contains(&dependency.name)
    });
    forbidden
        .map(|to| {
            format!("{name} may not depend on {} (docs/development/crates.md, dependency table)", to.name)
        })
        .collect()
}

/// A client-only build must compile neither the control plane nor RocksDB, which it never runs.
fn check_client_build(members: &[&Package]) -> Vec<String> {
    let mut findings = Vec::new();
    let mut pending = vec!["photon"];
    let mut visited = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let Some(package) = members.iter().find(|package| package.name.as_str() == name) else { continue };
        if !visited.insert(name) {
            continue;
        }
        let is_compiled =
            |dependency: &&Dependency| !dependency.optional && dependency.kind != DependencyKind::Development;
        for dependency in package.dependencies.iter().filter(is_compiled) {
            if dependency.name == "photon-control" {
                findings.push(format!("{name}: a client-only build must not compile photon-control"));
            }
            if enables_embedded_store(dependency) {
                findings.push(format!("{name}: the feature embedded of metadata-store compiles RocksDB"));
            }
            pending.push(&dependency.name);
        }
    }
    findings
}

fn enables_embedded_store(dependency: &Dependency) -> bool {
    let names_feature = dependency.features.iter().any(|feature| feature.as_str() == "embedded");
    dependency.name == "metadata-store" && (dependency.uses_default_features || names_feature)
}

/// Versions belong only in the root manifest, and every crate needs a description.
fn check_manifest(package: &Package) -> Result<Vec<String>> {
    let text = fs::read_to_string(&package.manifest_path)?;
    let document: toml::Table =
        text.parse().with_context(|| format!("{} is not TOML", package.manifest_path))?;
    let mut findings = Vec::new();
    if package.description.as_deref().unwrap_or_default().is_empty() {
        findings.push(format!("{}: description is empty", package.name));
    }
    for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let entries = document.get(section).and_then(toml::Value::as_table).into_iter().flatten();
        let local_entries = entries.filter(|(_, entry)| entry.get("workspace").is_none());
        findings.extend(local_entries.map(|(name, _)| {
            format!(
                "{}: {section}.{name} is not `workspace = true`; versions belong in the root manifest",
                package.name
            )
        }));
    }
    Ok(findings)
}

/// Parses the rows `| crate | may depend on | in tests also on |`.
fn parse_table(text: &str) -> BTreeMap<String, Allowed> {
    let header = "| crate | may depend on |";
    let rows = text.lines().skip_while(|line| !line.starts_with(header)).skip(2);
    rows.take_while(|line| line.starts_with('|')).filter_map(parse_row).collect()
}

fn parse_row(line: &str) -> Option<(String, Allowed)> {
    let mut cells = line.trim_matches('|').split('|').map(backquoted_names);
    let name = cells.next()?.into_iter().next()?;
    let always = cells.next().unwrap_or_default();
    let in_tests = cells.next().unwrap_or_default();
    Some((name, Allowed { always, in_tests }))
}

fn backquoted_names(cell: &str) -> BTreeSet<String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indirect_dependency_on_the_control_plane_is_reported() {
        let mut packages = cargo_metadata::MetadataCommand::new().no_deps().exec().unwrap().packages;
        assert_eq!(check_client_build(&Vec::from_iter(&packages)), [""; 0]);

        let library = packages.iter_mut().find(|package| package.name.as_str() == "photon-up").unwrap();
        library.dependencies[0].name = "photon-join".to_owned();

        assert_eq!(
            check_client_build(&Vec::from_iter(&packages)),
            ["photon-join: a client-only build must not compile photon-control"]
        );
    }

    #[test]
    fn parses_dependency_table() {
        let text = "x\n\n| crate | may depend on | in tests also on |\n| --- | --- | --- |\n| `a` | `b` `c` | `d` |\n| `b` | | |\n\ny";
        let table = parse_table(text);
        assert_eq!(table["a"].always, BTreeSet::from(["b".to_owned(), "c".to_owned()]));
        assert_eq!(table["a"].in_tests, BTreeSet::from(["d".to_owned()]));
        assert_eq!(table["b"], Allowed::default());
        assert_eq!(table.len(), 2);
    }
}
