//! Crate tests: builds the test executables, and runs each of their tests as a job.
//!
//! A crate declares its tests' requirements in `[package.metadata.tests]`; see [`Declarations`]. Plain
//! `cargo test` does not read them, so a test with prerequisites also has a matching `#[ignore]`.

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
use serde::Deserialize;
use xtask::{
    needs,
    process::output,
    runner::{self, Job},
    selection::{TIER_VARIABLE, Tier},
    summary::{Outcome, Status},
};

use super::Options;
use crate::{progress, relay, workspace};

const DEADLINE: Duration = Duration::from_secs(420);

/// Each entry is a prefix of test names, and must match a test.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Declarations {
    /// The prerequisites of the matching tests.
    needs: BTreeMap<String, Vec<String>>,
    /// Tests that must run alone.
    exclusive: Vec<String>,
    /// Tests with a time budget, which the perf tier enforces.
    timed: Vec<String>,
}

impl Declarations {
    fn from_package(package: &Package) -> Result<Self> {
        let declarations = package.metadata.get("tests").map(Self::deserialize).transpose();
        Ok(declarations
            .with_context(|| format!("{}: package.metadata.tests", package.name))?
            .unwrap_or_default())
    }

    fn needs_of(&self, test: &str) -> Vec<String> {
        let matching = self.needs.iter().filter(|(prefix, _)| test.starts_with(*prefix));
        matching.flat_map(|(_, needs)| needs.clone()).collect()
    }

    /// Checks a test's `#[ignore]` reason against its declarations.
    fn check_ignore(&self, test: &str, reason: Option<&str>) -> Result<()> {
        let mut needs = self.needs_of(test);
        if matches(&self.exclusive, test) {
            needs.push("an idle host".to_owned());
        }
        if needs.is_empty() {
            ensure!(reason.is_none(), "{test} has #[ignore], but no needs in package.metadata.tests");
        } else {
            let expected = format!("needs {}", needs.join(", "));
            ensure!(
                reason == Some(&expected),
                "{test} must have #[ignore = {expected:?}], to match package.metadata.tests"
            );
        }
        Ok(())
    }
}

fn matches(prefixes: &[String], test: &str) -> bool {
    prefixes.iter().any(|prefix| test.starts_with(prefix))
}

/// Returns the crates that a filter names, or `None` if it may match a test of any crate.
///
/// A job is called `CRATE::TEST`, and only a crate's name can contain a hyphen.
fn crates_named_by<'a>(filter: &str, crates: &[&'a str]) -> Option<Vec<&'a str>> {
    let mut named = crates.to_vec();
    match filter.split_once("::") {
        Some((name, _)) if crates.contains(&name) => named.retain(|other| *other == name),
        Some((suffix, _)) if suffix.contains('-') => named.retain(|name| name.ends_with(suffix)),
        None if filter.contains('-') => named.retain(|name| name.contains(filter)),
        _ => return None,
    }
    Some(named)
}

/// Returns the packages that can have a test that the options select.
fn chosen_packages<'a>(metadata: &'a Metadata, options: &Options) -> Result<Vec<&'a Package>> {
    let mut packages = metadata.workspace_packages();
    packages.retain(|package| package.targets.iter().any(|target| target.test));
    let names: Vec<_> = packages.iter().map(|package| package.name.as_str()).collect();
    let named = crates_named_by(&options.filter, &names).unwrap_or(names);
    let mut chosen = Vec::new();
    for package in packages {
        let is_in_tier = options.tier != Tier::Perf || !Declarations::from_package(package)?.timed.is_empty();
        let is_in_service = options.covers(workspace::service_of(metadata, package));
        if is_in_tier && is_in_service && named.contains(&package.name.as_str()) {
            chosen.push(package);
        }
    }
    Ok(chosen)
}

/// Builds the tests, and returns the chosen packages with their test executables.
pub(super) fn build(options: &Options) -> Result<Vec<(Package, Vec<PathBuf>)>> {
    let metadata = workspace::metadata()?;
    let chosen = chosen_packages(&metadata, options)?;
    let mut packages: Vec<_> = chosen.iter().map(|&package| (package.clone(), Vec::new())).collect();
    if packages.is_empty() {
        return Ok(packages);
    }
    let mut cargo = workspace::cargo_for_profile(options.tier == Tier::Perf)?;
    cargo.args(["build", "--locked", "--tests", "--message-format=json-render-diagnostics"]);
    if options.tier == Tier::Perf {
        cargo
            .arg("--release")
            .args(packages.iter().map(|(package, _)| format!("--package={}", package.name)));
    } else if options.service.is_none() && options.filter.is_empty() {
        // The later stages need the binaries, and one build keeps all cores busy.
        cargo.args(["--workspace", "--bins"]);
    } else {
        // Cargo adds the binaries of a package that has integration tests.
        cargo.args(workspace::select(chosen.iter().map(|package| package.name.as_str())));
    }
    let messages = tempfile::NamedTempFile::new()?;
    relay::run_with_stdout(&mut cargo, Some(messages.reopen()?), relay::classify_cargo)?;
    for message in Message::parse_stream(BufReader::new(messages)) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.profile.test
            && let Some((_, executables)) =
                packages.iter_mut().find(|(package, _)| package.id == artifact.package_id)
        {
            executables.extend(artifact.executable.map(PathBuf::from));
        }
    }
    Ok(packages)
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
    // Oversubscribe, because the tests spend a third of their time waiting for disks and timers.
    let slots = runner::Slots::at_least(runner::default_slots() * 3 / 2);
    let outcomes = runner::run(jobs, slots, |outcome, output| {
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        progress::set_status(format!("{count}/{total} tests"));
        match &outcome.status {
            Status::Failed(output) => progress::print_line(&format!("FAIL {}\n{output}", outcome.name)),
            Status::Passed if options.tier == Tier::Perf => progress::print_line(output.trim()),
            _ => {}
        }
    });
    logs.disable_cleanup(!xtask::summary::is_success(&outcomes, false));
    Ok(outcomes)
}

