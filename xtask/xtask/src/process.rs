//! Runs external commands and captures their output, with installation hints.

use std::process::Command;

use anyhow::{Context as _, Result, bail};

/// Runs a command and returns its stdout.
///
/// # Errors
/// If the command cannot be started, or exits unsuccessfully. The latter error includes its stderr.
pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let hint = install_hint(&program);
    let result = command.output().with_context(|| format!("{program} cannot be run{hint}"))?;
    if !result.status.success() {
        let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy()).collect();
        let stderr = String::from_utf8_lossy(&result.stderr);
        bail!("{program} {} ended with {}: {}", arguments.join(" "), result.status, stderr.trim());
    }
    Ok(String::from_utf8_lossy(&result.stdout).into_owned())
}

/// Returns an error message suffix that names the program's Debian package, or an empty string if it is
/// unknown.
pub fn install_hint(program: &str) -> String {
    let Some(package) = crate::needs::package(program) else { return String::new() };
    format!("; it is in Debian's package {package}, which cargo xtask setup installs")
}
