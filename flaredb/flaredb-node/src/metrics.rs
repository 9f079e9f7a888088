//! Node metrics, in addition to those of the runtime and the Raft host.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{
        TypedMetric,
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use tokio::time::Instant;

use flaredb_engine::Engine;

use crate::space::DiskUsage;

/// One node's metrics. Clones share the same values.
#[derive(Clone, Debug)]
pub struct Metrics {
    proposals_in_flight: Gauge,
    proposals_waiting: Gauge,
    busy_refusals: Counter,
    proposal_seconds: Histogram,
    watchers: Gauge,
    disk_free_bytes: Gauge,
    disk_bytes: Gauge,
    short_of_space: Gauge,
    no_space_refusals: Counter,
    audits: Counter,
    audit_differences: Counter,
    quarantined: Gauge,
    damaged_copies: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            proposals_in_flight: Gauge::default(),
            proposals_waiting: Gauge::default(),
            busy_refusals: Counter::default(),
            proposal_seconds: Histogram::new(exponential_buckets(0.000_25, 2.0, 16)),
            watchers: Gauge::default(),
            disk_free_bytes: Gauge::default(),
            disk_bytes: Gauge::default(),
            short_of_space: Gauge::default(),
            no_space_refusals: Counter::default(),
            audits: Counter::default(),
            audit_differences: Counter::default(),
            quarantined: Gauge::default(),
            damaged_copies: Gauge::default(),
        }
    }
}

/// A guard that decrements a gauge when dropped, and optionally records its lifetime in a histogram.
#[derive(Debug)]
pub struct GaugeGuard {
    gauge: Gauge,
    count: u32,
    timer: Option<(Histogram, Instant)>,
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.gauge.dec_by(self.count.into());
        if let Some((histogram, start)) = &self.timer {
            let seconds = start.elapsed().as_secs_f64();
            (0..self.count).for_each(|_| histogram.observe(seconds));
        }
    }
}

impl Metrics {
    /// Registers all metrics. `registry` must already have the service's prefix.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("proposals_in_flight", "Writes in flight", self.proposals_in_flight.clone());
        let help = "Writes queued by admission control";
        registry.register("proposals_waiting", help, self.proposals_waiting.clone());
        let help = "Writes rejected because too many were in flight";
        registry.register("busy_refusals", help, self.busy_refusals.clone());
        registry.register(
            "proposal_seconds",
            "Time from proposing a write to its outcome",
            self.proposal_seconds.clone(),
        );
        registry.register("watchers", "Open watches", self.watchers.clone());
        let help = "Free space on the data disk";
        registry.register("disk_free_bytes", help, self.disk_free_bytes.clone());
        registry.register("disk_bytes", "Size of the data disk", self.disk_bytes.clone());
        let help = "1 while this node is short of space";
        registry.register("short_of_space", help, self.short_of_space.clone());
        let help = "Writes refused because disks are full";
        registry.register("no_space_refusals", help, self.no_space_refusals.clone());
        registry.register("audits", "Audit ranges hashed by this replica", self.audits.clone());
        let help = "Audits led by this node that found divergent replicas";
        registry.register("audit_differences", help, self.audit_differences.clone());
        let help = "1 while this replica is quarantined and serves no requests";
        registry.register("quarantined", help, self.quarantined.clone());
        let help = "Damaged replicas and discarded log tails that are kept in the data directory";
        registry.register("damaged_copies", help, self.damaged_copies.clone());
    }

    pub(crate) fn set_damaged_copies(&self, count: usize) {
        self.damaged_copies.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Records the disk's size and free space.
    pub fn disk(&self, free: DiskUsage) {
        self.disk_free_bytes.set(i64::try_from(free.free_bytes).unwrap_or(i64::MAX));
        self.disk_bytes.set(i64::try_from(free.total_bytes).unwrap_or(i64::MAX));
    }

    /// Records whether the node is short of disk space.
    pub fn short_of_space(&self, short: bool) {
        self.short_of_space.set(i64::from(short));
    }

    /// Counts an audit range hashed by this replica.
    pub fn audited(&self) {
        self.audits.inc();
    }

    /// Counts an audit that found divergent replicas.
    pub fn audit_differed(&self) {
        self.audit_differences.inc();
    }

    /// Records that this replica is quarantined.
    pub fn quarantined(&self) {
        self.quarantined.set(1);
    }

    pub(crate) fn quarantine_ended(&self) {
        self.quarantined.set(0);
    }

    /// Counts a queued write until the guard is dropped.
    pub fn waiting(&self) -> GaugeGuard {
        track(&self.proposals_waiting, 1, None)
    }

    /// Counts a write rejected by admission control.
    pub fn refused_as_busy(&self) {
        self.busy_refusals.inc();
    }

    /// Counts a write rejected for lack of disk space.
    pub fn refused_for_space(&self) {
        self.no_space_refusals.inc();
    }

    /// Counts and times one proposal until the guard is dropped.
    pub fn proposal(&self) -> GaugeGuard {
        self.proposal_group(1)
    }

    /// Like [`Metrics::proposal`], for `count` proposals.
    pub(crate) fn proposal_group(&self, count: u32) -> GaugeGuard {
        let timer = Some((self.proposal_seconds.clone(), Instant::now()));
        track(&self.proposals_in_flight, count, timer)
    }

    /// Counts one open watch until the guard is dropped.
    pub fn watcher(&self) -> GaugeGuard {
        track(&self.watchers, 1, None)
    }
}

fn track(gauge: &Gauge, count: u32, timer: Option<(Histogram, Instant)>) -> GaugeGuard {
    gauge.inc_by(count.into());
    GaugeGuard { gauge: gauge.clone(), count, timer }
}

/// Collects the database's memory usage by component.
#[derive(Debug)]
pub struct MemoryUse {
    /// The node's database.
    pub engine: Engine,
    /// The regions whose record caches are included.
    pub regions: Vec<flaredb_engine::Region>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartLabel {
    part: &'static str,
}

impl Collector for MemoryUse {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let memory = match self.engine.memory() {
            Ok(memory) => memory,
            Err(error) => {
                // Do not fail the scrape: the other metrics are still valid.
                tracing::warn!(%error, "cannot read the database's memory usage");
                return Ok(());
            }
        };
        let parts = [
            ("block_cache", memory.block_cache_bytes),
            ("memtables", memory.memtables_bytes),
            ("table_readers", memory.table_readers_bytes),
            ("recent_records", self.regions.iter().map(flaredb_engine::Region::recent_cache_bytes).sum()),
        ];
        let values = Family::<PartLabel, Gauge>::default();
        for (part, bytes) in parts {
            values.get_or_create(&PartLabel { part }).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        let help = "Database memory usage by component";
        let metric_encoder =
            encoder.encode_descriptor("memory_bytes", help, None, Family::<PartLabel, Gauge>::TYPE)?;
        values.encode(metric_encoder)
    }
}
