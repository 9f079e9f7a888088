//! Runs external commands and captures their output, with installation hints.

use std::process::Command;

use anyhow::{Context as _, Result, bail};

/// What a command prints.
///
/// # Errors
/// When it is not installed or does not end with 0; with what it said.
pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let from = where_it_is_from(&program);
    let ran = command.output().with_context(|| format!("{program} cannot be run{from}"))?;
    if !ran.status.success() {
        let arguments: Vec<_> = command.get_args().map(|word| word.to_string_lossy()).collect();
        let words = String::from_utf8_lossy(&ran.stderr);
        bail!("{program} {} ended with {}: {}", arguments.join(" "), ran.status, words.trim());
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Where to get a program that is not there.
pub fn where_it_is_from(program: &str) -> String {
    let Some(package) = crate::needs::package(program) else { return String::new() };
    format!("; it is in Debian's package {package}, which cargo xtask setup installs")
}
