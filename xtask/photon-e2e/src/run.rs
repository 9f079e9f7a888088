//! `cargo xtask e2e`: selects scenarios from the catalog and runs each in its own process.

use std::{
    cmp::Reverse,
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use xtask::{
    needs,
    runner::{self, Job, Slots},
    selection::{GATE_SEED, Service, TIER_VARIABLE, Tier},
    summary::{self, Outcome, Status},
};

use crate::{
    cloud::Backend,
    report::{self, ScenarioResult},
    scenarios::{Scenario, catalog, debian_qemu},
};

/// Options that select and run scenarios.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    /// A standalone test to run instead of the scenarios.
    #[command(subcommand)]
    pub(crate) standalone: Option<StandaloneTest>,
    /// List the scenarios with their tier, service and prerequisites instead of running them.
    #[arg(long)]
    list: bool,
    /// The tier to run. Defaults to the gate, or to all tiers with --filter, --repro or --list.
    #[arg(long, value_enum)]
    tier: Option<Tier>,
    /// Only the scenarios of this service.
    #[arg(long, value_enum)]
    service: Option<Service>,
    /// Only scenarios whose name contains this; may be given several times.
    #[arg(long)]
    filter: Vec<String>,
    /// Only scenarios with this metadata backend.
    #[arg(long, value_enum)]
    backend: Option<Backend>,
    /// The seed of all random choices. By default it is fixed in the gate, and fresh otherwise.
    #[arg(long)]
    seed: Option<u64>,
    /// Keep the scenarios' directories even if they pass.
    #[arg(long)]
    keep: bool,
    /// Use Debian 13's QEMU 10 instead of the host's QEMU. The first run downloads it.
    #[arg(long)]
    debian_13_qemu: bool,
    /// Fail if a scenario is skipped.
    #[arg(long)]
    strict: bool,
    /// Number of concurrent scenarios. Defaults to one per core, and half as many again while they leave a core idle.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(runner::SLOTS_MAX)))]
    jobs: Option<u16>,
    /// With `--tier soak`, keep starting new rounds for this many minutes.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    minutes: u64,
    /// Reproduce a failure by running one scenario with the same seed.
    #[arg(long, value_name = "SEED/SCENARIO", value_parser = parse_repro, conflicts_with_all = ["seed", "filter"])]
    repro: Option<(u64, String)>,
    /// Write the outcomes to this JSON file, and leave the summary and exit status to `cargo xtask test`.
    #[arg(long, hide = true)]
    results: Option<PathBuf>,
}

fn parse_repro(text: &str) -> Result<(u64, String), String> {
    let (seed, name) = text.split_once('/').ok_or("expected SEED/SCENARIO, as printed by a failed run")?;
    Ok((seed.parse().map_err(|error| format!("invalid seed {seed:?}: {error}"))?, name.to_owned()))
}

/// Tests that are not part of the scenario catalog.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StandaloneTest {
    /// Inject faults into a FlareDB cluster under load and check the clients' history.
    Flaredb(crate::faults::Options),
    /// Inject faults into a ChainFire or etcd cluster under load and check the clients' history.
    Chainfire(crate::faults::V3Options),
    /// Inject faults into services that use the embedded metadata store.
    Embedded(crate::faults::Options),
    /// Compare gossip failure detection times in ChainFire and Serf.
    Gossip(crate::gossip::Options),
}

impl Options {
    fn tier(&self) -> Tier {
        let searches_all_tiers = self.list || self.repro.is_some() || !self.filter.is_empty();
        self.tier.unwrap_or(if searches_all_tiers { Tier::Full } else { Tier::Gate })
    }

    fn first_seed(&self) -> u64 {
        let explicit = self.repro.as_ref().map(|(seed, _)| *seed).or(self.seed);
        explicit.unwrap_or_else(|| if self.tier() == Tier::Gate { GATE_SEED } else { rand::random() })
    }

