//! The contract as a test suite: one check per guarantee (a *promise* in this API), run against a real
//! backend.
//!
//! [`run`] takes a [`Harness`], which connects stores to one service's data and can crash, restart and
//! compact the backend. The suite writes only under `conformance/` in the service's prefix, with a unique
//! prefix per run, so it can run against a store that is in use.
//!
//! Like a real caller, the suite retries transient errors ([`StoreError::is_transient`]), and resends commits
//! with the same idempotency id. It never tolerates an incorrect response.

mod batches;
mod case;
mod conflicts;
mod crashes;
mod dry_runs;
mod limits;
mod prefixes;
mod races;
mod ranges;
mod scans;
mod versions;
mod watches;

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::time::timeout;

use self::case::{Case, CheckResult, Violation};
use crate::{Cause, MetadataStore, Namespace, StoreError, Version, deprecated::is_check_selected};

/// Timeout of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(180);

/// Controls the backend under test. An error from any method fails the current check.
#[async_trait]
pub trait Harness: Send + Sync {
    /// The service's namespace.
    fn namespace(&self) -> Namespace;

    /// Opens a store on the data, as a separate process would.
    ///
    /// # Errors
    /// If the store cannot be opened.
    async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Cause>;

    /// Kills the backend without warning, like `kill -9`, and restarts it. Existing stores and watches may
    /// return errors afterwards.
    ///
    /// # Errors
    /// If the backend does not restart.
    async fn crash(&self) -> Result<(), Cause>;

    /// Forces compaction of the history up to and including `up_to`.
    ///
    /// # Errors
    /// If the backend cannot be compacted.
    async fn compact(&self, up_to: Version) -> Result<(), Cause>;
}

type CheckFn = for<'a> fn(&'a Case<'a>) -> BoxFuture<'a, CheckResult>;

macro_rules! promises {
    ($($module:ident :: $name:ident),* $(,)?) => {
        &[$((stringify!($name), |case| $module::$name(case).boxed())),*]
    };
}

/// All checks with their names.
const CHECKS: &[(&str, CheckFn)] = promises![
    versions::versions_never_repeat,
    versions::reads_see_acknowledged_writes,
    conflicts::conflict_reports_actual_records,
    conflicts::delete_of_a_wrong_version_changes_nothing,
    conflicts::deleting_absent_key_emits_no_event,
    conflicts::non_empty_prefix_reports_first_record,
    conflicts::parent_is_not_deleted_while_a_child_is_created,
    batches::batch_is_all_or_nothing,
    batches::batch_is_read_whole,
    batches::idempotent_commit_applies_once,
    races::exactly_one_racing_writer_wins,
    races::no_update_is_lost,
    scans::scan_pages_share_one_revision,
    scans::compacted_token_is_too_old,
    scans::token_of_another_scan_is_refused,
    ranges::scan_applies_range_and_delimiter,
    ranges::scan_truncates_values,
    prefixes::prefix_excludes_adjacent_keys,
    prefixes::key_outside_the_prefix_is_refused,
    watches::watch_delivers_revisions_once_in_order,
    watches::watch_resumes_without_gaps_or_repeats,
    watches::watch_from_now_sees_only_new_writes,
    watches::watch_from_compacted_revision_fails,
    watches::watch_from_future_revision_fails,
    limits::largest_value_round_trips,
    limits::binary_values_round_trip,
    limits::oversized_commit_is_rejected,
    limits::invalid_json_is_rejected,
    dry_runs::dry_run_reads_but_cannot_commit,
    crashes::acknowledged_commits_survive_a_crash,
    crashes::failed_commit_is_not_applied,
];

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The check's name, which states the guarantee.
    pub promise: &'static str,
    /// The failure message, or `None` if the check passed.
    pub violation: Option<String>,
    /// How long the check ran.
    pub took: Duration,
}

/// The results of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The random seed. The same seed reproduces the run's random choices.
    pub seed: u64,
    /// One outcome per check.
    pub outcomes: Vec<Outcome>,
}

impl Report {
    /// True if every check passed.
    pub fn is_clean(&self) -> bool {
        self.violations().next().is_none()
    }

    /// The checks that failed.
    pub fn violations(&self) -> impl Iterator<Item = &Outcome> {
        self.outcomes.iter().filter(|outcome| outcome.violation.is_some())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "conformance, seed {}", self.seed)?;
        for Outcome { promise, violation, took } in &self.outcomes {
            let ms = took.as_millis();
            match violation {
                None => writeln!(f, "  kept    {promise} ({ms} ms)")?,
                Some(message) => writeln!(f, "  BROKEN  {promise} ({ms} ms): {message}")?,
            }
        }
        Ok(())
    }
}

/// The names of all checks.
pub fn promises() -> impl Iterator<Item = &'static str> {
    CHECKS.iter().map(|(name, _)| *name)
}

/// Runs all checks sequentially.
pub async fn run(harness: &dyn Harness, seed: u64) -> Report {
    run_only(harness, seed, |_name| true).await
}

/// Runs the checks whose names match `filter`. Names from earlier releases are also recognized.
pub async fn run_only(harness: &dyn Harness, seed: u64, filter: impl Fn(&str) -> bool) -> Report {
    let mut outcomes = Vec::new();
    for (promise, check) in CHECKS.iter().filter(|(name, _)| is_check_selected(name, &filter)) {
        let started = Instant::now();
        let violation = run_check(harness, seed, promise, *check).await.err();
        if let Some(how) = &violation {
            tracing::warn!(promise, %how, "conformance check failed");
        }
        let violation = violation.map(|violation| violation.to_string());
        outcomes.push(Outcome { promise, violation, took: started.elapsed() });
    }
    Report { seed, outcomes }
}

async fn run_check(harness: &dyn Harness, seed: u64, promise: &str, check: CheckFn) -> CheckResult {
    let run_case = async {
        let case = Case::new(harness, seed, promise).await?;
        check(&case).await
    };
    timeout(CHECK_TIMEOUT, run_case).await.unwrap_or_else(|_elapsed| {
        Err(Violation::new(format!("timed out after {} s", CHECK_TIMEOUT.as_secs())))
    })
}
