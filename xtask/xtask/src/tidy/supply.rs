//! Checks the sources and licences of dependencies against `deny.toml`, without requiring `cargo deny`.
//!
//! If `cargo deny` is installed, it checks the same rules too. Advisories need the network and change without
//! a commit, so the scheduled and release workflows check them instead.

use std::{collections::BTreeMap, fs, process::Command};

use anyhow::{Context as _, Result};
use cargo_metadata::Metadata;
use spdx::{Expression, ParseMode};

use crate::workspace;

/// The rules in `deny.toml`.
struct Rules {
    licences: Vec<String>,
    banned: BTreeMap<String, String>,
}

pub(super) fn check(metadata: &Metadata) -> Result<Vec<String>> {
    let rules = rules()?;
    let mut findings = Vec::new();
    for package in &metadata.packages {
        let name = format!("{} {}", package.name, package.version);
        if let Some(reason) = rules.banned.get(package.name.as_str()) {
            findings.push(format!("{name} is banned: {reason}"));
        }
        if package.source.as_ref().is_some_and(|source| !source.is_crates_io()) {
            findings.push(format!("{name} does not come from crates.io"));
        }
        let licence = package.license.as_deref().unwrap_or("no licence");
        if !is_allowed(licence, &rules.licences) {
            findings.push(format!("{name}: {licence} is not among the licences of deny.toml"));
        }
    }
    findings.extend(cargo_deny()?);
    Ok(findings)
}

fn rules() -> Result<Rules> {
    let text = fs::read_to_string(workspace::root().join("deny.toml")).context("deny.toml cannot be read")?;
    let table: toml::Table = text.parse().context("deny.toml is not TOML")?;
    let list = |section: &str, key: &str| {
        let value = table.get(section).and_then(|section| section.get(key)).and_then(toml::Value::as_array);
        value.cloned().with_context(|| format!("deny.toml has no list {section}.{key}"))
    };
    let text = |value: &toml::Value| value.as_str().map(str::to_owned);
    let licences = list("licenses", "allow")?.iter().filter_map(text).collect();
    let ban = |entry: &toml::Value| Some((text(entry.get("crate")?)?, text(entry.get("reason")?)?));
    let banned = list("bans", "deny")?.iter().filter_map(ban).collect();
    Ok(Rules { licences, banned })
}

/// Whether an SPDX expression can be satisfied by the allowed licences (SPDX 2.3, annex D).
fn is_allowed(licence: &str, allowed: &[String]) -> bool {
    Expression::parse_mode(licence, ParseMode::LAX).is_ok_and(|expression| {
        // `+` offers the named version or any later one.
        expression.evaluate(|requirement| allowed.contains(&requirement.to_string().replace('+', "")))
    })
}

fn cargo_deny() -> Result<Option<String>> {
    if !xtask::needs::on_path("cargo-deny") {
        return Ok(None);
    }
    let mut deny = Command::new("cargo-deny");
    deny.current_dir(workspace::root()).args(["check", "licenses", "bans", "sources"]);
    let output = deny.output().context("cargo-deny cannot be started")?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluates_spdx_expressions_against_allowlist() {
        let allowlist =
            ["MIT".to_owned(), "Apache-2.0".to_owned(), "Apache-2.0 WITH LLVM-exception".to_owned()];
        for (licence, expected) in [
            ("MIT", true),
            ("GPL-3.0", false),
            ("MIT OR GPL-3.0", true),
            ("MIT AND GPL-3.0", false),
            ("MIT/Apache-2.0", true),
            ("Apache-2.0 WITH LLVM-exception", true),
            ("Apache-2.0+", true),
            ("EPL-1.0+", false),
            ("no licence", false),
        ] {
            assert_eq!(is_allowed(licence, &allowlist), expected, "{licence}");
        }
    }
}