    fn selected_scenarios(&self) -> Vec<(Service, &'static Scenario)> {
        let is_selected = |(service, scenario): &(Service, &Scenario)| {
            scenario.runs_in(self.tier())
                && self.service.is_none_or(|selected| selected == *service)
                && self.backend.is_none_or(|backend| backend == scenario.backend)
                && self.repro.as_ref().is_none_or(|(_, name)| name == scenario.name)
                && (self.filter.is_empty() || self.filter.iter().any(|part| scenario.name.contains(part)))
        };
        catalog::all().filter(is_selected).collect()
    }
}

/// Runs or lists the selected scenarios.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let mut selected = options.selected_scenarios();
    ensure!(
        !selected.is_empty() || options.results.is_some(),
        "no scenario matches; see cargo xtask e2e --list"
    );
    if options.list {
        println!("{}", list(&selected));
        return Ok(ExitCode::SUCCESS);
    }
    selected.sort_by_key(|(_, scenario)| Reverse(scenario.usual_s));
    let root = tempfile::Builder::new().prefix("photon-e2e-").tempdir()?.keep();
    let mut outcomes = Vec::new();
    let mut results = Vec::new();
    let mut seed = options.first_seed();
    let started = Instant::now();
    loop {
        println!("{} scenarios with seed {seed}", selected.len());
        let jobs = selected.iter().map(|(_, scenario)| job(scenario, options, seed, &root));
        let slots = options.jobs.map_or_else(|| Slots::at_least(runner::default_slots()), Slots::exactly);
        for outcome in runner::run(jobs.collect::<Result<_>>()?, slots, announce) {
            results.extend(ScenarioResult::new(&outcome, seed, scenario_dir(&root, seed, &outcome.name)));
            outcomes.push(outcome);
        }
        if options.tier() != Tier::Soak
            || results.is_empty()
            || started.elapsed() >= Duration::from_mins(options.minutes)
        {
            break;
        }
        seed = rand::random();
    }
    if results.iter().any(|result| result.error.is_some() || result.dir.exists()) {
        println!(
            "the report is {}, with logs and histories beside it",
            report::write(&root, &results)?.display()
        );
    } else {
        fs::remove_dir_all(root)?;
    }
    if let Some(file) = &options.results {
        fs::write(file, serde_json::to_vec(&outcomes)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    println!("{}{}", summary::slowest("scenarios", &outcomes), summary::render(&outcomes));
    Ok(if summary::is_success(&outcomes, options.strict) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn list(scenarios: &[(Service, &Scenario)]) -> String {
    let rows = scenarios.iter().map(|(service, Scenario { tier, is_timed, usual_s, name, needs, .. })| {
        let tier = format!("{tier}{}", if *is_timed { "+perf" } else { "" });
        format!("\n{tier:9}  {service:14}  {usual_s:7}  {name} [{needs}]")
    });
    let header = format!("{:9}  {:14}  SECONDS  SCENARIO [NEEDS]", "TIER", "SERVICE");
    [header].into_iter().chain(rows).collect()
}

fn scenario_dir(root: &Path, seed: u64, name: &str) -> PathBuf {
    root.join(format!("{seed}-{name}"))
}

fn job(scenario: &Scenario, options: &Options, seed: u64, root: &Path) -> Result<Job> {
    let name = scenario.name;
    let tier = options.tier();
    let dir = scenario_dir(root, seed, scenario.name);
    let mut needs: Vec<_> = scenario.needs.split_whitespace().map(str::to_owned).collect();
    let mut path: Vec<_> = env::split_paths(&needs::search_path()).collect();
    let needs_qemu = scenario.needs.contains("qemu-");
    let uses_debian_qemu = scenario.uses_debian_qemu || (options.debian_13_qemu && needs_qemu);
    let mut deadline = scenario.deadline();
    if uses_debian_qemu {
        needs.extend([needs::ROOT, "mmdebstrap"].map(str::to_owned));
        path.insert(0, debian_qemu::bin_dir(&dir));
        deadline += debian_qemu::DOWNLOAD_TIME;
    }
    if tier == Tier::Gate {
        path.insert(0, shadow_undeclared(&needs, root.join("undeclared").join(name))?);
    }
    let mut command = Command::new(env::current_exe()?);
    command.args(["scenario", name, &seed.to_string()]).arg(&dir).args(options.keep.then_some("--keep"));
    command.args(uses_debian_qemu.then_some("--debian-13-qemu"));
    command.env(TIER_VARIABLE, tier.to_string()).env("PATH", env::join_paths(path)?);
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    let qemu = if options.debian_13_qemu { " --debian-13-qemu" } else { "" };
    let repro_tier = if tier == Tier::Soak { Tier::Full } else { tier };
    Ok(Job {
        name: name.to_owned(),
        command,
        needs,
        deadline,
        exclusive: scenario.is_exclusive || tier == Tier::Perf,
        log: dir.with_extension("log"),
        repeat: format!("cargo xtask e2e{profile} --tier {repro_tier} --repro {seed}/{name}{qemu}"),
    })
}

/// Creates a directory of failing stubs for the programs that a scenario has not declared, to be placed first
/// in `PATH`. Otherwise a missing prerequisite would pass in CI, which has everything installed, and fail for
/// a newcomer.
fn shadow_undeclared(declared: &[String], dir: PathBuf) -> Result<PathBuf> {
    fs::create_dir_all(&dir)?;
    for (program, package) in needs::PROGRAMS.iter().filter(|(program, _)| !program.starts_with('/')) {
        if !declared.iter().any(|need| needs::package(need) == Some(package)) {
            let file = dir.join(program);
            let script =
                format!("#!/bin/sh\necho 'add {program} to the needs of this scenario' >&2\nexit 127\n");
            fs::write(&file, script).with_context(|| format!("cannot write {}", file.display()))?;
            fs::set_permissions(file, fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(dir)
}

#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn announce(outcome: &Outcome, output: &str) {
    let Outcome { name, wall, cpu, .. } = outcome;
    let times = format!("{:.1} s, {:.1} s CPU", wall.as_secs_f64(), cpu.as_secs_f64());
    match &outcome.status {
        Status::Passed => print!("PASS {name} ({times})\n{output}"),
        Status::Failed(output) => println!("FAIL {name} ({times})\n{output}"),
        Status::Skipped(missing) => println!("SKIP {name} (needs {})", missing.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use clap::{FromArgMatches as _, ValueEnum as _};

    use super::*;

    fn parse(line: &str) -> Options {
        let command = Options::augment_args(clap::Command::new("e2e").no_binary_name(true));
        Options::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).unwrap()).unwrap()
    }

    fn names(line: &str) -> Vec<&'static str> {
        parse(line).selected_scenarios().iter().map(|(_, scenario)| scenario.name).collect()
    }

    #[test]
    fn printed_repro_command_selects_same_scenario_and_seed() {
        let root = tempfile::tempdir().unwrap();
        for options in ["", "--tier full", "--tier perf"].map(parse) {
            let (_, scenario) = options.selected_scenarios()[0];
            let command = job(scenario, &options, 7, root.path()).unwrap().repeat;
            let line = &command[command.find("--tier").unwrap()..];
            assert_eq!(
                (names(line), parse(line).first_seed(), parse(line).tier()),
                (vec![scenario.name], 7, options.tier())
            );
        }
        assert!(parse_repro("a_b").is_err() && parse_repro("x/a_b").is_err());
    }

    #[test]
    fn list_shows_every_scenario_with_its_tier_and_service() {
        let text = list(&parse("--list").selected_scenarios());
        assert_eq!(text.lines().skip(1).count(), catalog::all().count());
        for (line, (service, scenario)) in text.lines().skip(1).zip(catalog::all()) {
            let columns: Vec<_> = line.split_whitespace().collect();
            assert!(columns[0].starts_with(&scenario.tier.to_string()), "{line}");
            assert_eq!([columns[1], columns[3]], [&service.to_string(), scenario.name]);
        }
    }

    #[test]
    fn gate_covers_every_service_with_a_fixed_seed_and_full_covers_everything() {
        for service in Service::value_variants() {
            assert!(!names(&format!("--service {service}")).is_empty(), "{service}");
        }
        assert_eq!(parse("").first_seed(), GATE_SEED);
        assert_eq!(names("--tier pr"), names(""));
        assert_eq!(names("--tier full").len(), catalog::all().count());
    }
}
