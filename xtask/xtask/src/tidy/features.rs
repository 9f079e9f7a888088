//! Checks that selecting `photon-features` gives every dependency the features of `--workspace`. Otherwise
//! `cargo xtask test --service` would compile that dependency again, and all crates that use it.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use cargo_metadata::Metadata;
use clap::ValueEnum as _;
use xtask::{process::output, selection::Service};

use crate::workspace::{self, FEATURES_PACKAGE};

/// A package's name, and one of its dependencies with its features.
///
/// A package may be built for the host and for the target with different features. Only the package that uses
/// it tells the two apart.
type Edge = (String, String);

pub(super) fn check(metadata: &Metadata) -> Result<Vec<String>> {
    let expected = edges(&["--workspace".to_owned()])?;
    // More packages only add features, so the empty selection covers all that `photon-features` depends on.
    // The services' selections cover what only tests depend on.
    let mut selections = vec![Vec::new()];
    for service in Service::value_variants() {
        let mut packages = metadata.workspace_packages();
        packages.retain(|package| workspace::service_of(metadata, package) == *service);
        selections.push(packages.iter().map(|package| package.name.as_str()).collect());
    }
    let mut differing = BTreeSet::new();
    for packages in selections {
        let actual = edges(&workspace::select(packages))?;
        differing.extend(actual.difference(&expected).map(|(_, dependency)| dependency.clone()));
    }
    let describe = |dependency| {
        format!(
            "{FEATURES_PACKAGE}: {dependency} has more features with --workspace; add them to its manifest"
        )
    };
    Ok(differing.into_iter().map(describe).collect())
}

fn edges(selection: &[String]) -> Result<BTreeSet<Edge>> {
    let mut cargo = workspace::cargo()?;
    // Without a target, Cargo merges the two builds of a package if their own features are equal.
    cargo
        .args(["tree", "--locked", "--target=host-tuple", "--prefix=depth", "--format= {p} [{f}]"])
        .args(selection);
    parse_tree(&output(&mut cargo)?)
}

fn parse_tree(tree: &str) -> Result<BTreeSet<Edge>> {
    let mut ancestors: Vec<&str> = Vec::new();
    let mut edges = BTreeSet::new();
    for line in tree.lines().filter(|line| !line.is_empty()) {
        let (depth, package) =
            line.split_once(' ').with_context(|| format!("cargo tree printed {line:?}"))?;
        ancestors.truncate(depth.parse()?);
        if let Some(parent) = ancestors.last() {
            edges.insert(((*parent).to_owned(), package.trim_end_matches(" (*)").to_owned()));
        }
        ancestors.extend(package.split(' ').next());
    }
    Ok(edges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_a_build_dependency_do_not_hide_a_difference() {
        let tree = |features| {
            let lines = format!("0 a v1 []\n1 b v1 []\n2 c v1 [x]\n1 c v1 [{features}]\n\n0 b v1 [] (*)\n");
            parse_tree(&lines).unwrap()
        };

        let differing: Vec<_> = tree("x").difference(&tree("x,y")).cloned().collect();

        assert_eq!(differing, [("a".to_owned(), "c v1 [x]".to_owned())]);
    }
}
