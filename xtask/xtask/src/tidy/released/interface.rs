//! Every command, flag and setting that the programs describe, one per line: `photon vm launch --cpus`,
//! `flaredb: node.id integer`.

use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::Result;
use serde_json::Value;
use xtask::process::output;

const SERVERS: [&str; 8] =
    ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "photon-join", "plasmavmc", "prismnet"];

/// Collects the interface from the help and the schemas of the binaries in `programs`.
pub(super) fn describe(programs: &Path) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    add_command(programs, "photon", &BTreeSet::new(), &mut lines)?;
    for server in SERVERS {
        add_command(programs, server, &BTreeSet::new(), &mut lines)?;
        let schema = output(&mut command(programs, &format!("{server} serve --print-schema")))?;
        add_settings(&format!("{server}: "), &serde_json::from_str(&schema)?, &mut lines);
    }
    Ok(lines)
}

/// The released lines that no longer hold.
pub(super) fn missing(programs: &Path, released: &str) -> Result<Vec<String>> {
    let current = describe(programs)?;
    let removed = released.lines().filter(|line| !current.contains(*line) && !is_alias(programs, line));
    Ok(removed.map(|line| format!("`{line}` was released, and is gone")).collect())
}

/// A renamed command or flag may remain as a hidden alias.
fn is_alias(programs: &Path, line: &str) -> bool {
    command(programs, line).arg("--help").stdout(Stdio::null()).output().is_ok_and(|output| {
        output.status.success() || String::from_utf8_lossy(&output.stderr).contains("a value is required")
    })
}

fn command(programs: &Path, line: &str) -> Command {
    let mut tokens = line.split(' ');
    let mut command = Command::new(programs.join(tokens.next().unwrap_or_default()));
    command.args(tokens).env_clear();
    command
}

/// Adds a command with its subcommands. A flag that its parent has too is listed only there.
fn add_command(
    programs: &Path,
    path: &str,
    inherited: &BTreeSet<&str>,
    lines: &mut BTreeSet<String>,
) -> Result<()> {
    let help = output(command(programs, path).arg("--help"))?;
    let flags = flags(&help);
    lines.insert(path.to_owned());
    lines.extend(flags.difference(inherited).map(|flag| format!("{path} {flag}")));
    subcommands(&help).try_for_each(|name| add_command(programs, &format!("{path} {name}"), &flags, lines))
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let is_heading = |line: &str| line == "Commands:" || line.ends_with(" commands:");
    let sections = help.split("\n\n").filter(move |section| section.lines().next().is_some_and(is_heading));
    let names = sections.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help")
}

fn flags(help: &str) -> BTreeSet<&str> {
    let options = help.lines().take_while(|line| !line.starts_with("Example"));
    let options = options.filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let tokens = options.flat_map(|line| line.split_whitespace().take_while(|token| token.starts_with('-')));
    tokens.filter_map(|token| token.split([',', '[', '=', '.']).next()).collect()
}

fn add_settings(prefix: &str, schema: &Value, lines: &mut BTreeSet<String>) {
    for (name, setting) in schema["properties"].as_object().into_iter().flatten() {
        let values = setting["enum"].as_array().into_iter().flatten();
        for accepted in values.chain([&setting["type"]]).filter_map(Value::as_str) {
            lines.insert(format!("{prefix}{name} {accepted}"));
        }
        for nested in [setting, &setting["items"]] {
            add_settings(&format!("{prefix}{name}."), nested, lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn help_gives_commands_and_flags_but_not_prose() {
        let help = "Commands:\n  up    Start\n        wrapped\n  help  Help\n\nOptions:\n  -o, --output <X>  As with --json\n      \
                    --data[=<N>]\n          --not-a-flag\n\nExamples:\n      --nor-this\n";
        assert_eq!(subcommands(help).collect::<Vec<_>>(), ["up"]);
        let grouped = "Setup commands:\n  up  Start\n\nShell commands:\n  man  Write\n";
        assert_eq!(subcommands(grouped).collect::<Vec<_>>(), ["up", "man"]);
        assert_eq!(flags(help), ["-o", "--output", "--data"].into());
    }

    #[test]
    fn schema_gives_nested_settings_with_types_and_values() {
        let schema =
            json!({"properties": {"s3": {"properties": {"tls": {"type": "string", "enum": ["off"]}}}}});
        let mut lines = BTreeSet::new();
        add_settings("", &schema, &mut lines);
        assert_eq!(Vec::from_iter(lines), ["s3.tls off", "s3.tls string"]);
    }
}
