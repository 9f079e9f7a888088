//! Builds `photon-fuzz` with coverage instrumentation, and runs its targets under libFuzzer.
//!
//! Each target has a directory in the cache. It holds the corpus, from which the next run continues, the
//! failing inputs, and the log of the last run.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use xtask::{cache, needs};

use crate::{progress, workspace};

const PACKAGE_DIR: &str = "xtask/photon-fuzz";
/// libFuzzer is compiled from its C++ source.
const NEEDS: &[&str] = &["g++"];
/// The fuzzer limits CPU time itself, so libFuzzer's limits on wall time are off.
const LIBFUZZER_FLAGS: [&str; 4] =
    ["-max_len=8192", "-timeout=0", "-report_slow_units=1000000", "-print_final_stats=1"];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The targets to run, one after another. The default is all of them.
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// The CPU time for each target.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// List the targets.
    #[arg(long, exclusive = true)]
    list: bool,
    /// Run one target on this input only, with a backtrace if it fails.
    #[arg(long, value_name = "FILE", conflicts_with = "seconds")]
    replay: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let descriptions = descriptions()?;
    if options.list {
        print_list(&descriptions);
        return Ok(());
    }
    let all: Vec<String> = descriptions.into_keys().collect();
    for target in &options.targets {
        ensure!(all.contains(target), "unknown fuzz target {target:?}; the targets are {}", all.join(", "));
    }
    if let Some(input) = &options.replay {
        ensure!(
            options.targets.len() == 1,
            "--replay needs one target: cargo xtask fuzz TARGET --replay FILE"
        );
        return replay(&options.targets[0], input);
    }
    let program = build()?;
    let mut failed = Vec::new();
    for target in if options.targets.is_empty() { &all } else { &options.targets } {
        if !fuzz(&program, target, options.seconds)? {
            failed.push(target.as_str());
        }
    }
    ensure!(failed.is_empty(), "these fuzz targets failed: {}", failed.join(", "));
    Ok(())
}

/// Returns the description of each target by its name.
fn descriptions() -> Result<BTreeMap<String, String>> {
    let path = workspace::checkout().join(PACKAGE_DIR).join("Cargo.toml");
    let manifest: toml::Value = toml::from_str(&fs::read_to_string(&path)?)?;
    let table = ["package", "metadata", "targets"].iter().try_fold(&manifest, |table, key| table.get(key));
    let table = table.with_context(|| format!("{} lists no targets", path.display()))?;
    Ok(BTreeMap::deserialize(table.clone())?)
}

#[expect(clippy::print_stdout, reason = "the lines are this command's result")]
fn print_list(descriptions: &BTreeMap<String, String>) {
    for (name, description) in descriptions {
        println!("{name:16}{description}");
    }
}

/// Returns the path of the fuzzer. It is built in the checkout: it shares nothing with the mirror's builds,
/// and holding the mirror's lock would block them for the whole run.
fn build() -> Result<PathBuf> {
    let missing = needs::missing(NEEDS)?;
    ensure!(missing.is_empty(), "fuzzing needs a C++ compiler; run: {}", needs::remedy(&missing));
    let mut cargo = workspace::cargo()?;
    cargo.args(["build", "--locked", "--profile=fuzz", "--package=photon-fuzz", "--features=libfuzzer"]);
    cargo.env("RUSTC_WORKSPACE_WRAPPER", workspace::root().join(PACKAGE_DIR).join("instrument.sh"));
    progress::stage("build", || workspace::run(&mut cargo))?;
    Ok(workspace::target().join("fuzz/photon-fuzz"))
}

fn command(program: &Path, target: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PHOTON_FUZZ_TARGET", target).args(LIBFUZZER_FLAGS);
    command
}

fn replay(target: &str, input: &Path) -> Result<()> {
    // libFuzzer would take a directory for a corpus, and start fuzzing.
    ensure!(input.is_file(), "--replay: {} is not a file", input.display());
    let mut command = command(&build()?, target);
    let status = command.arg(std::path::absolute(input)?).env("RUST_BACKTRACE", "1").status()?;
    ensure!(status.success(), "{target} fails on {}", input.display());
    progress::print_line(&format!("{target} passes on {}", input.display()));
    Ok(())
}

/// Fuzzes one target and reports the result. Returns whether it passed.
fn fuzz(program: &Path, target: &str, seconds: u32) -> Result<bool> {
    let dir = cache::dir()?.join("fuzz").join(target);
    let corpus = dir.join("corpus");
    let log_path = dir.join("log");
    fs::create_dir_all(&corpus)?;
    let mut command = command(program, target);
    command.env("PHOTON_FUZZ_CORPUS", &corpus).env("PHOTON_FUZZ_SECONDS", seconds.to_string());
    command.arg(format!("-artifact_prefix={}/", dir.display())).arg(&corpus);
    command.stderr(File::create(&log_path)?);
    let start = Instant::now();
    let status = progress::stage("fuzz", || {
        progress::set_status(format!("{target}, for {seconds} s of CPU time"));
        command.status().context("the fuzzer cannot be started")
    })?;
    let log = String::from_utf8_lossy(&fs::read(&log_path)?).into_owned();
    let label = if status.success() { "ok" } else { "FAIL" };
    progress::print_line(&progress::stage_line(label, "fuzz", start.elapsed(), &summary(target, &log)));
    if !status.success() {
        progress::print_line(&failure(target, &log));
        progress::print_line(&format!("log: {} ({status})", log_path.display()));
    }
    Ok(status.success())
}

fn summary(target: &str, log: &str) -> String {
    let last_value = |key| log.rsplit_once(key).and_then(|(_, rest)| rest.split_whitespace().next());
    let inputs = last_value("stat::number_of_executed_units:").unwrap_or("0");
    let edges = last_value(" cov: ").unwrap_or("0");
    format!("{target}: {inputs} inputs, {edges} edges covered")
}

/// Extracts the target's own message from libFuzzer's log, and adds the command that repeats the failure.
fn failure(target: &str, log: &str) -> String {
    let is_progress = |line: &&str| line.starts_with(['#', '\t']) || line.starts_with("INFO:");
    let before_report = log.lines().take_while(|line| !line.starts_with("NOTE: libFuzzer"));
    let mut lines: Vec<_> = before_report.filter(|line| !line.is_empty() && !is_progress(line)).collect();
    let input = log.split_once("Test unit written to ").and_then(|(_, rest)| rest.lines().next());
    let replay = input.map(|input| format!("repeat it: cargo xtask fuzz {target} --replay {input}"));
    lines.extend(replay.as_deref());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "INFO: Seed: 1\n#2\tINITED cov: 30 ft: 31\n\tNEW_FUNC[1/1]: 0x1\n#9\tNEW    cov: 42 ft: 50\n\n\
        thread panicked at src/open.rs:1:1:\nattempt to add with overflow\nNOTE: libFuzzer has rudimentary signal \
        handlers.\nartifact_prefix='/a/'; Test unit written to /a/crash-1\nstat::number_of_executed_units: 12\n";

    #[test]
    fn crash_report_has_message_and_replay_command() {
        let expected = "thread panicked at src/open.rs:1:1:\nattempt to add with overflow\n\
            repeat it: cargo xtask fuzz bgp --replay /a/crash-1";
        assert_eq!(failure("bgp", LOG), expected);
        assert_eq!(summary("bgp", LOG), "bgp: 12 inputs, 42 edges covered");
    }
}
