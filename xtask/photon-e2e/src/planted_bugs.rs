//! Mutation tests of the harness. Servers run with one planted bug at a time, and each must fail a run that otherwise passes.
//!
//! `cargo xtask e2e --plant` builds such servers into a folder of their own and runs this from there.

use std::{
    collections::BTreeSet,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

/// What a process with bugs in it is told to do wrong.
const VARIABLE: &str = "PHOTON_PLANTED_BUG";
const ALL: &str = "all";
/// What a run prints before what does not hold.
const MARKS: [&str; 2] = ["BROKEN ", "error: "];

/// In what is told of a fault that was not got over; what the history says is more.
const STUCK: &str = " after the start: ";

/// Bug of a database, and the fault under which it shows.
const IN_DATABASES: [(&str, &str); 5] = [
    ("skip-fsync", "blackout"),
    ("acknowledge-early", "blackout"),
    ("read-without-index", "pause-leader"),
    ("no-tombstone", "kill-any"),
    ("purge-before-flush", "kill-all"),
];

/// A bug, and the run in which it shows.
struct Plant {
    bug: &'static str,
    program: &'static str,
    run: Vec<&'static str>,
}

fn plants() -> Vec<Plant> {
    let in_databases = IN_DATABASES.into_iter().flat_map(|(bug, fault)| {
        ["flaredb", "chainfire"].map(|program| Plant {
            bug,
            program,
            run: vec![program, "--faults", fault, "--secs=30"],
        })
    });
    let in_keeper = Plant {
        bug: "hide-older-leases",
        program: "chainfire",
        run: vec!["chainfire", "--faults", "kill-any", "--secs=30"],
    };
    let in_migrator = Plant {
        bug: "skip-seal",
        program: "migrator",
        run: vec!["--filter", "records_move_while_their_service_writes"],
    };
    in_databases.chain([in_keeper, in_migrator]).collect()
}

/// Which bugs.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Its name, or `all`.
    bug: String,
    /// Makes the same choices again; by default a new one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
}

/// Plants one bug after the other; fails unless each is found.
///
/// # Errors
/// When there is no such bug, or a run cannot be started.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let seed = options.seed.unwrap_or_else(rand::random).to_string();
    let chosen: Vec<_> =
        plants().into_iter().filter(|plant| options.bug == ALL || options.bug == plant.bug).collect();
    let names = || plants().iter().map(|plant| plant.bug).collect::<BTreeSet<_>>();
    ensure!(!chosen.is_empty(), "{:?} is no bug; {ALL:?} is every one of {:?}", options.bug, names());
    let (mut missed, mut sound) = (0, BTreeSet::new());
    for Plant { bug, program, run } in chosen {
        let arguments = [&["run"], run.as_slice(), &["--seed", &seed]].concat();
        if sound.insert(run.clone()) {
            let broken = found("", &arguments)?;
            ensure!(broken.is_none(), "{} does not hold without a bug either: {broken:?}", run.join(" "));
        }
        let broken = found(bug, &arguments)?;
        if broken.as_ref().is_some_and(|words| words.contains(STUCK)) {
            // That may be the machine's doing.
            let also = found("", &arguments)?;
            ensure!(also.is_none(), "{} holds only now and then without a bug: {also:?}", run.join(" "));
        }
        missed += usize::from(broken.is_none());
        let words =
            broken.map_or_else(|| format!("NOT FOUND with seed {seed}"), |check| format!("found: {check}"));
        println!("{bug:20} {program:10} {words}");
    }
    println!("{missed} planted bugs were not found");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The first thing that does not hold of a run with the bug: by a check of the history, if there is one.
fn found(bug: &str, arguments: &[&str]) -> Result<Option<String>> {
    let ran = Command::new(std::env::current_exe()?).args(arguments).env(VARIABLE, bug).output();
    let ran = ran.context("the run cannot be started")?;
    let told = String::from_utf8_lossy(&ran.stdout);
    let broken = |line| MARKS.iter().find_map(|mark| str::trim_start(line).strip_prefix(mark));
    let mut all = told.lines().filter_map(broken);
    let first = all.next();
    ensure!(
        ran.status.success() || first.is_some(),
        "the run ended with {} and does not say what is broken:\n{told}{}",
        ran.status,
        String::from_utf8_lossy(&ran.stderr)
    );
    let check = first.into_iter().chain(all).find(|words| !words.contains(STUCK)).or(first);
    Ok(check.map(|words| words.chars().take(300).collect()))
}
