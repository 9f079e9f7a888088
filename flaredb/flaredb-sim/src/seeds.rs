//! Runs many seeds, each in its own process, so that runs share no state.

use std::{
    io::Read as _,
    ops::Range,
    process::{Child, Command, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use crate::{planted::Bug, run::scratch_dir};

/// A run that takes longer is considered hung.
const RUN_SECS_MAX: u64 = 120;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The seeds to run and their options.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seeds: Range<u64>,
    pub(crate) bug: Option<Bug>,
    pub(crate) jobs: usize,
    pub(crate) stop_on_failure: bool,
}

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeedResult {
    pub(crate) seed: u64,
    pub(crate) findings: Vec<String>,
    /// The run's statistics, in the order of `Verdict::counts`.
    pub(crate) counts: [u64; 7],
}

/// Runs the plan's seeds in parallel, invoking the callback as each finishes. Returns the results in seed
/// order.
pub(crate) fn run_all(plan: &Plan, on_result: impl Fn(&SeedResult) + Sync) -> Result<Vec<SeedResult>> {
    let next = AtomicU64::new(plan.seeds.start);
    let should_stop = AtomicBool::new(false);
    let results: Mutex<Vec<SeedResult>> = Mutex::default();
    std::thread::scope(|scope| {
        let work = || -> Result<()> {
            while !should_stop.load(Ordering::Relaxed) {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= plan.seeds.end {
                    break;
                }
                let result = run_in_subprocess(seed, plan.bug)?;
                on_result(&result);
                should_stop.fetch_or(plan.stop_on_failure && !result.findings.is_empty(), Ordering::Relaxed);
                results.lock().unwrap_or_else(PoisonError::into_inner).push(result);
            }
            Ok(())
        };
        let workers: Vec<_> = (0..plan.jobs).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_by_key(|result| result.seed);
    Ok(results)
}

fn run_in_subprocess(seed: u64, bug: Option<Bug>) -> Result<SeedResult> {
    let mut command = Command::new(std::env::current_exe()?);
    // The parent owns the directory, because the child's threads may write to it until the child exits.
    let dir = tempfile::tempdir_in(scratch_dir())?;
    command.args(["one", "--seed", &seed.to_string(), "--dir"]).arg(dir.path());
    if let Some(bug) = bug {
        command.args(["--plant", &bug.name()]);
    }
    let child = command.env("RUST_BACKTRACE", "0").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (output, is_success) = wait(child)?;
    let mut result = SeedResult { seed, ..SeedResult::default() };
    for line in output.lines() {
        match line.strip_prefix("counts ") {
            Some(counts) => {
                for (count, word) in result.counts.iter_mut().zip(counts.split(' ')) {
                    *count = word.parse().context("a run's counts cannot be read")?;
                }
            }
            None => result.findings.extend(line.strip_prefix("found: ").map(str::to_owned)),
        }
    }
    if !is_success && result.findings.is_empty() {
        result.findings.push(format!("the run exited abnormally: {}", output.trim()));
    }
    Ok(result)
}

/// Waits for a run, and returns its output and whether it exited successfully.
fn wait(mut child: Child) -> Result<(String, bool)> {
    let started_at = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if started_at.elapsed() > Duration::from_secs(RUN_SECS_MAX) {
            child.kill()?;
            child.wait()?;
            return Ok((format!("timed out after {RUN_SECS_MAX} s"), false));
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    let mut output = String::new();
    if let Some(mut pipe) = child.stdout.take() {
        pipe.read_to_string(&mut output)?;
    }
    if let Some(mut pipe) = child.stderr.take() {
        pipe.read_to_string(&mut output)?;
    }
    Ok((output, status.success()))
}
