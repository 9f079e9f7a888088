//! The test runner for crate tests and scenarios: each job is a process with prerequisites, a deadline and a
//! log.
//!
//! Nothing is retried and no result is cached. It needs no tool beyond the toolchain, so a newcomer runs
//! tests exactly as CI does.

mod child;
mod idle;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    fs::{self, File},
    num::NonZero,
    path::PathBuf,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;

pub use self::child::children_cpu;
use crate::{
    needs,
    summary::{Outcome, Status},
};

/// The environment variable with a job's slot, below [`SLOTS_MAX`]. Jobs that run at the same time have
/// different slots.
pub const SLOT_VARIABLE: &str = "TEST_SLOT";

/// The maximum number of concurrent jobs. Most are disk-bound, so more would only slow each other down.
pub const SLOTS_MAX: u16 = 8;

/// One test or scenario.
#[derive(Debug)]
pub struct Job {
    /// The job's name in reports.
    pub name: String,
    /// The command to run. The job passes if it exits with 0.
    pub command: Command,
    /// The job's prerequisites; see [`needs`].
    pub needs: Vec<String>,
    /// The time after which the job fails and its processes are killed.
    pub deadline: Duration,
    /// Whether the job must run alone.
    pub exclusive: bool,
    /// The output file, which is kept only if the job fails.
    pub log: PathBuf,
    /// The command line that reruns the job.
    pub repeat: String,
}

/// How many jobs run at the same time.
#[derive(Clone, Copy, Debug)]
pub struct Slots {
    /// These are always in use.
    fixed: u16,
    /// These take a job only while a core is idle, which it is when jobs wait for timers.
    spare: u16,
}

impl Slots {
    /// Always this many jobs.
    pub fn exactly(count: u16) -> Self {
        Self { fixed: count, spare: 0 }
    }

    /// This many jobs, and one more for every two cores while the host is partly idle.
    pub fn at_least(count: u16) -> Self {
        let fixed = count.min(SLOTS_MAX);
        Self { fixed, spare: default_slots().div_ceil(2).min(SLOTS_MAX - fixed) }
    }
}

/// One slot for each core.
pub fn default_slots() -> u16 {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    u16::try_from(cores).unwrap_or(SLOTS_MAX).min(SLOTS_MAX)
}

/// Runs the jobs in their order, the exclusive ones last. `report` gets each outcome with the job's output,
/// as soon as it is known.
pub fn run(jobs: Vec<Job>, slots: Slots, report: impl Fn(&Outcome, &str) + Sync) -> Vec<Outcome> {
    run_with_probe(jobs, slots, idle::has_idle_core, report)
}

fn run_with_probe(
    jobs: Vec<Job>,
    slots: Slots,
    has_idle_core: impl Fn() -> bool + Send,
    report: impl Fn(&Outcome, &str) + Sync,
) -> Vec<Outcome> {
    let (exclusive, shared): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| job.exclusive);
    let outcomes = Mutex::new(Vec::new());
    // The spare slots measure in turn, so that one idle core starts only one job.
    let probe = Mutex::new(has_idle_core);
    for (jobs, slots) in [(shared, slots), (exclusive, Slots::exactly(1))] {
        let queue = Mutex::new(VecDeque::from(jobs));
        let next = |slot| {
            if slot >= slots.fixed {
                let has_idle_core = probe.lock();
                let is_finished = || queue.lock().is_empty();
                while !is_finished() && !has_idle_core() {}
            }
            queue.lock().pop_front()
        };
        let work = |slot| {
            while let Some(job) = next(slot) {
                let (outcome, output) = job.run(slot);
                report(&outcome, &output);
                outcomes.lock().push(outcome);
            }
        };
        thread::scope(|scope| {
            for slot in 0..slots.fixed + slots.spare {
                scope.spawn(move || work(slot));
            }
        });
    }
    outcomes.into_inner()
}

impl Job {
    fn run(mut self, slot: u16) -> (Outcome, String) {
        let started = Instant::now();
        let (status, cpu, output) = self.execute(slot).unwrap_or_else(|error| {
            (Status::Failed(format!("error: {error:#}")), Duration::ZERO, String::new())
        });
        (Outcome { name: self.name, status, wall: started.elapsed(), cpu, repeat: self.repeat }, output)
    }

    fn execute(&mut self, slot: u16) -> Result<(Status, Duration, String)> {
        let missing = needs::missing(&self.needs)?;
        if !missing.is_empty() {
            return Ok((Status::Skipped(missing), Duration::ZERO, String::new()));
        }
        let log = File::create(&self.log).with_context(|| format!("cannot create {}", self.log.display()))?;
        self.command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let exit = child::run(self.command.env(SLOT_VARIABLE, slot.to_string()), self.deadline)?;
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let log = self.log.display();
        let status = match exit.status {
            Some(status) if status.success() => {
                fs::remove_file(&self.log)?;
                Status::Passed
            }
            Some(status) => Status::Failed(format!("{output}{status}; log: {log}")),
            None => Status::Failed(format!(
                "error: exceeded its deadline of {:?}; log: {log}\n{output}",
                self.deadline
            )),
        };
        Ok((status, exit.cpu, output))
    }
}