fn jobs_of(package: &Package, executables: &[PathBuf], options: &Options, logs: &Path) -> Result<Vec<Job>> {
    let declarations = Declarations::from_package(package)?;
    let dir = package.manifest_path.parent().context("a manifest has no parent directory")?;
    let mut tests = Vec::new();
    for executable in executables {
        let reasons = ignore_reasons(executable)?;
        for test in list(executable, "--include-ignored")? {
            let reason = reasons.get(&test).map(String::as_str);
            declarations.check_ignore(&test, reason).with_context(|| package.name.to_string())?;
            tests.push((test, executable));
        }
    }
    tests.sort();
    for prefix in declarations.needs.keys().chain(&declarations.exclusive).chain(&declarations.timed) {
        let is_used = tests.iter().any(|(test, _)| test.starts_with(prefix));
        ensure!(is_used, "{}: {prefix:?} in package.metadata.tests matches no test", package.name);
    }
    tests.retain(|(test, _)| options.tier != Tier::Perf || matches(&declarations.timed, test));
    let jobs = tests.into_iter().enumerate().map(|(number, (test, executable))| {
        let mut command = Command::new(executable);
        command.args(["--exact", &test, "--nocapture", "--include-ignored"]).current_dir(dir);
        command.env("CARGO_MANIFEST_DIR", dir).env("PATH", needs::search_path());
        command
            .env(TIER_VARIABLE, options.tier.to_string())
            .env("PROPTEST_RNG_SEED", options.seed().to_string());
        let name = format!("{}::{test}", package.name);
        Job {
            command,
            needs: declarations.needs_of(&test),
            deadline: DEADLINE,
            exclusive: options.tier == Tier::Perf || matches(&declarations.exclusive, &test),
            log: logs.join(format!("{}-{number}.log", package.name)),
            repeat: format!("{} --filter {name}", options.command("tests")),
            name,
        }
    });
    Ok(jobs.collect())
}

fn list(executable: &Path, selection: &str) -> Result<Vec<String>> {
    let listing = output(Command::new(executable).args(["--list", "--format=terse", selection]))?;
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// The ignored tests with their reasons. The harness prints a reason only when it skips the test.
fn ignore_reasons(executable: &Path) -> Result<BTreeMap<String, String>> {
    let ignored = list(executable, "--ignored")?;
    if ignored.is_empty() {
        return Ok(BTreeMap::new());
    }
    let report = output(Command::new(executable).args(["--exact", "--color=never"]).args(ignored))?;
    Ok(report.lines().filter_map(parse_ignored).collect())
}

fn parse_ignored(line: &str) -> Option<(String, String)> {
    let (test, reason) = line.strip_prefix("test ")?.split_once(" ... ignored")?;
    Some((test.to_owned(), reason.trim_start_matches(", ").to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_selects_crates_only_if_it_names_them() {
        let named = |filter| crates_named_by(filter, &["dns-core", "dns-server", "db-server", "xtask"]);

        assert_eq!(named("dns-server::zones"), Some(vec!["dns-server"]));
        assert_eq!(named("xtask::"), Some(vec!["xtask"]));
        assert_eq!(named("-server::zones"), Some(vec!["dns-server", "db-server"]));
        assert_eq!(named("dns-"), Some(vec!["dns-core", "dns-server"]));
        assert_eq!(named("no-such-crate"), Some(Vec::new()));
        for filter in ["", "dns", "xtask", "server::zones"] {
            assert_eq!(named(filter), None, "{filter}");
        }
    }

    #[test]
    fn ignore_must_match_the_declarations() {
        let json = r#"{"needs": {"disk::": ["root", "xz"]}, "exclusive": ["load::"]}"#;
        let declarations: Declarations = serde_json::from_str(json).unwrap();
        let is_accepted = |line| {
            let (test, reason) = parse_ignored(line).unwrap();
            declarations.check_ignore(&test, Some(&reason)).is_ok()
        };

        assert!(is_accepted("test disk::full ... ignored, needs root, xz"));
        assert!(is_accepted("test load::peak ... ignored, needs an idle host"));
        assert!(!is_accepted("test disk::full ... ignored, needs root"));
        assert!(!is_accepted("test plain ... ignored"));
        assert!(declarations.check_ignore("disk::full", None).is_err());
        assert!(declarations.check_ignore("plain", None).is_ok());
    }
}
