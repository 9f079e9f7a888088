//! `cargo xtask lint` and `cargo xtask test`: their stages, and the summary of a run.
//!
//! A run stops when clippy or the build fails. After any other failure the remaining stages still run.

mod api;
mod cargo;
mod crates;
mod planted_predictions;
mod planted_repairs;
mod scenarios;
#[cfg(test)]
mod tests;

use std::{
    ffi::OsString,
    hash::{BuildHasher as _, RandomState},
    process::Command,
    sync::LazyLock,
    time::Instant,
};

use anyhow::{Result, ensure};
use clap::Args;
use xtask::{
    needs,
    runner::children_cpu,
    selection::{GATE_SEED, Service, Tier},
    summary::{self, Outcome, Status},
};

use crate::{harness, progress, relay, setup, tidy, workspace};

/// Which static checks to run.
#[derive(Debug, Args)]
pub(crate) struct LintOptions {
    /// Only this stage, or those whose name contains this: format, scripts, web, ebpf, clippy, docs, tidy.
    #[arg(long, default_value = "", hide_default_value = true)]
    stage: String,
    /// Fail if a check is skipped, as CI does.
    #[arg(long)]
    strict: bool,
}

/// Which tests to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How much to test.
    #[arg(long, value_enum, default_value = "gate")]
    tier: Tier,
    /// Only the tests and scenarios of this service. No other tests are compiled.
    #[arg(long, value_enum)]
    service: Option<Service>,
    /// Only this stage, or those whose name contains this: build, tests, doc tests, simulation, e2e;
    /// api and planted in the full tier; gossip in the perf tier. The stages of `lint` are accepted too.
    #[arg(long, default_value = "", hide_default_value = true)]
    stage: String,
    /// Only the crate tests (CRATE::TEST) and scenarios whose name contains this. If it names a crate, no
    /// other tests are compiled.
    #[arg(long, default_value = "", hide_default_value = true)]
    filter: String,
    /// The seed of property tests, simulation and scenarios. By default it is fixed in the gate, and fresh
    /// otherwise.
    #[arg(long)]
    seed: Option<u32>,
    /// Fail if a check is skipped, as CI does.
    #[arg(long)]
    strict: bool,
}

impl Options {
    fn seed(&self) -> u64 {
        static FRESH: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()) >> 32);
        self.seed.map_or(if self.tier == Tier::Gate { GATE_SEED } else { *FRESH }, u64::from)
    }

    fn covers(&self, service: Service) -> bool {
        self.service.is_none_or(|chosen| chosen == service)
    }

    /// The command that runs one stage again.
    fn command(&self, stage: &str) -> String {
        if lint_stages().iter().any(|lint| lint.name == stage) {
            return format!("cargo xtask lint --stage {stage}");
        }
        format!("cargo xtask test --tier {} --seed {} --stage '{stage}'", self.tier, self.seed())
    }
}

enum Action {
    /// One check; if it fails, the run stops.
    Required(fn(&Options) -> Result<()>),
    /// One check.
    Check(fn(&Options) -> Result<()>),
    /// Several checks, with their title in the summary.
    Suite(&'static str, fn(&Options) -> Result<Vec<Outcome>>),
}

struct Stage {
    name: &'static str,
    is_chosen: bool,
    needs: &'static [&'static str],
    action: Action,
}

/// The static checks, cheap ones first. Tidy builds the binaries, to read their flags and settings.
fn lint_stages() -> Vec<Stage> {
    use Action::{Check, Required};
    let stage = |name, needs, action| Stage { name, is_chosen: true, needs, action };
    vec![
        stage("format", &["cargo-fmt"], Check(|_| cargo::format())),
        stage("scripts", &["shellcheck", "pyflakes3", "mypy"], Check(|_| tidy::scripts())),
        stage("web", &["node", "npm", "jq"], Check(|_| web())),
        stage("ebpf", tidy::EBPF_NEEDS, Check(|_| tidy::ebpf())),
        stage("clippy", &["cargo-clippy"], Required(|_| cargo::clippy())),
        stage("docs", &[], Check(|_| cargo::docs())),
        stage("tidy", &[], Check(|_| tidy::workspace_rules())),
    ]
}

