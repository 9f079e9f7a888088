//! The audit log: what it records, what it survives, and how fast it is.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};

use super::{Run, print_note, scripts::script};
use crate::budget;

const QUERY_TIME_MAX: Duration = Duration::from_millis(100);

pub(super) async fn audit_log_has_every_changing_call(run: Run) -> Result<()> {
    script(run, "audit/coverage.sh").await
}

pub(super) async fn audit_log_survives_kills_restores_and_lost_nodes(run: Run) -> Result<()> {
    script(run, "audit/faults.sh").await
}

/// A query of 100,000 entries takes at most 100 ms, and recording adds at most 10 % to a change.
pub(super) async fn audit_log_is_fast(run: Run) -> Result<()> {
    let file = run.dir.join("figures");
    script(run, "audit/speed.sh").await?;
    let figures = fs::read_to_string(file)?;
    let figure = |name: &str| {
        let microseconds = figures.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        microseconds.map(Duration::from_micros).with_context(|| format!("no figure for {name}"))
    };
    for query in ["list", "search", "filter", "user"] {
        budget::time(&format!("audit query ({query})"), figure(query)?, QUERY_TIME_MAX)?;
    }
    let change = figure("change")?;
    let overhead = figure("overhead")?;
    print_note(&format!("a change takes {change:?}, of which {overhead:?} are for the audit log"));
    budget::time("recording a change", overhead, change.saturating_sub(overhead) / 10)
}
