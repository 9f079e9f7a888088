//! Follows findings over time, and decides when a problem begins and ends. This module does no I/O.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use photon_join_proto::cloud::{Fix, Problem};
use serde::{Deserialize, Serialize};

use super::{
    PROBLEMS_MAX,
    findings::{Finding, Findings},
    is_error, sort,
};

const BEGIN_DELAY: Duration = Duration::from_secs(20);
/// The delay for the errors that a normal restart causes.
const OUTAGE_BEGIN_DELAY: Duration = Duration::from_secs(30);
/// Longer than a restarted service takes to find a problem again.
const END_DELAY: Duration = Duration::from_secs(25);
/// No problem begins while this node's other processes may still be starting.
const STARTUP_GRACE: Duration = Duration::from_secs(45);
/// A longer gap between evaluations means that this process was suspended, and proves nothing.
const STEP_MAX: Duration = Duration::from_secs(12);

#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Keyed by ID and by whether it is an error, so that a change of severity is delayed too.
    entries: BTreeMap<(String, bool), Entry>,
    uptime: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    #[serde(with = "SavedProblem")]
    problem: Problem,
    source: String,
    has_begun: bool,
    #[serde(skip)]
    observation: Observation,
    /// Before the problem begins, its time present minus its time absent. Afterwards, its time absent.
    #[serde(skip)]
    timer: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Observation {
    Present,
    Absent,
    /// Its cause, or the same problem as an error, is listed instead.
    Superseded,
    #[default]
    Unknown,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Problem")]
struct SavedProblem {
    id: String,
    kind: String,
    subject: String,
    severity: String,
    message: String,
    fix: String,
    since_unix_ms: u64,
    /// The next run of the checks adds them again.
    #[serde(skip)]
    fixes: Vec<Fix>,
}

impl Tracker {
    /// Resumes from the output of [`Self::save`]. Starts empty if that is damaged.
    pub(super) fn restore(saved: &[u8]) -> Self {
        let entries: Vec<Entry> = serde_json::from_slice(saved).unwrap_or_default();
        let entries = entries.into_iter().take(PROBLEMS_MAX).map(|entry| (key(&entry.problem), entry));
        Self { entries: entries.collect(), uptime: Duration::ZERO }
    }

    /// Encodes the announced problems.
    pub(super) fn save(&self) -> Vec<u8> {
        let entries: Vec<_> = self.entries.values().filter(|entry| entry.has_begun).collect();
        serde_json::to_vec(&entries).unwrap_or_default()
    }

    /// True while the announced problems may be incomplete, because this process has just started.
    pub(super) fn is_starting(&self) -> bool {
        self.uptime < STARTUP_GRACE
    }

    /// Applies an evaluation made `elapsed` after the previous one. Returns true if a problem began or ended.
    pub(super) fn update(&mut self, findings: &Findings, elapsed: Duration, now_ms: u64) -> bool {
        let step = elapsed.min(STEP_MAX);
        self.uptime += step;
        self.admit(findings, now_ms);
        let may_begin = !self.is_starting();
        let mut has_changed = false;
        self.entries.retain(|_, entry| {
            let had_begun = entry.has_begun;
            entry.problem.since_unix_ms = entry.problem.since_unix_ms.min(now_ms);
            let observation = entry.observe(findings);
            let may_begin = may_begin && !findings.consequences.contains(&entry.problem.id);
            let is_retained = entry.advance(observation, step, may_begin);
            if !entry.has_begun && findings.consequences.contains(&entry.problem.id) {
                // If it outlasts its cause, the delay starts then.
                entry.timer = Duration::ZERO;
            }
            has_changed |= had_begun != (entry.has_begun && is_retained);
            is_retained
        });
        has_changed
    }

    /// Adds entries for new findings. Warnings get only half of the capacity, so they cannot displace errors.
    fn admit(&mut self, findings: &Findings, now_ms: u64) {
        let mut warnings = self.entries.keys().filter(|(_, is_error)| !is_error).count();
        for Finding { source, problem } in findings.found.values() {
            let is_full =
                self.entries.len() >= PROBLEMS_MAX || (!is_error(problem) && warnings >= PROBLEMS_MAX / 2);
            if is_full || self.entries.contains_key(&key(problem)) {
                continue;
            }
            warnings += usize::from(!is_error(problem));
            let entry = Entry {
                problem: Problem { since_unix_ms: now_ms, ..problem.clone() },
                source: source.clone(),
                has_begun: false,
                observation: Observation::Unknown,
                timer: Duration::ZERO,
            };
            self.entries.insert(key(problem), entry);
        }
    }

    /// The latest findings, and the announced problems that could not be checked.
    pub(super) fn current(&self) -> Vec<Problem> {
        self.list(|entry| match entry.observation {
            Observation::Present => Some(entry.problem.clone()),
            Observation::Unknown if entry.has_begun => {
                let message = format!("{} (cannot be checked now)", entry.problem.message);
                Some(Problem { message, ..entry.problem.clone() })
            }
            _ => None,
        })
    }

    /// The problems to notify about.
    pub(super) fn announced(&self) -> Vec<Problem> {
        self.list(|entry| entry.has_begun.then(|| entry.problem.clone()))
    }

    fn list(&self, select: impl Fn(&Entry) -> Option<Problem>) -> Vec<Problem> {
        // In reverse order, an error precedes the warning with its ID.
        let mut problems: Vec<_> = self.entries.values().rev().filter_map(select).collect();
        problems.dedup_by(|later, earlier| later.id == earlier.id);
        sort(&mut problems);
        problems
    }
}

fn key(problem: &Problem) -> (String, bool) {
    (problem.id.clone(), is_error(problem))
}

impl Entry {
    /// Looks the problem up in `findings`, and adopts its latest text.
    fn observe(&mut self, findings: &Findings) -> Observation {
        match findings.found.get(&self.problem.id) {
            Some(Finding { source, problem }) if problem.severity == self.problem.severity => {
                self.problem = Problem { since_unix_ms: self.problem.since_unix_ms, ..problem.clone() };
                self.source.clone_from(source);
                Observation::Present
            }
            Some(finding) if is_error(&finding.problem) => Observation::Superseded,
            None if findings.symptoms.contains(&self.problem.id) => Observation::Superseded,
            None if findings.unknown.contains(&self.source) => Observation::Unknown,
            _ => Observation::Absent,
        }
    }

    /// Advances the timer. Returns false if the entry is to be removed.
    fn advance(&mut self, observation: Observation, step: Duration, may_begin: bool) -> bool {
        // The time of a change between two evaluations is not known.
        let confirmed = if observation == self.observation { step } else { Duration::ZERO };
        self.observation = observation;
        if self.has_begun {
            let is_absent = observation == Observation::Absent;
            self.timer = if is_absent { self.timer + confirmed } else { Duration::ZERO };
            return self.timer < END_DELAY;
        }
        if observation != Observation::Present {
            self.timer = self.timer.saturating_sub(step);
            return !self.timer.is_zero();
        }
        self.timer += confirmed;
        if may_begin && self.timer >= self.begin_delay() {
            self.has_begun = true;
            self.timer = Duration::ZERO;
        }
        true
    }

    fn begin_delay(&self) -> Duration {
        match self.problem.kind.as_str() {
            "node" | "process" | "quorum" if is_error(&self.problem) => OUTAGE_BEGIN_DELAY,
            _ => BEGIN_DELAY,
        }
    }
}
