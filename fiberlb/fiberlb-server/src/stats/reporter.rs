//! The reporter, which adds this node's counters to its records.
//!
//! Each record is read once and then updated by compare-and-swap, because during a takeover the old process
//! still counts its draining connections in the same records. A commit with an unknown outcome is resent with
//! the same idempotency ID, so it applies once.

use std::{collections::BTreeMap, time::Duration};

use metadata_store::{
    Commit, Compare, IdempotencyId, MetadataStore as _, StoreError, Version, Write, encode,
};
use photon_runtime::{Context, Takeover, aligned_interval, errors::chain};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    SHARDS, StatsRecord,
    ledger::{Ledger, ListenerTotals},
};
use crate::{
    metadata::{ServiceStore, keys},
    workers::Scoreboard,
};

/// How often the counters are sampled. The first change after an idle period is written immediately.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between writes. Octavia's own load balancers report at the same interval.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// Slows down the writes of a node with thousands of listeners, because every other node receives them.
const BYTES_PER_S_MAX: usize = 20_000;
/// The timeout of the write during shutdown.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// A shard's record with its stored version.
#[derive(Debug, Clone, Default)]
struct StoredShard {
    version: Version,
    record: StatsRecord,
}

/// A commit whose outcome is not known yet.
#[derive(Debug)]
struct PendingCommit {
    commit: Commit,
    /// The records as they will be after the commit, except for their versions.
    shards: BTreeMap<u8, StoredShard>,
    /// The deltas that the commit adds.
    deltas: ListenerTotals,
}

#[derive(Debug)]
struct Reporter {
    node: String,
    scoreboard: Scoreboard,
    store: ServiceStore,
    takeover: Takeover,
    ledger: Ledger,
    /// The last known state of the node's records, by shard.
    shards: BTreeMap<u8, StoredShard>,
    unconfirmed: Option<PendingCommit>,
}

/// Spawns the task that updates the statistics records of `node` until its connections have drained.
pub(crate) fn spawn_reporter(node: &str, scoreboard: &Scoreboard, store: &ServiceStore, context: &Context) {
    let reporter = Reporter::new(node, scoreboard.clone(), store.clone(), context.takeover.clone());
    context.tasks.spawn("statistics", reporter.run(context.tasks.shutdown()));
}

impl Reporter {
    fn new(node: &str, scoreboard: Scoreboard, store: ServiceStore, takeover: Takeover) -> Self {
        let node = node.to_owned();
        let ledger = Ledger::default();
        Self { node, scoreboard, store, takeover, ledger, shards: BTreeMap::new(), unconfirmed: None }
    }

    async fn run(mut self, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.load()).await.is_none() {
            return;
        }
        let mut ticks = aligned_interval(SAMPLE_INTERVAL);
        let mut next_write_at = Instant::now();
        while shutdown.run_until_cancelled(ticks.tick()).await.is_some() {
            self.ledger.observe(self.scoreboard.sums());
            if Instant::now() >= next_write_at && (self.ledger.has_pending() || self.unconfirmed.is_some()) {
                let bytes = self.write().await.unwrap_or_else(|error| {
                    tracing::warn!(error = %chain(&error), "could not save statistics");
                    0
                });
                next_write_at = Instant::now() + write_delay(bytes);
            }
        }
        self.ledger.observe(self.scoreboard.sums());
        let final_write = async {
            if self.unconfirmed.is_some() {
                self.write().await?;
            }
            self.write().await
        };
        if !matches!(timeout(FINAL_WRITE_TIMEOUT, final_write).await, Ok(Ok(_))) {
            tracing::warn!("could not save the final statistics");
        }
    }

    /// Waits until the previous process has handed over, and loads the node's records.
    async fn load(&mut self) {
        self.store.opened().await;
        self.takeover.control_acquired().await;
        while let Err(error) = self.read_all().await {
            tracing::warn!(error = %chain(&error), "could not load earlier statistics");
            sleep(WRITE_INTERVAL).await;
        }
        // Any connections recorded as open belonged to the previous process.
        let records = self.shards.values().flat_map(|stored| &stored.record.listeners);
        let stale = records.filter(|(_, sums)| sums.connections_open > 0).map(|(id, _)| *id);
        stale.for_each(|id| self.ledger.clear_open_connections(id));
    }

    async fn read_all(&mut self) -> Result<(), StoreError> {
        for shard in 0..SHARDS {
            let key = keys::stats(shard, &self.node);
            let entry = self.store.get(&key, Version::ABSENT).await?;
            let stored = match entry {
                Some(entry) => StoredShard { version: entry.version, record: entry.decode()? },
                None => StoredShard::default(),
            };
            self.shards.insert(shard, stored);
        }
        Ok(())
    }

    /// Writes the pending deltas, or resends an unconfirmed commit. Returns the number of bytes written.
    async fn write(&mut self) -> Result<usize, StoreError> {
        let PendingCommit { commit, mut shards, deltas } = match self.unconfirmed.take() {
            Some(unconfirmed) => unconfirmed,
            None => self.prepare_commit()?,
        };
        if commit.writes.is_empty() {
            return Ok(0);
        }
        match self.store.commit(commit.clone()).await {
            Ok(version) => {
                shards.values_mut().for_each(|stored| stored.version = version);
                self.shards.append(&mut shards);
                Ok(commit.writes.iter().map(value_bytes).sum())
            }
            Err(error) if error.may_have_happened() => {
                self.unconfirmed = Some(PendingCommit { commit, shards, deltas });
                Err(error)
            }
            Err(error) => {
                self.ledger.restore(deltas);
                if matches!(error, StoreError::Conflict(_)) {
                    // The old process has updated the records.
                    self.read_all().await?;
                }
                Err(error)
            }
        }
    }

    /// Builds a commit from the pending deltas.
    fn prepare_commit(&mut self) -> Result<PendingCommit, StoreError> {
        let is_current_process = !self.takeover.is_superseded();
        let dirty_shards = self.ledger.dirty_shards();
        let deltas = self.ledger.take();
        let mut commit = Commit { idempotency_id: Some(IdempotencyId::random()), ..Commit::default() };
        let mut shards = BTreeMap::new();
        let exports = self.scoreboard.subscribe_exports();
        for shard in dirty_shards {
            let mut stored = self.shards.get(&shard).cloned().unwrap_or_default();
            stored.record.add(shard, &deltas, is_current_process);
            stored.record.listeners.retain(|id, _| !exports.borrow().is_deleted(*id, stored.version));
            let key = keys::stats(shard, &self.node);
            commit.compares.push(Compare { key: key.clone(), version: stored.version });
            commit.writes.push(Write::Put { key, value: encode(&stored.record)? });
            shards.insert(shard, stored);
        }
        Ok(PendingCommit { commit, shards, deltas })
    }
}

