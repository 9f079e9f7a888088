//! Check results, and the checks that all stores share.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use super::{
    check::{Revision, Violations, linear, replay, watch},
    history::{Operation, REGISTER_PREFIX, Recorder},
};
use crate::wait::wait_for;

/// The number of violations listed per check. The rest are only counted.
const REPORTED_MAX: usize = 12;
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The records of a store: key → version and value.
pub(super) type Records = BTreeMap<String, (u64, String)>;

/// The results of a run's checks.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// One summary line per check.
    pub(super) lines: Vec<String>,
    pub(super) violations: Violations,
}

impl Verdict {
    /// Creates a verdict whose first line summarizes the workload.
    pub(super) fn with_totals(operation_count: usize, recorder: &Recorder) -> Self {
        let (acknowledged, failed) = recorder.totals();
        let totals = format!(
            "{operation_count} operations, {acknowledged} writes acknowledged, {failed} requests refused or unanswered"
        );
        Self { lines: vec![totals], violations: Violations::new() }
    }

    /// Adds one check's violations. `scope` describes the data that it examined.
    pub(super) fn add(&mut self, check: &str, scope: &str, violations: Violations) {
        let outcome = if violations.is_empty() {
            "holds".to_owned()
        } else {
            format!("{} VIOLATIONS", violations.len())
        };
        self.lines.push(format!("{check:16} {outcome}: {scope}"));
        let omitted = violations.len().saturating_sub(REPORTED_MAX);
        self.violations.extend(
            violations.into_iter().take(REPORTED_MAX).map(|violation| format!("{check}: {violation}")),
        );
        if omitted > 0 {
            self.violations.push(format!("{check}: and {omitted} more"));
        }
    }

    /// Runs the replay and linearizability checks.
    pub(super) fn check_operations(&mut self, operations: &[Operation], log: &[Revision]) {
        let violations = replay::check(operations, log);
        let operation_count = operations.len();
        let revisions = log.len();
        self.add(
            "revisions",
            &format!("{operation_count} operations against {revisions} revisions"),
            violations,
        );
        let is_register = |operation: &&Operation| operation.key.starts_with(REGISTER_PREFIX);
        let registers: Vec<Operation> = operations.iter().filter(is_register).cloned().collect();
        let started = Instant::now();
        let (keys, violations) = linear::check(&registers, log);
        let elapsed_s = started.elapsed().as_secs_f64();
        self.add(
            "linearizability",
            &format!("{} requests of {keys} keys, in {elapsed_s:.1} s", registers.len()),
            violations,
        );
    }

    /// Checks the watches' deliveries against the log.
    pub(super) fn check_watches(&mut self, watches: &[watch::WatchHistory], log: &[Revision]) {
        let violations = watches.iter().flat_map(|history| watch::check(history, log)).collect();
        let resumed: u32 = watches.iter().map(|history| history.resumed).sum();
        let delivered: usize = watches.iter().map(|history| history.delivered.len()).sum();
        self.add("watches", &format!("{delivered} deliveries, resumed {resumed} times"), violations);
    }

    /// Checks that the store's final records are exactly those that the log produces.
    pub(super) fn check_durability(&mut self, actual: &Records, log: &[Revision]) {
        let expected = &final_records(log);
        let keys: BTreeSet<_> = expected.keys().chain(actual.keys()).collect();
        let mismatches = keys.iter().filter(|key| expected.get(**key) != actual.get(**key));
        let violations = mismatches.map(|key| {
            format!(
                "{key}: the history ends with {:?}, but the store has {:?}",
                expected.get(*key),
                actual.get(*key)
            )
        });
        self.add("durability", &format!("{} records read back", actual.len()), violations.collect());
    }
}

/// Waits until `read_hash` returns the same value for every node, and returns that value.
pub(super) async fn wait_for_common_hash<N, H: Clone + Debug + PartialEq>(
    nodes: &[N],
    read_hash: impl AsyncFn(&N) -> Option<H>,
) -> Result<H> {
    let mut hashes = Vec::new();
    let convergence = wait_for("all nodes to have the same hash", CONVERGENCE_TIMEOUT, async || {
        hashes.clear();
        for node in nodes {
            hashes.push(read_hash(node).await?);
        }
        let first = hashes.first()?;
        hashes.iter().all(|other| other == first).then(|| first.clone())
    })
    .await;
    convergence.with_context(|| format!("the last hashes were {hashes:?}"))
}

/// Replays the log.
fn final_records(log: &[Revision]) -> Records {
    let mut records = Records::new();
    for (revision, event) in
        log.iter().flat_map(|entry| entry.events.iter().map(|event| (entry.revision, event)))
    {
        match &event.value {
            Some(value) => drop(records.insert(event.key.clone(), (revision, value.clone()))),
            None => drop(records.remove(&event.key)),
        }
    }
    records
}
