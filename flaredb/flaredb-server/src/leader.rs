//! The leader's background work: it decides what can be discarded.
//!
//! Forgetting is a command in the log, because every replica must forget the same. A leader that is not one any more
//! only wastes a proposal; nothing here has to be exact, and a failed round is followed by the next one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use flaredb_engine::{NamespaceId, NamespaceInfo, TombstonePage};
use flaredb_proto::v1::{
    CollectTombstones, CompactHistory, NamespaceMode, flare_request::Command, flare_response::Outcome,
};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    config::StorageConfig,
    history::{Progress, Retention},
    node::Node,
    region::Region,
    service::off_the_reactor,
    status::Refusal,
};

/// Tombstones are looked for so many times within their retention.
const COLLECTIONS_PER_RETENTION: u32 = 24;

/// Fewer ids than this are not worth an entry in the log.
const IDS_MIN: u64 = 1_000;

/// Lets the leader of `region` forget history and tombstones, for as long as it is polled.
pub(crate) async fn forget(node: Arc<Node>, region: Arc<Region>, config: StorageConfig) {
    let mut tick = interval(Duration::from_millis(config.history_check_ms));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leader = LeaderState::new(&config);
    loop {
        tick.tick().await;
        if !region.group.leads() {
            leader.notes.clear();
            continue;
        }
        // Whose clock may be wrong does not know what is old.
        let before_ts = node.clocks.agree().then(|| node.clock.before_now(leader.tombstones));
        let now = Now { uptime: leader.start.elapsed(), before_ts, format: region.state.format() };
        for plan in leader.plan(&region, now) {
            if let Err(refusal) = carry_out(&region, plan).await {
                report(region.id, &refusal);
                break;
            }
        }
    }
}

/// What is to be forgotten of one namespace.
#[derive(Debug, Clone, Copy)]
enum Plan {
    /// History up to and including a revision, and the oldest `bytes` of it; ids of revisions up to `ids_revision`.
    History { namespace_id: u32, revision: u64, bytes: u64, ids_revision: u64 },
    /// Tombstones that are older than a timestamp.
    Tombstones { namespace_id: u32, before_ts: u64 },
}

async fn carry_out(region: &Region, plan: Plan) -> Result<(), Refusal> {
    match plan {
        Plan::History { namespace_id, revision, bytes, ids_revision } => {
            let oldest = oldest_bytes(region, namespace_id, bytes).await?;
            compact(region, namespace_id, revision.max(oldest), ids_revision).await
        }
        Plan::Tombstones { namespace_id, before_ts } => collect(region, namespace_id, before_ts).await,
    }
}

/// The revision up to which history holds so many bytes; 0: none.
async fn oldest_bytes(region: &Region, namespace_id: u32, bytes: u64) -> Result<u64, Refusal> {
    if bytes == 0 {
        return Ok(0);
    }
    let state = region.state.clone();
    off_the_reactor("", move || state.history_up_to(NamespaceId(namespace_id), bytes)).await
}

/// One command forgets a bounded part; this goes on until all of it is forgotten.
async fn compact(
    region: &Region,
    namespace_id: u32,
    revision: u64,
    ids_revision: u64,
) -> Result<(), Refusal> {
    let mut reached = None;
    loop {
        let command = CompactHistory { namespace_id, revision, ids_revision: Some(ids_revision) };
        match region.propose(Command::CompactHistory(command)).await? {
            // In format 1, what is left of a very large revision stays until the cluster is upgraded.
            Outcome::Done(oldest) if region.state.format() < 2 && reached == Some(oldest) => return Ok(()),
            Outcome::Done(oldest) if oldest <= revision => reached = Some(oldest),
            // A refusal: the namespace was deleted meanwhile.
            _ => return Ok(()),
        }
    }
}

/// Looks for tombstones here, beside everything else, and names them to all replicas.
async fn collect(region: &Region, namespace_id: u32, before_ts: u64) -> Result<(), Refusal> {
    let mut start = Some(Bytes::new());
    while let Some(at) = start {
        let state = region.state.clone();
        let look = move || state.old_tombstones(NamespaceId(namespace_id), before_ts, &at);
        let TombstonePage { keys, next } = off_the_reactor("", look).await?;
        if !keys.is_empty() {
            let command = CollectTombstones { namespace_id, before_ts, keys };
            region.propose(Command::CollectTombstones(command)).await?;
        }
        start = next;
    }
    Ok(())
}

fn report(region: u64, refusal: &Refusal) {
    match refusal {
        Refusal::NotLeader { .. } | Refusal::Indeterminate => {}
        refusal => {
            tracing::warn!(region, %refusal, "history compaction failed; the next round will retry")
        }
    }
}

/// What a round goes by.
#[derive(Debug, Clone, Copy)]
struct Now {
    uptime: Duration,
    /// Tombstones below this timestamp are old; `None`: nobody knows which are.
    before_ts: Option<u64>,
    /// The format of the region's state.
    format: u32,
}

/// What the leader remembers from round to round.
struct LeaderState {
    start: Instant,
    notes: BTreeMap<u32, Progress>,
    keep: Retention,
    tombstones: Duration,
    collected: Option<Duration>,
}

impl LeaderState {
    fn new(config: &StorageConfig) -> Self {
        Self {
            start: Instant::now(),
            notes: BTreeMap::new(),
            keep: config.retention(),
            tombstones: Duration::from_millis(config.tombstone_retention_ms),
            collected: None,
        }
    }

    fn plan(&mut self, region: &Region, mut now: Now) -> Vec<Plan> {
        let namespaces = region.state.namespaces();
        self.notes.retain(|id, _| namespaces.iter().any(|namespace| namespace.id.0 == *id));
        now.before_ts = now.before_ts.filter(|_| self.collection_is_due(now.uptime));
        namespaces
            .iter()
            .filter_map(|namespace| self.plan_one(namespace, now, region.budget.is_tight(namespace)))
            .collect()
    }

    fn plan_one(&mut self, namespace: &NamespaceInfo, now: Now, is_tight: bool) -> Option<Plan> {
        let namespace_id = namespace.id.0;
        if namespace.mode == NamespaceMode::Eventual {
            return now.before_ts.map(|before_ts| Plan::Tombstones { namespace_id, before_ts });
        }
        let progress = self.notes.entry(namespace_id).or_default();
        progress.note(now.uptime, namespace.revision);
        let ids_revision = progress.forget_ids_up_to(now.uptime, self.keep);
        let bytes = namespace.history_bytes.saturating_sub(self.keep.bytes_max);
        // Deleted records take space for as long as history has them.
        let keep = if is_tight { Retention { revisions_max: 0, ..self.keep } } else { self.keep };
        let revision = progress.forget_up_to(now.uptime, namespace.oldest_revision, keep);
        // In format 1, ids go with their revisions.
        let has_old_ids = now.format >= 2 && namespace.ids_to_forget(ids_revision) >= IDS_MIN;
        let is_due = revision.is_some() || bytes > 0 || has_old_ids || namespace.is_forgetting();
        let revision = revision.unwrap_or_else(|| namespace.oldest_revision.saturating_sub(1));
        is_due.then_some(Plan::History { namespace_id, revision, bytes, ids_revision })
    }

    fn collection_is_due(&mut self, now: Duration) -> bool {
        let every = self.tombstones / COLLECTIONS_PER_RETENTION;
        let due = self.collected.is_none_or(|last| now.saturating_sub(last) >= every);
        if due {
            self.collected = Some(now);
        }
        due
    }
}