fn value_bytes(write: &Write) -> usize {
    match write {
        Write::Put { value, .. } => value.len(),
        Write::Delete { .. } => 0,
    }
}

/// The delay before the next write, after writing `bytes`.
fn write_delay(bytes: usize) -> Duration {
    let seconds = u64::try_from(bytes / BYTES_PER_S_MAX).unwrap_or(u64::MAX);
    WRITE_INTERVAL.max(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metadata_store::EmbeddedStore;
    use photon_registry::Verdicts;
    use tempfile::TempDir;
    use uuid::Uuid;

    use super::*;
    use crate::{metadata::NAMESPACE, nodes::NodeCache};

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Simulates a process on `node` whose listener has accepted `clients` connections.
    async fn start_process(node: &str, store: &ServiceStore, listener: Uuid, clients: u64) -> Reporter {
        let scoreboard = Scoreboard::default();
        let (_, counters) = scoreboard.listener(listener, 0);
        counters.connections.add(clients);
        let mut reporter = Reporter::new(node, scoreboard, store.clone(), Takeover::default());
        reporter.load().await;
        reporter.ledger.observe(reporter.scoreboard.sums());
        reporter
    }

    async fn wait_for_total(nodes: &NodeCache, listener: Uuid, clients: u64) {
        let poll = async {
            let listeners = [listener].into();
            while nodes.traffic_totals(&listeners).await.unwrap()[&listener].connections != clients {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, poll).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn totals_accumulate_across_nodes_and_restarts() {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let nodes = NodeCache::start(&store, Verdicts::on(&[]));
        let listener = Uuid::now_v7();
        // `host-1` appears twice, to simulate a restart.
        for (node, clients) in [("host-1", 3), ("host-2", 4), ("host-1", 5)] {
            let mut reporter = start_process(node, &store, listener, clients).await;
            assert!(reporter.write().await.unwrap() > 0);
            reporter.ledger.observe(reporter.scoreboard.sums());
            assert_eq!(reporter.write().await.unwrap(), 0, "no traffic since the last write");
        }
        wait_for_total(&nodes, listener, 12).await;

        // Two concurrent processes on one node, as during a takeover.
        let mut old = start_process("host-1", &store, listener, 10).await;
        let mut new = start_process("host-1", &store, listener, 20).await;
        old.write().await.unwrap();
        assert!(matches!(new.write().await, Err(StoreError::Conflict(_))));
        new.write().await.unwrap();
        wait_for_total(&nodes, listener, 42).await;
    }

    #[test]
    fn large_writes_lengthen_the_delay() {
        assert_eq!(write_delay(5_000), WRITE_INTERVAL);
        assert_eq!(write_delay(1_200_000), Duration::from_secs(60));
    }
}
