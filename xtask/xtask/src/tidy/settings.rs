//! The files in `nix/settings`, of which the NixOS modules are made, are what the services say of their settings.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::Value;
use xtask::process::output;

use crate::binaries;

const FOLDER: &str = "nix/settings";
const WORDS: [&str; 2] = ["serve", "--print-schema"];

/// Asks every service that has a file there.
pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let programs = binaries::build_for_tests()?;
    let mut findings = Vec::new();
    for entry in fs::read_dir(root.join(FOLDER)).context(FOLDER)? {
        let file = entry?.path();
        let program = programs.join(file.file_stem().unwrap_or_default());
        // With nothing of this shell's settings.
        let said = output(Command::new(&program).args(WORDS).env_clear())?;
        let kept = fs::read_to_string(&file)?;
        if serde_json::from_str::<Value>(&kept).ok() != Some(serde_json::from_str(&said)?) {
            let file = file.strip_prefix(root)?;
            let (program, words, file) = (program.display(), WORDS.join(" "), file.display());
            findings.push(format!("{file} is old; type {program} {words} > {file}"));
        }
    }
    Ok(findings)
}
