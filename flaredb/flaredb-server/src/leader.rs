//! The leader's background work: history compaction and tombstone collection.
//!
//! Both go through the Raft log, because every replica must discard the same data. The work is best-effort: a
//! deposed leader only wastes a proposal, and the next round retries a failed one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use flaredb_engine::{NamespaceId, NamespaceInfo, TombstonePage};
use flaredb_proto::v1::{
    CollectTombstones, CompactHistory, NamespaceMode, flare_request::Command, flare_response::Outcome,
};
use photon_runtime::aligned_interval;
use tokio::time::Instant;

use crate::{
    config::StorageConfig,
    history::{Retention, RevisionTimeline},
    node::Node,
    region::{Region, Route},
    service::spawn_blocking_read,
    status::RequestError,
};

/// Number of tombstone collections per retention period.
const COLLECTIONS_PER_RETENTION: u32 = 24;

/// Minimum number of expired idempotency IDs that justifies a log entry.
const EXPIRED_IDS_MIN: u64 = 1_000;

/// A member's write frees at most this much beyond the excess, which keeps the command short.
const TRIM_SLACK_BYTES: u64 = 64 << 10;
/// Exceeds a member's largest batch. The leader frees a greater excess, such as after a resize.
const TRIM_BYTES_MAX: u64 = 4 << 20;

/// Periodically compacts history and collects tombstones while this node leads `region`. Runs until the
/// future is dropped.
pub(crate) async fn run_compaction(node: Arc<Node>, region: Arc<Region>, config: StorageConfig) {
    let mut tick = aligned_interval(Duration::from_millis(config.history_check_ms));
    let mut leader = LeaderState::new(&config);
    loop {
        tick.tick().await;
        if !region.group.leads() {
            leader.timelines.clear();
            continue;
        }
        // Skip tombstone collection unless a majority of clocks agree on the time.
        let before_ts =
            node.clock_agreement.has_majority().then(|| node.clock.before_now(leader.tombstone_retention));
        let round = Round { uptime: leader.start.elapsed(), before_ts, format: region.state.format() };
        for plan in leader.plan(&region, round) {
            if let Err(error) = execute_plan(&region, plan).await {
                log_failure(region.id, &error);
                break;
            }
        }
    }
}

/// The cleanup to run on one namespace.
#[derive(Debug, Clone, Copy)]
enum Plan {
    /// Compacts history up to and including `revision`, and at least its oldest `bytes`. Drops idempotency
    /// IDs up to `ids_revision`.
    History { namespace_id: u32, revision: u64, bytes: u64, ids_revision: u64 },
    /// Collects tombstones older than `before_ts`.
    Tombstones { namespace_id: u32, before_ts: u64 },
}

async fn execute_plan(region: &Region, plan: Plan) -> Result<(), RequestError> {
    match plan {
        Plan::History { namespace_id, revision, bytes, ids_revision } => {
            let size_target = revision_to_free_bytes(region, namespace_id, bytes).await?;
            compact(region, Route::Local, namespace_id, revision.max(size_target), ids_revision).await
        }
        Plan::Tombstones { namespace_id, before_ts } => {
            collect_tombstones(region, namespace_id, before_ts).await
        }
    }
}

/// Compacts the history of a project's namespace if it exceeds the namespace's size. Keeps idempotency IDs.
pub(crate) async fn trim_history(region: &Region, route: Route, name: &str) -> Result<(), RequestError> {
    let namespace = region.state.namespace(name);
    let Some(namespace) = namespace.filter(|info| info.history_bytes > info.bytes_max) else { return Ok(()) };
    let slack = TRIM_SLACK_BYTES.min(namespace.bytes_max / 8);
    let bytes = TRIM_BYTES_MAX.min(namespace.history_bytes - namespace.bytes_max + slack);
    let state = region.state.clone();
    let id = namespace.id;
    let revision = spawn_blocking_read(name, move || state.history_up_to(id, bytes)).await?;
    // The newest revision is always retained.
    if revision < namespace.oldest_stored_revision() {
        return Ok(());
    }
    match compact(region, route, id.0, revision, 0).await {
        // The caller's own write has not been proposed.
        Err(RequestError::Indeterminate) => {
            Err(RequestError::Unavailable("the leader did not respond; nothing was written".to_owned()))
        }
        result => result,
    }
}

/// Returns the revision up to which history must be compacted to free `bytes`, or 0 if no compaction is
/// needed.
async fn revision_to_free_bytes(region: &Region, namespace_id: u32, bytes: u64) -> Result<u64, RequestError> {
    if bytes == 0 {
        return Ok(0);
    }
    let state = region.state.clone();
    spawn_blocking_read("", move || state.history_up_to(NamespaceId(namespace_id), bytes)).await
}

