//! Mutation tests of the harness. Servers run with one planted bug at a time, and each must fail a run that
//! otherwise passes.
//!
//! `cargo xtask e2e --plant` builds these servers in a separate directory and runs this program from there.

use std::{
    collections::BTreeSet,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

/// The environment variable that activates a planted bug.
const VARIABLE: &str = "PHOTON_PLANTED_BUG";
const ALL: &str = "all";
/// The prefixes of failure lines in a run's output.
const FAILURE_PREFIXES: [&str; 2] = ["BROKEN ", "error: "];

/// Mark a failure to recover from a fault, which is weaker evidence than a violation in the history.
const NO_RECOVERY_MARKERS: [&str; 2] = [" after the start: ", "cannot check the history: "];

/// Each database bug and the fault that exposes it.
const DATABASE_BUGS: [(&str, &str); 5] = [
    ("skip-fsync", "blackout"),
    ("acknowledge-early", "blackout"),
    ("read-without-index", "pause-leader"),
    ("no-tombstone", "kill-any"),
    ("purge-before-flush", "kill-all"),
];

/// A bug and the run that must detect it.
struct PlantedBug {
    bug: &'static str,
    program: &'static str,
    run: Vec<&'static str>,
}

fn planted_bugs() -> Vec<PlantedBug> {
    let database_bugs = DATABASE_BUGS.into_iter().flat_map(|(bug, fault)| {
        ["flaredb", "chainfire"].map(|program| PlantedBug {
            bug,
            program,
            run: vec![program, "--faults", fault, "--secs=30"],
        })
    });
    // No faults, because every new leader scans all leases again and so finds the hidden ones.
    let lease_bug = PlantedBug {
        bug: "hide-older-leases",
        program: "chainfire",
        run: vec!["chainfire", "--faults", "none", "--secs=30"],
    };
    let migrator_bug = PlantedBug {
        bug: "skip-seal",
        program: "migrator",
        run: vec!["--filter", "records_migrate_under_write_load"],
    };
    database_bugs.chain([lease_bug, migrator_bug]).collect()
}

/// Options of the mutation test.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// The bug's name, or `all`.
    bug: String,
    /// Random seed, to repeat a run. By default a new seed is generated.
    #[arg(long)]
    seed: Option<u64>,
}

/// Activates the selected bugs one at a time. Fails unless each is detected.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let seed = options.seed.unwrap_or_else(rand::random).to_string();
    let selected: Vec<_> = planted_bugs()
        .into_iter()
        .filter(|planted| options.bug == ALL || options.bug == planted.bug)
        .collect();
    let names = || planted_bugs().iter().map(|planted| planted.bug).collect::<BTreeSet<_>>();
    ensure!(!selected.is_empty(), "unknown bug {:?}; expected {ALL:?} or one of {:?}", options.bug, names());
    let mut missed = 0;
    let mut verified_runs = BTreeSet::new();
    for PlantedBug { bug, program, run } in selected {
        let arguments = [&["run"], run.as_slice(), &["--seed", &seed]].concat();
        if verified_runs.insert(run.clone()) {
            let failure = run_with_bug("", &arguments)?;
            ensure!(failure.is_none(), "{} fails even without a planted bug: {failure:?}", run.join(" "));
        }
        let failure = run_with_bug(bug, &arguments)?;
        if failure.as_deref().is_some_and(is_recovery_failure) {
            // A slow host can also cause this, so repeat the run without the bug.
            let baseline_failure = run_with_bug("", &arguments)?;
            ensure!(
                baseline_failure.is_none(),
                "{} is flaky without a planted bug: {baseline_failure:?}",
                run.join(" ")
            );
        }
        missed += usize::from(failure.is_none());
        let message =
            failure.map_or_else(|| format!("NOT FOUND with seed {seed}"), |check| format!("found: {check}"));
        println!("{bug:20} {program:10} {message}");
    }
    println!("{missed} planted bugs were not found");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs with `bug` active and returns its most telling failure.
fn run_with_bug(bug: &str, arguments: &[&str]) -> Result<Option<String>> {
    let output = Command::new(std::env::current_exe()?).args(arguments).env(VARIABLE, bug).output();
    let output = output.context("the run cannot be started")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let failure = strongest_failure(&stdout);
    ensure!(
        output.status.success() || failure.is_some(),
        "the run exited with {} without reporting a failure:\n{stdout}{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(failure.map(|message| message.chars().take(300).collect()))
}

/// Returns the first violation in a run's output, or else the first failure to recover.
fn strongest_failure(output: &str) -> Option<&str> {
    let failure =
        |line| FAILURE_PREFIXES.iter().find_map(|prefix| str::trim_start(line).strip_prefix(prefix));
    output.lines().filter_map(failure).min_by_key(|message| is_recovery_failure(message))
}

fn is_recovery_failure(message: &str) -> bool {
    NO_RECOVERY_MARKERS.iter().any(|marker| message.contains(marker))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::catalog;

    #[test]
    fn violation_is_preferred_to_timeouts() {
        let timeouts = "  BROKEN blackout, 2.0 s after the start: timed out\n\
                        BROKEN plasmavmc: cannot check the history: timed out\n";
        assert_eq!(strongest_failure(timeouts), Some("blackout, 2.0 s after the start: timed out"));
        let output = format!("{timeouts}  BROKEN revisions: a write is missing\n");
        assert_eq!(strongest_failure(&output), Some("revisions: a write is missing"));
        assert_eq!(strongest_failure("1 faults proved"), None);
    }

    #[test]
    fn filters_name_existing_scenarios() {
        for planted in planted_bugs() {
            if let ["--filter", name] = planted.run[..] {
                assert!(catalog::all().any(|(_, scenario)| scenario.name == name), "{name}");
            }
        }
    }
}
