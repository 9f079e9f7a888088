//! Crate tests: builds the test executables, and runs each of their tests as a job.
//!
//! A crate declares what is special about its tests in `[package.metadata.tests]`; see [`Declarations`].

use std::{
    collections::BTreeMap,
    io::BufReader,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use cargo_metadata::{Message, Metadata, Package};
use clap::ValueEnum as _;
use serde::Deserialize;
use xtask::{
    needs,
    process::output,
    runner::{self, Job},
    selection::{Service, TIER_VARIABLE, Tier},
    summary::{Outcome, Status},
};

use super::Options;
use crate::{progress, relay, workspace};

const DEADLINE: Duration = Duration::from_secs(420);

/// Each entry is a prefix of test names, and must match a test.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Declarations {
    /// Their prerequisites.
    needs: BTreeMap<String, Vec<String>>,
    /// No other test runs beside them.
    exclusive: Vec<String>,
    /// They have a time budget, which the perf tier enforces.
    timed: Vec<String>,
}

impl Declarations {
    fn of(package: &Package) -> Result<Self> {
        let declared = package.metadata.get("tests").map(Self::deserialize).transpose();
        Ok(declared.with_context(|| format!("{}: package.metadata.tests", package.name))?.unwrap_or_default())
    }

    fn needs_of(&self, test: &str) -> Vec<String> {
        let matching = self.needs.iter().filter(|(prefix, _)| test.starts_with(*prefix));
        matching.flat_map(|(_, needs)| needs.clone()).collect()
    }
}

fn matches(prefixes: &[String], test: &str) -> bool {
    prefixes.iter().any(|prefix| test.starts_with(prefix))
}

/// A crate belongs to the service whose folder it is in.
fn service_of(metadata: &Metadata, package: &Package) -> Service {
    let path = package.manifest_path.strip_prefix(&metadata.workspace_root).ok();
    path.and_then(|path| Service::from_str(path.iter().next()?, false).ok()).unwrap_or(Service::Photon)
}

/// Builds the tests, and returns the chosen packages with their test executables.
pub(super) fn build(options: &Options) -> Result<Vec<(Package, Vec<PathBuf>)>> {
    let metadata = workspace::metadata()?;
    let mut chosen = Vec::new();
    for package in metadata.workspace_packages() {
        let is_in_tier = options.tier != Tier::Perf || !Declarations::of(package)?.timed.is_empty();
        if is_in_tier && options.covers(service_of(&metadata, package)) {
            chosen.push((package.clone(), Vec::new()));
        }
    }
    if chosen.is_empty() {
        return Ok(chosen);
    }
    let mut cargo = workspace::cargo()?;
    cargo.args(["build", "--locked", "--tests", "--message-format=json-render-diagnostics"]);
    if options.tier == Tier::Perf {
        cargo.arg("--release").args(chosen.iter().map(|(package, _)| format!("--package={}", package.name)));
    } else {
        // With fewer packages, dependencies would get other features and be compiled again.
        cargo.args(["--workspace", "--bins"]);
    }
    let messages = tempfile::NamedTempFile::new()?;
    relay::run_with_stdout(&mut cargo, Some(messages.reopen()?), relay::classify_cargo)?;
    for message in Message::parse_stream(BufReader::new(messages)) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.profile.test
            && let Some((_, executables)) =
                chosen.iter_mut().find(|(package, _)| package.id == artifact.package_id)
        {
            executables.extend(artifact.executable.map(PathBuf::from));
        }
    }
    Ok(chosen)
}

/// Runs the chosen tests.
pub(super) fn run(options: &Options) -> Result<Vec<Outcome>> {
    let mut logs = tempfile::Builder::new().prefix("photon-tests-").tempdir()?;
    let mut jobs = Vec::new();
    for (package, executables) in build(options)? {
        jobs.extend(jobs_of(&package, &executables, options, logs.path())?);
    }
    jobs.retain(|job| job.name.contains(&options.filter));
    let total = jobs.len();
    let finished = AtomicUsize::new(0);
    // They spend a third of their time waiting for disks and timers.
    let slots = (runner::default_slots() * 3 / 2).min(runner::SLOTS_MAX);
    let outcomes = runner::run(jobs, slots, |outcome, output| {
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        progress::set_status(format!("{count}/{total} tests"));
        match &outcome.status {
            Status::Failed(output) => progress::say(&format!("FAIL {}\n{output}", outcome.name)),
            Status::Passed if options.tier == Tier::Perf => progress::say(output.trim()),
            _ => {}
        }
    });
    logs.disable_cleanup(!xtask::summary::is_success(&outcomes, false));
    Ok(outcomes)
}

fn jobs_of(package: &Package, executables: &[PathBuf], options: &Options, logs: &Path) -> Result<Vec<Job>> {
    let declared = Declarations::of(package)?;
    let folder = package.manifest_path.parent().context("a manifest has no folder")?;
    let mut tests = Vec::new();
    for executable in executables {
        tests.extend(list(executable)?.into_iter().map(|test| (test, executable)));
    }
    tests.sort();
    for prefix in declared.needs.keys().chain(&declared.exclusive).chain(&declared.timed) {
        let is_used = tests.iter().any(|(test, _)| test.starts_with(prefix));
        ensure!(is_used, "{}: {prefix:?} in package.metadata.tests matches no test", package.name);
    }
    tests.retain(|(test, _)| options.tier != Tier::Perf || matches(&declared.timed, test));
    let jobs = tests.into_iter().enumerate().map(|(number, (test, executable))| {
        let mut command = Command::new(executable);
        command.args(["--exact", &test, "--nocapture", "--include-ignored"]).current_dir(folder);
        command.env("CARGO_MANIFEST_DIR", folder).env("PATH", needs::search_path());
        command
            .env(TIER_VARIABLE, options.tier.to_string())
            .env("PROPTEST_RNG_SEED", options.seed().to_string());
        let name = format!("{}::{test}", package.name);
        Job {
            command,
            needs: declared.needs_of(&test),
            deadline: DEADLINE,
            exclusive: options.tier == Tier::Perf || matches(&declared.exclusive, &test),
            log: logs.join(format!("{}-{number}.log", package.name)),
            repeat: format!("{} --filter {name}", options.command("tests")),
            name,
        }
    });
    Ok(jobs.collect())
}

fn list(executable: &Path) -> Result<Vec<String>> {
    let listed = output(Command::new(executable).args(["--list", "--format=terse"]))?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}
