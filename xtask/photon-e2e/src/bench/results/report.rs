//! A whole run of a benchmark, as `--json` writes it and the benchmark page shows it.

use std::{collections::BTreeMap, env, fs, num::NonZero, thread};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::{Figure, Notes, Row};

/// The results of a run, and what is needed to repeat it.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Report {
    pub(crate) command: String,
    pub(crate) date: String,
    pub(crate) host: String,
    /// The peers' versions, by name.
    pub(crate) versions: BTreeMap<String, String>,
    pub(crate) rows: Vec<Row>,
    pub(crate) figures: Vec<Figure>,
}

impl Report {
    /// Describes this process's run, which produced `rows`.
    pub(crate) fn collect(rows: Vec<Row>) -> Result<Self> {
        let Notes { versions, figures } = Notes::take();
        Ok(Self {
            command: command(env::args().skip(1)),
            date: OffsetDateTime::now_utc().date().to_string(),
            host: describe_host()?,
            versions,
            rows,
            figures,
        })
    }
}

/// Returns the command that repeats a run with these arguments, without its output file.
fn command(mut arguments: impl Iterator<Item = String>) -> String {
    let mut words = vec!["cargo xtask".to_owned()];
    while let Some(argument) = arguments.next() {
        if argument == "--json" {
            arguments.next();
        } else if argument.contains(' ') && !argument.starts_with("--json=") {
            words.push(format!("'{argument}'"));
        } else if !argument.starts_with("--json=") {
            words.push(argument);
        }
    }
    words.join(" ")
}

fn describe_host() -> Result<String> {
    let cpus = fs::read_to_string("/proc/cpuinfo")?;
    let model = field(&cpus, "model name").unwrap_or(env::consts::ARCH);
    let is_virtual = field(&cpus, "flags").is_some_and(|flags| flags.contains("hypervisor"));
    let kind = if is_virtual { "vCPUs" } else { "CPUs" };
    let count = thread::available_parallelism().map_or(1, NonZero::get);
    let memory = fs::read_to_string("/proc/meminfo")?;
    let memory = field(&memory, "MemTotal").context("/proc/meminfo has no MemTotal")?;
    let memory_kib: u64 = memory.trim_end_matches(" kB").parse()?;
    let memory_gib = memory_kib.div_ceil(1 << 20);
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let linux: Vec<_> = release.trim().split(['.', '-']).take(2).collect();
    Ok(format!("{count} {model} {kind}, {memory_gib} GiB of memory, Linux {}", linux.join(".")))
}

/// Returns the value of the first `name: value` line.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_quotes_spaces_and_omits_the_output_file() {
        let arguments = ["bench", "fiberlb", "--json", "a b", "--filter", "shared port", "--json=c"];
        let repeated = command(arguments.into_iter().map(str::to_owned));
        assert_eq!(repeated, "cargo xtask bench fiberlb --filter 'shared port'");
    }
}
