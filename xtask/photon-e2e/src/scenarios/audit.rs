//! The audit log: what it records, what it survives, and how fast it is.

use std::time::Duration;

use anyhow::Result;

use super::{
    Run, print_note,
    scripts::{measured_time, script},
};
use crate::budget;

const QUERY_TIME_MAX: Duration = Duration::from_millis(100);

pub(super) async fn audit_log_has_every_changing_call(run: Run) -> Result<()> {
    script(run, "audit/coverage.sh").await
}

pub(super) async fn audit_log_names_what_was_deleted_by_id(run: Run) -> Result<()> {
    script(run, "audit/names.sh").await
}

pub(super) async fn audit_log_survives_kills_restores_and_lost_nodes(run: Run) -> Result<()> {
    script(run, "audit/faults.sh").await
}

/// A query of 100,000 entries takes at most 100 ms, and recording adds at most 10 % to a change.
pub(super) async fn audit_log_is_fast(run: Run) -> Result<()> {
    let dir = run.dir.clone();
    script(run, "audit/speed.sh").await?;
    for query in ["list", "search", "filter", "user"] {
        let time = measured_time(&dir, query)?;
        print_note(&format!("{query}: {time:?}"));
        budget::time(&format!("audit query ({query})"), time, QUERY_TIME_MAX)?;
    }
    let change = measured_time(&dir, "change")?;
    let overhead = measured_time(&dir, "overhead")?;
    print_note(&format!("a change takes {change:?}, of which {overhead:?} are for the audit log"));
    budget::time("recording a change", overhead, change.saturating_sub(overhead) / 10)
}
