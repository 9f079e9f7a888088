//! Checks a library whose items have moved to other crates.
//!
//! `cargo-semver-checks` does not follow re-exports across crates, and reports each as missing. Such a finding is
//! dropped if the library re-exports the name. Where the paths have stayed the same, the release is also compared
//! with the crates that now define the items.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context as _, Result};
use serde_json::Value;
use tempfile::TempDir;

use super::findings::{self, Finding};

/// Each facade with a library to which its items have moved since the last release, keeping their paths.
const SOURCES: [(&str, &str); 0] = [];
/// The lints for an item that has no path in a crate.
const MISSING_ITEM_LINTS: [&str; 6] = [
    "enum_missing",
    "function_missing",
    "module_missing",
    "pub_module_level_const_missing",
    "struct_missing",
    "trait_missing",
];

/// Compares two rustdoc JSON files of `library`. The files of its sources are beside `current`.
pub(super) fn collect(library: &str, baseline: &Path, current: &Path) -> Result<Vec<Finding>> {
    let reexported = reexported_names(&read(current)?);
    let release = read(baseline)?;
    let mut breaks = findings::collect(baseline, current)?;
    breaks.retain(|finding| missing_name(finding).is_none_or(|name| !is_kept(name, &release, &reexported)));
    for (_, source) in SOURCES.iter().filter(|(facade, _)| *facade == library) {
        let dir = TempDir::new()?;
        let renamed = dir.path().join(format!("{library}.json"));
        let mut document = read(&current.with_file_name(format!("{source}.json")))?;
        rename_crate(&mut document, library)?;
        fs::write(&renamed, serde_json::to_vec(&document)?)?;
        let changes = findings::collect(baseline, &renamed)?.into_iter();
        breaks.extend(changes.filter(|finding| missing_name(finding).is_none()));
    }
    Ok(breaks)
}

fn read(file: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

fn rename_crate(document: &mut Value, name: &str) -> Result<()> {
    let pointer = format!("/index/{}/name", document["root"]);
    *document.pointer_mut(&pointer).context("the rustdoc JSON has no root module")? = name.into();
    Ok(())
}

/// Whether an item is still re-exported. A finding has the name of its definition, which the release may have
/// exported only under other names.
fn is_kept(name: &str, release: &Value, reexported: &BTreeSet<String>) -> bool {
    let imports_item = |import: &&Value| release["index"][import["id"].to_string()]["name"] == name;
    let imports = public_imports(release).filter(imports_item);
    let released_names: Vec<_> = imports.filter_map(|import| import["name"].as_str()).collect();
    reexported.contains(name)
        || (!released_names.is_empty() && released_names.iter().all(|name| reexported.contains(*name)))
}

fn public_imports(document: &Value) -> impl Iterator<Item = &Value> {
    let items = document["index"].as_object().into_iter().flat_map(|items| items.values());
    items.filter(|item| item["visibility"] == "public").map(|item| &item["inner"]["use"])
}

/// Returns the names under which a crate publicly re-exports items of other crates.
fn reexported_names(document: &Value) -> BTreeSet<String> {
    let index = &document["index"];
    let foreign = public_imports(document).filter(|import| index[import["id"].to_string()]["crate_id"] != 0);
    foreign.filter_map(|import| import["name"].as_str()).map(str::to_owned).collect()
}

/// Returns the item's name if the finding is that it has lost its path.
fn missing_name(finding: &Finding) -> Option<&str> {
    let subject = finding.item.split(", previously in ").next()?.split(" in file ").next()?;
    subject.rsplit([':', ' ']).next().filter(|_| MISSING_ITEM_LINTS.contains(&finding.lint.as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renamed_export_is_kept_under_its_released_name() {
        let release = json!({ "index": {
            "1": { "visibility": "public", "name": "PORT", "inner": { "constant": {} } },
            "2": { "visibility": "public", "inner": { "use": { "id": 1, "name": "JOIN_PORT" } } },
        } });
        let reexported = |name: &str| BTreeSet::from([name.to_owned()]);

        assert!(is_kept("PORT", &release, &reexported("JOIN_PORT")));
        assert!(!is_kept("PORT", &release, &reexported("OTHER")));
        assert!(!is_kept("HOST", &release, &reexported("JOIN_PORT")));
    }

    #[test]
    fn only_lost_paths_have_a_missing_name() {
        for (lint, item, name) in [
            ("struct_missing", "struct a::b::Moved, previously in file src/b.rs:3", Some("Moved")),
            ("pub_module_level_const_missing", "PORT in file src/lib.rs:7", Some("PORT")),
            ("inherent_method_missing", "Moved::new, previously in file src/b.rs:9", None),
        ] {
            assert_eq!(missing_name(&Finding { lint: lint.to_owned(), item: item.to_owned() }), name);
        }
    }

    #[test]
    fn only_public_imports_of_foreign_items_are_reexports() {
        let import = |visibility: &str, name: &str, id: u32| json!({"crate_id": 0, "visibility": visibility, "inner": {"use": {"name": name, "id": id}}});
        let document = json!({"index": {
            "1": {"crate_id": 0, "visibility": "public", "inner": {"struct": {}}},
            "2": import("public", "Local", 1),
            "3": import("public", "Moved", 90),
            "4": import("crate", "Private", 91),
        }});

        assert_eq!(Vec::from_iter(reexported_names(&document)), ["Moved"]);
    }
}