/// Proposes compactions until `revision` is reached, because each command removes only a bounded amount.
async fn compact(
    region: &Region,
    route: Route,
    namespace_id: u32,
    revision: u64,
    ids_revision: u64,
) -> Result<(), RequestError> {
    let mut previous_oldest = None;
    loop {
        let started = Instant::now();
        let command = CompactHistory { namespace_id, revision, ids_revision: Some(ids_revision) };
        match region.propose_via(route, Command::CompactHistory(command)).await? {
            // In format 1, the remainder of a very large revision stays until the cluster is upgraded.
            Outcome::Done(oldest) if region.state.format() < 2 && previous_oldest == Some(oldest) => {
                return Ok(());
            }
            Outcome::Done(oldest) if oldest <= revision => previous_oldest = Some(oldest),
            // The compaction is complete, or was rejected because the namespace has been deleted.
            _ => return Ok(()),
        }
        flaredb_node::pause_after_heavy_command(started.elapsed()).await;
    }
}

/// Scans the local state for expired tombstones on a blocking thread, and proposes their removal by key.
async fn collect_tombstones(region: &Region, namespace_id: u32, before_ts: u64) -> Result<(), RequestError> {
    let mut start = Some(Bytes::new());
    while let Some(start_key) = start {
        let state = region.state.clone();
        let scan = move || state.old_tombstones(NamespaceId(namespace_id), before_ts, &start_key);
        let TombstonePage { keys, next } = spawn_blocking_read("", scan).await?;
        if !keys.is_empty() {
            let command = CollectTombstones { namespace_id, before_ts, keys };
            region.propose(Command::CollectTombstones(command)).await?;
        }
        start = next;
    }
    Ok(())
}

fn log_failure(region: u64, refusal: &RequestError) {
    match refusal {
        RequestError::NotLeader { .. } | RequestError::Indeterminate => {}
        refusal => {
            tracing::warn!(region, %refusal, "history compaction failed; the next round will retry")
        }
    }
}

/// The inputs of one compaction round.
#[derive(Debug, Clone, Copy)]
struct Round {
    uptime: Duration,
    /// Tombstones below this timestamp have expired. `None` skips tombstone collection.
    before_ts: Option<u64>,
    /// The format of the region's state.
    format: u32,
}

/// State that persists between rounds.
struct LeaderState {
    start: Instant,
    timelines: BTreeMap<u32, RevisionTimeline>,
    retention: Retention,
    tombstone_retention: Duration,
    last_collection: Option<Duration>,
}

impl LeaderState {
    fn new(config: &StorageConfig) -> Self {
        Self {
            start: Instant::now(),
            timelines: BTreeMap::new(),
            retention: config.retention(),
            tombstone_retention: Duration::from_millis(config.tombstone_retention_ms),
            last_collection: None,
        }
    }

    fn plan(&mut self, region: &Region, mut round: Round) -> Vec<Plan> {
        let namespaces = region.state.namespaces();
        self.timelines
            .retain(|id, _| namespaces.binary_search_by_key(id, |namespace| namespace.id.0).is_ok());
        round.before_ts = round.before_ts.filter(|_| self.collection_is_due(round.uptime));
        namespaces
            .iter()
            .filter_map(|namespace| self.plan_one(namespace, round, region.budget.is_low_on_space(namespace)))
            .collect()
    }

    fn plan_one(&mut self, namespace: &NamespaceInfo, round: Round, is_low_on_space: bool) -> Option<Plan> {
        let namespace_id = namespace.id.0;
        if namespace.mode == NamespaceMode::Eventual {
            return round.before_ts.map(|before_ts| Plan::Tombstones { namespace_id, before_ts });
        }
        let timeline = self.timelines.entry(namespace_id).or_default();
        timeline.record(round.uptime, namespace.revision);
        let ids_revision = timeline.id_expiry_target(round.uptime, self.retention);
        let own_bytes_max = if namespace.project().is_some() { namespace.bytes_max } else { u64::MAX };
        let bytes = namespace.history_bytes.saturating_sub(self.retention.bytes_max.min(own_bytes_max));
        // The newest revision is always retained, even if it alone exceeds the limit.
        let bytes = if namespace.oldest_revision < namespace.revision { bytes } else { 0 };
        // Deleted records use space until their history is compacted.
        let retention =
            if is_low_on_space { Retention { revisions_max: 0, ..self.retention } } else { self.retention };
        let revision = timeline.compaction_target(round.uptime, namespace.oldest_revision, retention);
        // In format 1, idempotency IDs are dropped together with their revisions.
        let has_old_ids = round.format >= 2 && namespace.ids_to_forget(ids_revision) >= EXPIRED_IDS_MIN;
        let is_due = revision.is_some() || bytes > 0 || has_old_ids || namespace.is_compacting();
        let revision = revision.unwrap_or_else(|| namespace.oldest_revision.saturating_sub(1));
        is_due.then_some(Plan::History { namespace_id, revision, bytes, ids_revision })
    }

    fn collection_is_due(&mut self, uptime: Duration) -> bool {
        let period = self.tombstone_retention / COLLECTIONS_PER_RETENTION;
        let due = self.last_collection.is_none_or(|last| uptime.saturating_sub(last) >= period);
        if due {
            self.last_collection = Some(uptime);
        }
        due
    }
}
