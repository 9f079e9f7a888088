//! `cargo xtask test`: the stages of each tier, and the summary of a run.
//!
//! A run stops when format, clippy or the build fails. After any other failure the remaining stages still run.

mod cargo;
mod crates;

use std::{
    ffi::OsString,
    fs,
    hash::{BuildHasher as _, RandomState},
    process::Command,
    sync::LazyLock,
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use xtask::{
    needs,
    runner::children_cpu,
    selection::{GATE_SEED, Service, Tier},
    summary::{self, Outcome, Status},
};

use crate::{heavy, progress, setup, tidy, workspace};

/// Which checks to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How much to test.
    #[arg(long, value_enum, default_value = "gate")]
    tier: Tier,
    /// Only the tests and scenarios of this service.
    #[arg(long, value_enum)]
    service: Option<Service>,
    /// Only this stage, or those whose name contains this: format, scripts, web, clippy, build, tidy, ebpf, tests, doc tests, docs,
    /// simulation, e2e; planted in the full tier; gossip in the perf tier.
    #[arg(long, default_value = "", hide_default_value = true)]
    stage: String,
    /// Only the crate tests (CRATE::TEST) and scenarios whose name contains this.
    #[arg(long, default_value = "", hide_default_value = true)]
    filter: String,
    /// The seed of property tests, simulation and scenarios. By default it is fixed in the gate, and fresh otherwise.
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
        format!("cargo xtask test --tier {} --seed {} --stage '{stage}'", self.tier, self.seed())
    }
}

enum Action {
    /// One check; if it fails, the run stops.
    Required(fn(&Options) -> Result<()>),
    /// One check.
    Check(fn(&Options) -> Result<()>),
    /// Many checks, and what the summary calls them.
    Suite(&'static str, fn(&Options) -> Result<Vec<Outcome>>),
}

struct Stage {
    name: &'static str,
    is_chosen: bool,
    needs: &'static [&'static str],
    action: Action,
}

/// The stages of a tier, cheap ones first.
fn stages(options: &Options) -> Vec<Stage> {
    use Action::{Check, Required, Suite};
    let stage = |name, is_chosen, needs, action| Stage { name, is_chosen, needs, action };
    let (is_perf, is_unfiltered) = (options.tier == Tier::Perf, options.filter.is_empty());
    let is_whole = !is_perf && is_unfiltered && options.service.is_none();
    let simulates = !is_perf && is_unfiltered && options.covers(Service::Flaredb);
    let gossips = is_perf && is_unfiltered && options.covers(Service::Chainfire);
    let plants = is_whole && options.tier != Tier::Gate;
    let mut stages = vec![
        stage("format", is_whole, &["cargo-fmt"], Required(|_| cargo::format())),
        stage("scripts", is_whole, &["shellcheck", "pyflakes3"], Check(|_| tidy::scripts())),
        stage("web", is_whole, &["node", "npm"], Check(|_| web())),
        stage("clippy", is_whole, &["cargo-clippy"], Required(|_| cargo::clippy())),
        stage("build", true, &[], Required(|options| crates::build(options).map(drop))),
        stage("tidy", is_whole, &[], Check(|_| tidy::workspace_rules())),
        stage("ebpf", is_whole, tidy::EBPF_NEEDS, Check(|_| tidy::ebpf())),
        stage("tests", true, &[], Suite("crate tests", crates::run)),
        stage("doc tests", is_whole, &[], Check(|_| cargo::doc_tests())),
        stage("docs", is_whole, &[], Check(|_| cargo::docs())),
        stage("simulation", simulates, &[], Check(simulation)),
        stage("e2e", true, &[], Suite("scenarios", scenarios)),
        stage(
            "planted",
            plants,
            &["root", "curl", "ip", "nft", "strace", "qemu-system-x86_64", "qemu-img"],
            Check(planted),
        ),
        stage(
            "gossip",
            gossips,
            &["root", "ip", "nft", "serf"],
            Check(|_| heavy::e2e(&words("gossip --release"))),
        ),
    ];
    stages.retain(|stage| stage.is_chosen);
    stages
}