/// The stages of a tier, cheap ones first. `--stage` can also select a static check.
fn test_stages(options: &Options) -> Vec<Stage> {
    use Action::{Check, Required, Suite};
    let stage = |name, is_chosen, needs, action| Stage { name, is_chosen, needs, action };
    let is_perf = options.tier == Tier::Perf;
    let is_unfiltered = options.filter.is_empty();
    let is_full_run = !is_perf && is_unfiltered && options.service.is_none();
    let runs_simulation = !is_perf && is_unfiltered && options.covers(Service::Flaredb);
    let runs_gossip = is_perf && is_unfiltered && options.covers(Service::Chainfire);
    // Only the name of a crate test has these characters.
    let runs_scenarios = !options.filter.contains(['-', ':']);
    let runs_planted = is_full_run && options.tier != Tier::Gate;
    let checks_api = is_full_run && options.tier == Tier::Full;
    let mut stages = if is_full_run && !options.stage.is_empty() { lint_stages() } else { Vec::new() };
    stages.extend([
        stage("build", true, &[], Required(|options| crates::build(options).map(drop))),
        stage("tests", true, &[], Suite("crate tests", crates::run)),
        stage("doc tests", is_full_run, &[], Check(|_| cargo::doc_tests())),
        stage("simulation", runs_simulation, &[], Check(simulation)),
        stage("api programs", checks_api, &["git"], Check(|_| api::check_programs())),
        stage("api items", checks_api, &[needs::SEMVER_CHECKS, "git"], Check(|_| api::check_items())),
        stage("e2e", runs_scenarios, &[], Suite("scenarios", scenarios::run)),
        stage(
            "planted",
            runs_planted,
            &["root", "curl", "ip", "nft", "strace", "qemu-system-x86_64", "qemu-img"],
            Check(planted),
        ),
        stage("planted repairs", runs_planted, &["root", "cc"], Check(|_| planted_repairs::check())),
        stage(
            "planted predictions",
            runs_planted,
            planted_predictions::NEEDS,
            Check(|_| planted_predictions::check()),
        ),
        stage(
            "gossip",
            runs_gossip,
            &["root", "ip", "nft", "serf"],
            Check(|_| harness::e2e(&split_args("gossip --release"))),
        ),
    ]);
    stages.retain(|stage| stage.is_chosen);
    stages
}

/// Runs the static checks.
pub(crate) fn lint(options: LintOptions) -> Result<()> {
    let LintOptions { stage, strict } = options;
    let options =
        Options { tier: Tier::Gate, service: None, stage, filter: String::new(), seed: None, strict };
    run(lint_stages(), &options)
}

/// Runs the tests of a tier.
pub(crate) fn test(options: &Options) -> Result<()> {
    run(test_stages(options), options)
}

/// Keeps the stage named `pattern`, or else those whose name contains it.
fn select(mut stages: Vec<Stage>, pattern: &str) -> Result<Vec<Stage>> {
    let names: Vec<_> = stages.iter().map(|stage| stage.name).collect();
    let is_exact = names.contains(&pattern);
    stages.retain(|stage| if is_exact { stage.name == pattern } else { stage.name.contains(pattern) });
    ensure!(!stages.is_empty(), "no stage has {pattern:?} in its name; they are: {}", names.join(", "));
    Ok(stages)
}

/// Runs the stages and prints the summary.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn run(stages: Vec<Stage>, options: &Options) -> Result<()> {
    let stages = select(stages, &options.stage)?;
    if options.stage != "format" {
        setup::run(setup::Scope::Build)?;
    }
    workspace::enter_mirror()?;
    let Report { outcomes, slowest, matched } = run_stages(&stages, options)?;
    workspace::keep_updated_expectations()?;
    println!("{slowest}{}", summary::render(&outcomes));
    ensure!(summary::is_success(&outcomes, false), "checks failed");
    ensure!(summary::is_success(&outcomes, options.strict), "checks were skipped, which --strict forbids");
    ensure!(
        matched > 0 || options.filter.is_empty(),
        "no test in this tier has {:?} in its name",
        options.filter
    );
    Ok(())
}

