//! The cloud's one list of problems.
//!
//! Each voter gathers evidence from all processes and nodes (`prober`), applies the `rules`, and follows the
//! findings over time (`tracker`). Voters do not coordinate and write no records, so the list needs neither
//! quorum nor disk space. The CLI runs the same probes and rules when no voter answers.
//!
//! # Invariants
//! - A problem ends only after its check has run and passed, or its subject has left the cloud.
//! - Delays use the monotonic clock.

pub(crate) mod boot;
pub(crate) mod crashes;
pub(crate) mod executable;
mod metrics;
mod monitor;
mod resources;
pub(crate) mod silences;
mod tracker;

use std::collections::BTreeSet;

use photon_cluster::problems::{findings, is_error, prober, processes, quorum, rules, sort};
use photon_join_proto::cloud::Problem;
use tokio::time::Instant;

pub(crate) use self::monitor::Monitor;

const PROBLEMS_MAX: usize = 1_000;

/// The result of one evaluation, for notifications.
#[derive(Debug)]
pub(crate) struct Round {
    /// The problems that have lasted long enough to be announced, and have not ended.
    pub(crate) problems: Vec<Problem>,
    /// The problems that are listed now, however new.
    pub(crate) current: Vec<Problem>,
    /// The IDs of problems that are silenced, or covered by their cause. They may still be among `problems`.
    pub(crate) hidden_ids: BTreeSet<String>,
    pub(crate) started_at: Instant,
    /// True on the first voter by name of those whose control component answers and has finished starting.
    pub(crate) is_sender: bool,
}
