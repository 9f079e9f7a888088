//! Checks that the schemas in `nix/settings`, from which the NixOS modules are generated, match those that
//! the services print.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::Value;
use xtask::process::output;

use crate::binaries;

const SCHEMA_DIR: &str = "nix/settings";
const SCHEMA_ARGS: [&str; 2] = ["serve", "--print-schema"];

/// Checks every service that has a schema file.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let programs = binaries::build_for_tests()?;
    let mut findings = Vec::new();
    for entry in fs::read_dir(root.join(SCHEMA_DIR)).context(SCHEMA_DIR)? {
        let file = entry?.path();
        let program = programs.join(file.file_stem().unwrap_or_default());
        // Clear the environment, so that it cannot affect the schema.
        let current = output(Command::new(&program).args(SCHEMA_ARGS).env_clear())?;
        let committed = fs::read_to_string(&file)?;
        if serde_json::from_str::<Value>(&committed).ok() != Some(serde_json::from_str(&current)?) {
            let file = file.strip_prefix(root)?;
            let program = program.display();
            let args = SCHEMA_ARGS.join(" ");
            let file = file.display();
            findings.push(format!("{file} is out of date; run {program} {args} > {file}"));
        }
    }
    Ok(findings)
}