#[derive(Default)]
struct Report {
    outcomes: Vec<Outcome>,
    /// Each suite's table of slowest checks.
    slowest: String,
    /// The number of checks in all suites.
    matched: usize,
}

fn run_stages(stages: &[Stage], options: &Options) -> Result<Report> {
    let mut report = Report::default();
    for stage in stages {
        let (outcome, checks) = progress::stage(stage.name, || stage.run(options))?;
        progress::print_line(&result_line(&outcome, &checks));
        let has_failed = matches!(outcome.status, Status::Failed(_));
        report.matched += checks.len();
        match stage.action {
            Action::Suite(title, _) if !has_failed => {
                report.slowest += &summary::slowest(title, &checks);
                report.outcomes.extend(checks);
            }
            _ => report.outcomes.push(outcome),
        }
        if has_failed && matches!(stage.action, Action::Required(_)) {
            progress::print_line("the remaining stages were not run");
            break;
        }
    }
    Ok(report)
}

fn result_line(stage: &Outcome, checks: &[Outcome]) -> String {
    let (label, detail) = match &stage.status {
        Status::Failed(error) => ("FAIL", error.clone()),
        Status::Skipped(missing) => ("skip", format!("needs {}", missing.join(", "))),
        Status::Passed if checks.is_empty() => ("ok", String::new()),
        Status::Passed if summary::is_success(checks, false) => ("ok", summary::counts(checks)),
        Status::Passed => ("FAIL", summary::counts(checks)),
    };
    progress::stage_line(label, &stage.name, stage.wall, &detail)
}

impl Stage {
    /// Returns the stage's own outcome, and those of a suite's checks.
    fn run(&self, options: &Options) -> Result<(Outcome, Vec<Outcome>)> {
        let started = Instant::now();
        let cpu_before = children_cpu();
        let missing = needs::missing(self.needs)?;
        let result = match self.action {
            _ if !missing.is_empty() => Ok((Status::Skipped(missing), Vec::new())),
            Action::Required(run) | Action::Check(run) => run(options).map(|()| (Status::Passed, Vec::new())),
            Action::Suite(_, run) => run(options).map(|checks| (Status::Passed, checks)),
        };
        let (status, checks) =
            result.unwrap_or_else(|error| (Status::Failed(format!("error: {error:#}")), Vec::new()));
        let wall = started.elapsed();
        let cpu = children_cpu().saturating_sub(cpu_before);
        Ok((
            Outcome { name: self.name.to_owned(), status, wall, cpu, repeat: options.command(self.name) },
            checks,
        ))
    }
}

/// Checks the format, lints and types of the console's JavaScript, and its bundled libraries.
fn web() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let console = scratch.path().join("console");
    xtask::web::stage(workspace::root(), &console)?;
    let mut npm = Command::new("npm");
    npm.args(["run", "--silent", "lint"]).current_dir(console);
    relay::run_quietly(npm.env("OPENAPI_DIR", workspace::root().join("docs/openapi")))
}

fn split_args(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

fn simulation(options: &Options) -> Result<()> {
    let simulate = |line: &str| relay::run_quietly(&mut harness::sim_command(&split_args(line))?);
    let (seeds, points) = if options.tier == Tier::Gate { (50, 1_000) } else { (300, 10_000) };
    simulate(&format!("--seeds {seeds} --from {}", options.seed()))?;
    simulate(&format!("power-cut --points {points} --seed {}", options.seed()))?;
    if options.tier != Tier::Gate {
        simulate("--plant all --seeds 200")?;
    }
    Ok(())
}

fn planted(options: &Options) -> Result<()> {
    harness::e2e(&split_args(&format!("--plant all --seed {}", options.seed())))
}
