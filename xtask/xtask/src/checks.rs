//! `cargo xtask test`: every check that CI makes, as stages with their seconds.
//!
//! All stages run, also after one that failed, so that one run tells everything. They share one profile and one target
//! folder, so that no dependency is compiled twice. The simulation goes on beside the scenarios, so its seconds are only
//! those that it adds.

use std::{
    path::{Path, PathBuf},
    process::Command,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;

use crate::{heavy, progress, setup, tidy, workspace};

/// Which checks to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Only stages whose name contains this: format, tidy, clippy, tests, doc tests, docs, simulation, e2e.
    #[arg(long, default_value = "")]
    stage: String,
}

/// The arguments of [`clippy`] behind `--`, as `cargo clippy` hands them over.
const CLIPPY_ARGS: &str = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";

struct Stage {
    name: &'static str,
    run: Run,
}

enum Run {
    /// It ends before the next stage begins.
    Alone(fn() -> Result<()>),
    /// It goes on beside the later stages, and says in the end what it has found.
    Beside(fn() -> Result<JoinHandle<Result<String>>>),
}

/// Cheap ones come first.
const STAGES: [Stage; 8] = [
    Stage { name: "format", run: Run::Alone(|| cargo(&["fmt", "--all", "--check"])) },
    Stage { name: "tidy", run: Run::Alone(tidy::run) },
    Stage { name: "clippy", run: Run::Alone(clippy) },
    Stage { name: "tests", run: Run::Alone(tests) },
    Stage { name: "doc tests", run: Run::Alone(doc_tests) },
    Stage { name: "docs", run: Run::Alone(docs) },
    Stage { name: "simulation", run: Run::Beside(heavy::start_simulation) },
    Stage { name: "e2e", run: Run::Alone(|| heavy::e2e(&[])) },
];

/// The stages that have ended.
#[derive(Default)]
struct Report {
    lines: Vec<String>,
    failed: Vec<&'static str>,
}

impl Report {
    fn add(&mut self, name: &'static str, took: Duration, outcome: Result<()>) {
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        self.lines.push(format!("{name:10} {:5} s  {verdict}", took.as_secs()));
        if let Err(error) = outcome {
            progress::say(&format!("{name}: {error:#}"));
            self.failed.push(name);
        }
    }
}

/// Runs the stages and prints what each took.
///
/// # Errors
/// When there is no such stage, something is missing on this machine, or a stage failed; it names them all.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) fn run(options: &Options) -> Result<()> {
    let chosen: Vec<_> = STAGES.iter().filter(|stage| stage.name.contains(&options.stage)).collect();
    let names = || STAGES.map(|stage| stage.name).join(", ");
    ensure!(!chosen.is_empty(), "no stage has {:?} in its name; they are: {}", options.stage, names());
    setup::run(setup::Scope::Test)?;
    let (mut report, mut going_on) = (Report::default(), Vec::new());
    for &Stage { name, ref run } in chosen {
        progress::say(&format!("── {name}"));
        let started = Instant::now();
        match run {
            Run::Alone(run) => {
                let outcome = run();
                report.add(name, started.elapsed(), outcome);
            }
            Run::Beside(start) => going_on.push((name, start(), started.elapsed())),
        }
    }
    for (name, thread, took) in going_on {
        progress::say(&format!("── the rest of {name}"));
        let started = Instant::now();
        let found = thread.and_then(|thread| thread.join().map_err(|_panic| anyhow!("it panicked"))?);
        report.add(name, took + started.elapsed(), found.map(|found| print!("{found}")));
    }
    println!("\n{}", report.lines.join("\n"));
    if !report.failed.is_empty() {
        bail!("failed: {}", report.failed.join(", "));
    }
    Ok(())
}

fn cargo(arguments: &[&str]) -> Result<()> {
    workspace::run(workspace::cargo()?.args(arguments))
}

fn clippy() -> Result<()> {
    cargo(&["clippy", "--locked", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"])
}

fn doc_tests() -> Result<()> {
    cargo(&["test", "--locked", "--workspace", "--doc", "--quiet"])
}

/// What `cargo clippy` starts in place of rustc, if it is installed.
fn clippy_driver() -> Option<PathBuf> {
    let output = Command::new("rustc").args(["--print", "sysroot"]).output().ok()?;
    let driver = Path::new(String::from_utf8(output.stdout).ok()?.trim()).join("bin/clippy-driver");
    driver.exists().then_some(driver)
}

/// With nextest where it is installed, since it runs each test in a process of its own and says which are slow.
fn tests() -> Result<()> {
    let nextest = Command::new("cargo").args(["nextest", "--version"]).output();
    if nextest.is_ok_and(|output| output.status.success()) {
        return cargo(&["nextest", "run", "--locked", "--workspace", "--profile", "ci"]);
    }
    cargo(&["test", "--locked", "--workspace", "--lib", "--bins", "--tests", "--no-fail-fast"])
}

/// It goes on from what clippy has checked: with another compiler, or other arguments, cargo would check everything again. Each crate gets a
/// folder of its own: in one that they share, each writes the index of all others anew, which takes ten times as long as the crate itself.
fn docs() -> Result<()> {
    let mut cargo = workspace::cargo()?;
    cargo.env("RUSTDOC", workspace::root().join("xtask/xtask/src/rustdoc.sh"));
    if let Some(driver) = clippy_driver() {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", driver).env("CLIPPY_ARGS", CLIPPY_ARGS);
    }
    cargo.args(["doc", "--locked", "--workspace", "--no-deps", "--document-private-items", "--quiet"]);
    workspace::run(cargo.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links"))
}