/// Runs the stages and prints the summary.
///
/// # Errors
/// When nothing matches the options, a check failed, or one was skipped in a strict run.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut stages = stages(options);
    let names: Vec<_> = stages.iter().map(|stage| stage.name).collect();
    let is_exact = names.contains(&options.stage.as_str());
    stages.retain(
        |stage| if is_exact { stage.name == options.stage } else { stage.name.contains(&options.stage) },
    );
    ensure!(
        !stages.is_empty(),
        "no stage has {:?} in its name; they are: {}",
        options.stage,
        names.join(", ")
    );
    if options.stage != "format" {
        setup::run(setup::Scope::Build)?;
    }
    workspace::enter_mirror()?;
    let (mut outcomes, mut timings, mut slowest) = (Vec::new(), Vec::new(), String::new());
    let mut matched = 0;
    for stage in stages {
        let (whole, parts) = stage.run(options)?;
        let has_failed = matches!(whole.status, Status::Failed(_));
        timings.push(whole.clone());
        matched += parts.len();
        match stage.action {
            Action::Suite(title, _) if !has_failed => {
                slowest += &summary::slowest(title, &parts);
                outcomes.extend(parts);
            }
            _ => outcomes.push(whole),
        }
        if has_failed && matches!(stage.action, Action::Required(_)) {
            progress::say("the remaining stages were not run");
            break;
        }
    }
    workspace::keep_updated_expectations()?;
    println!("{slowest}{}{}", summary::slowest("stages", &timings), summary::render(&outcomes));
    ensure!(summary::is_success(&outcomes, false), "checks failed");
    ensure!(summary::is_success(&outcomes, options.strict), "checks were skipped, which --strict forbids");
    ensure!(
        matched > 0 || options.filter.is_empty(),
        "no test in this tier has {:?} in its name",
        options.filter
    );
    Ok(())
}

impl Stage {
    /// Returns the stage's own outcome, and those of a suite's checks.
    fn run(&self, options: &Options) -> Result<(Outcome, Vec<Outcome>)> {
        progress::say(&format!("── {}", self.name));
        let (started, cpu_before) = (Instant::now(), children_cpu());
        let missing = needs::missing(self.needs)?;
        let result = match self.action {
            _ if !missing.is_empty() => Ok((Status::Skipped(missing), Vec::new())),
            Action::Required(run) | Action::Check(run) => run(options).map(|()| (Status::Passed, Vec::new())),
            Action::Suite(_, run) => run(options).map(|parts| (Status::Passed, parts)),
        };
        let (status, parts) =
            result.unwrap_or_else(|error| (Status::Failed(format!("error: {error:#}")), Vec::new()));
        let (wall, cpu) = (started.elapsed(), children_cpu().saturating_sub(cpu_before));
        Ok((
            Outcome { name: self.name.to_owned(), status, wall, cpu, repeat: options.command(self.name) },
            parts,
        ))
    }
}

/// Checks the format, lints and types of the console's JavaScript.
fn web() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let console = scratch.path().join("console");
    xtask::web::stage(workspace::root(), &console)?;
    workspace::run(Command::new("npm").args(["run", "--silent", "lint"]).current_dir(console))
}

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

fn simulation(options: &Options) -> Result<()> {
    let (seeds, points) = if options.tier == Tier::Gate { (50, 1_000) } else { (300, 10_000) };
    heavy::sim(&words(&format!("--seeds {seeds} --from {}", options.seed())))?;
    heavy::sim(&words(&format!("power-cut --points {points} --seed {}", options.seed())))?;
    if options.tier != Tier::Gate {
        heavy::sim(&words("--plant all --seeds 200"))?;
    }
    Ok(())
}

fn planted(options: &Options) -> Result<()> {
    heavy::e2e(&words(&format!("--plant all --seed {}", options.seed())))
}

fn scenarios(options: &Options) -> Result<Vec<Outcome>> {
    let results = tempfile::NamedTempFile::new()?;
    let mut arguments = words(&format!("--tier {} --seed {}", options.tier, options.seed()));
    arguments.extend(options.service.map(|service| format!("--service={service}").into()));
    arguments.extend([
        format!("--filter={}", options.filter).into(),
        "--results".into(),
        results.path().into(),
    ]);
    heavy::e2e(&arguments)?;
    serde_json::from_slice(&fs::read(results.path())?).context("the scenarios left no results")
}
