//! Checks flags and settings against the binaries. Each released command line must still parse, and each
//! released configuration file must yield the same values.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use anyhow::{Context as _, Result};

use crate::binaries;

/// The file of released command lines, one per line.
const COMMANDS: &str = "commands.txt";

/// Builds the binaries and runs the checks.
pub(super) fn check(released: &Path) -> Result<Vec<String>> {
    let programs = binaries::build_for_tests()?;
    let commands = fs::read_to_string(released.join(COMMANDS)).context(COMMANDS)?;
    let mut findings = Vec::new();
    for line in commands.lines() {
        findings.extend(check_command(&programs, line)?);
    }
    for file in configurations(released)? {
        findings.extend(check_config(&programs, &file)?);
    }
    Ok(findings)
}

/// Lists the configuration files, which together cover every released setting. Each file name starts with its
/// program's name.
fn configurations(released: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(released)? {
        files.push(entry?.path());
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
    files.sort();
    Ok(files)
}

/// Returns a finding if a command line no longer parses. The appended `--help` keeps the command from
/// running.
fn check_command(programs: &Path, line: &str) -> Result<Option<String>> {
    let mut args = line.split_whitespace();
    let Some(name) = args.next() else { return Ok(None) };
    let output = run(Command::new(programs.join(name)).args(args).arg("--help"))?;
    Ok((!output.status.success()).then(|| format!("`{line}` was released: {}", first_line(&output.stderr))))
}

/// Reports the settings whose effective value differs from the one in `file`.
fn check_config(programs: &Path, file: &Path) -> Result<Vec<String>> {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let name = name.split('-').next().unwrap_or_default();
    // FlashDNS was released without the `serve` subcommand.
    let subcommand: &[&str] = if name == "flashdns" { &[] } else { &["serve"] };
    let output = run(Command::new(programs.join(name))
        .args(subcommand)
        .arg("--config")
        .arg(file)
        .arg("--print-config"))?;
    if !output.status.success() {
        return Ok(vec![format!("a released configuration of {name}: {}", first_line(&output.stderr))]);
    }
    let expected: toml::Table = fs::read_to_string(file)?.parse()?;
    let actual: toml::Table = String::from_utf8(output.stdout)?.parse()?;
    let mut findings = Vec::new();
    compare(name, &expected.into(), Some(&actual.into()), &mut findings);
    Ok(findings)
}

fn compare(key: &str, expected: &toml::Value, actual: Option<&toml::Value>, findings: &mut Vec<String>) {
    match expected {
        toml::Value::Table(table) => {
            for (name, value) in table {
                compare(
                    &format!("{key}.{name}"),
                    value,
                    actual.and_then(|actual| actual.get(name)),
                    findings,
                );
            }
        }
        _ if actual == Some(expected) => {}
        _ => findings.push(format!("{key}: {expected} was released, and is read as {actual:?}")),
    }
}

/// Runs a command with an empty environment.
fn run(command: &mut Command) -> Result<Output> {
    let name = command.get_program().to_owned();
    command.env_clear().output().with_context(|| format!("{} cannot be run", name.display()))
}

fn first_line(text: &[u8]) -> String {
    String::from_utf8_lossy(text).lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_removed_and_changed_settings() {
        let table = |text: &str| toml::Value::from(text.parse::<toml::Table>().unwrap());
        let mut findings = Vec::new();
        let expected = table("[a]\nx = 1\ny = 2\nz = 3");
        compare("flaredb", &expected, Some(&table("b = 1\n[a]\nx = 1\ny = 3")), &mut findings);
        assert_eq!(findings.len(), 2, "{findings:?}");
        assert!(findings[0].starts_with("flaredb.a.y") && findings[1].starts_with("flaredb.a.z"));
    }
}
