//! Metrics of the write path: sync latency, batch sizes, proposals and applied entries.
//!
//! These are plain `prometheus_client` values. The owner of the registry calls [`Metrics::register`] once.

use std::sync::Arc;

use prometheus_client::{
    metrics::{
        counter::Counter,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

use crate::sync_latency::SyncLatency;

/// The Raft metrics of one node. Clones share the same values.
#[derive(Clone, Debug)]
pub struct Metrics {
    values: Arc<Values>,
    pub(crate) sync_latency: Arc<SyncLatency>,
}

/// The individual counters and histograms of [`Metrics`].
#[derive(Debug)]
pub struct Values {
    /// Duration of one log write, including its sync.
    pub sync_seconds: Histogram,
    /// Entries per log sync.
    pub sync_entries: Histogram,
    /// Bytes of entries written to the log.
    pub log_bytes: Counter,
    /// Entries written to the log.
    pub log_entries: Counter,
    /// Synced log writes.
    pub syncs: Counter,
    /// Commands proposed on this node.
    pub proposals: Counter,
    /// Entries applied to state machines.
    pub applied_entries: Counter,
    /// Batches applied to state machines.
    pub apply_batches: Counter,
    /// Read index rounds. Each confirms leadership for all pending reads.
    pub read_index_rounds: Counter,
    /// Completed snapshot transfers to peers.
    pub snapshots_sent: Counter,
    /// Snapshots received and installed.
    pub snapshots_installed: Counter,
    /// Log write attempts that failed because the disk was full.
    pub log_full: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        let values = Arc::new(Values {
            sync_seconds: Histogram::new(exponential_buckets(0.000_05, 2.0, 16)),
            sync_entries: Histogram::new(exponential_buckets(1.0, 2.0, 14)),
            log_bytes: Counter::default(),
            log_entries: Counter::default(),
            syncs: Counter::default(),
            proposals: Counter::default(),
            applied_entries: Counter::default(),
            apply_batches: Counter::default(),
            read_index_rounds: Counter::default(),
            snapshots_sent: Counter::default(),
            snapshots_installed: Counter::default(),
            log_full: Counter::default(),
        });
        Self { values, sync_latency: Arc::default() }
    }
}

impl std::ops::Deref for Metrics {
    type Target = Values;

    fn deref(&self) -> &Values {
        &self.values
    }
}

impl Metrics {
    /// Registers all metrics as `raft_…`. The registry should already have the service's prefix.
    pub fn register(&self, registry: &mut Registry) {
        let mut counter = |name: &str, help: &str, value: &Counter| {
            registry.register(format!("raft_{name}"), help, value.clone());
        };
        counter("log_bytes", "Bytes of entries written to the log", &self.log_bytes);
        counter("log_entries", "Entries written to the log", &self.log_entries);
        counter("log_syncs", "Synced log writes", &self.syncs);
        counter("proposals", "Commands proposed on this node", &self.proposals);
        counter("applied_entries", "Entries applied to state machines", &self.applied_entries);
        counter("apply_batches", "Batches applied to state machines", &self.apply_batches);
        counter("read_index_rounds", "Rounds that confirmed leadership", &self.read_index_rounds);
        counter("snapshots_sent", "Snapshots sent to peers", &self.snapshots_sent);
        counter("snapshots_installed", "Snapshots received and installed", &self.snapshots_installed);
        counter("log_full", "Log write attempts that hit a full disk", &self.log_full);
        let help = "Duration of one log write, including its sync";
        registry.register("raft_log_sync_seconds", help, self.sync_seconds.clone());
        registry.register("raft_log_sync_entries", "Entries per log sync", self.sync_entries.clone());
    }
}
