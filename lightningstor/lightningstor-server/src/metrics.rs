//! Metrics of this service, in addition to the runtime's.
//!
//! Each component holds clones of its counters, and disk usage is read at scrape time. Labels are S3
//! operations, states and local disks, so the number of series does not grow with buckets, keys or users.

use std::{fmt, time::Duration};

use http::StatusCode;
use lightningstor_extents::Usage;
use photon_runtime::errors::chain;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric as _},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use tokio::time::Instant;

use crate::{
    metadata::records::DiskState,
    storage::{
        cluster::View,
        disks::{Disks, LocalDisk},
    },
};

/// Latency buckets, from a cached small object to a slow upload of a large one.
const BUCKETS_S: [f64; 14] =
    [0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

/// S3 request metrics. Clones share the counters.
#[derive(Debug, Clone)]
pub(crate) struct RequestMetrics {
    responses: Family<ResponseLabels, Counter>,
    seconds: Family<OperationLabels, Histogram>,
    /// Requests whose responses have not been fully sent.
    pub(crate) in_flight: Gauge,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    operation: String,
    status: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    operation: String,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self {
            responses: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BUCKETS_S)),
            in_flight: Gauge::default(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
        }
    }
}

impl RequestMetrics {
    /// Registers the metrics. `registry` already has the service prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "S3 requests by operation and response status class";
        registry.register("s3_requests", help, self.responses.clone());
        let help = "Time until the response headers, including receiving the body of an upload";
        registry.register("s3_request_seconds", help, self.seconds.clone());
        registry.register("s3_requests_in_flight", "S3 requests in flight", self.in_flight.clone());
        let help = "Request body bytes received";
        registry.register("s3_received_bytes", help, self.received_bytes.clone());
        registry.register("s3_sent_bytes", "Response body bytes sent", self.sent_bytes.clone());
    }

    pub(crate) fn record_response(&self, operation: &str, status: StatusCode, elapsed: Duration) {
        let operation = operation.to_owned();
        let status = status_class(status);
        self.seconds
            .get_or_create(&OperationLabels { operation: operation.clone() })
            .observe(elapsed.as_secs_f64());
        self.responses.get_or_create(&ResponseLabels { operation, status }).inc();
    }
}

fn status_class(status: StatusCode) -> &'static str {
    match status.as_u16() / 100 {
        3 => "3xx",
        4 => "4xx",
        5 => "5xx",
        _ => "2xx",
    }
}

/// Metadata commit metrics. Clones share the histograms.
#[derive(Debug, Clone)]
pub(crate) struct CommitMetrics {
    changes: Histogram,
    seconds: Histogram,
}

impl Default for CommitMetrics {
    fn default() -> Self {
        Self {
            changes: Histogram::new(exponential_buckets(1.0, 2.0, 11)),
            seconds: Histogram::new(exponential_buckets(0.000_25, 2.0, 16)),
        }
    }
}

impl CommitMetrics {
    /// Registers the metrics. `registry` already has the service prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("commit_changes", "Changes per group commit", self.changes.clone());
        let help = "Metadata commit latency";
        registry.register("commit_seconds", help, self.seconds.clone());
    }

    /// Awaits a commit, and records its size and latency.
    pub(crate) async fn measure<T>(self, changes: usize, commit: impl Future<Output = T>) -> T {
        let start = Instant::now();
        let outcome = commit.await;
        self.changes.observe(changes as f64);
        self.seconds.observe(start.elapsed().as_secs_f64());
        outcome
    }
}

/// Garbage collection metrics. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct SweepMetrics {
    /// How long the oldest garbage has been overdue. 0 in processes that do not sweep.
    pub(crate) late_s: Gauge,
    /// The number of data IDs deleted.
    pub(crate) swept: Counter,
}

impl SweepMetrics {
    /// Registers the metrics. `registry` already has the service prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "How long the oldest deleted data has been overdue for garbage collection";
        registry.register("sweep_late_seconds", help, self.late_s.clone());
        let help = "Deleted objects and parts whose data this process has removed from all disks";
        registry.register("swept_data", help, self.swept.clone());
    }
}

/// The counters of one local disk. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskCounts {
    /// Failed reads and writes.
    pub(crate) errors: Counter,
    /// Blocks that were found damaged.
    pub(crate) damaged: Counter,
    /// Missing blocks that are being repaired.
    pub(crate) missing: Gauge,
    /// Repaired blocks.
    pub(crate) repaired: Counter,
    pub(crate) repaired_bytes: Counter,
    /// Blocks that could not be reconstructed from the other disks.
    pub(crate) unrepairable: Counter,
}

/// Collects the usage of local disks and the states of all disks.
#[derive(Debug)]
pub(crate) struct DiskCollector(pub(crate) Disks);

/// A snapshot of a local disk.
struct DiskSample {
    id: String,
    usage: Usage,
    /// The number of placement groups being backfilled.
    filling: u64,
    counts: DiskCounts,
}

/// A metric's name, help text and accessor.
type DiskMetric = (&'static str, &'static str, fn(&DiskSample) -> u64);

const GAUGES: [DiskMetric; 8] = [
    ("disk_size_bytes", "Size of the disk's file system", |sample| sample.usage.size_bytes),
    ("disk_free_bytes", "Free bytes of the disk's file system", |sample| sample.usage.free_bytes),
    ("disk_live_bytes", "Bytes of data on the disk", |sample| sample.usage.live_bytes),
    ("disk_dead_bytes", "Bytes of deleted data not yet reclaimed by compaction", |sample| {
        sample.usage.bytes.saturating_sub(sample.usage.live_bytes)
    }),
    ("disk_blocks", "Blocks on the disk", |sample| sample.usage.blocks as u64),
    ("disk_full", "1 while the disk rejects new blocks for lack of space", |sample| {
        sample.usage.is_full.into()
    }),
    ("disk_filling_groups", "Placement groups, out of 1,024, that the disk is backfilling", |sample| {
        sample.filling
    }),
    ("disk_missing_blocks", "Missing blocks being repaired now; more may be found later", |sample| {
        u64::try_from(sample.counts.missing.get()).unwrap_or_default()
    }),
];

const COUNTERS: [DiskMetric; 5] = [
    ("disk_errors", "Failed disk reads and writes", |sample| sample.counts.errors.get()),
    ("disk_damaged_blocks", "Blocks that were found damaged", |sample| sample.counts.damaged.get()),
    ("disk_repaired_blocks", "Damaged or missing blocks that were repaired", |sample| {
        sample.counts.repaired.get()
    }),
    ("disk_repaired_bytes", "Bytes of repaired blocks", |sample| sample.counts.repaired_bytes.get()),
    (
        "disk_unrepairable_blocks",
        "Block repairs that failed because too few shards were available",
        |sample| sample.counts.unrepairable.get(),
    ),
];

impl DiskCollector {
    /// Counts the cluster's disks by state, as seen by this process.
    fn states(&self, view: &View) -> [(&'static str, u64); 4] {
        let mut responsive = 0;
        let mut unresponsive = 0;
        let mut offline = 0;
        let mut failed = 0;
        for (disk, info) in &view.disks {
            match info.record.state {
                _ if info.record.failure.is_some() => failed += 1,
                DiskState::Away => offline += 1,
                _ if self.0.is_unresponsive(*disk) => unresponsive += 1,
                _ => responsive += 1,
            }
        }
        [("answering", responsive), ("silent", unresponsive), ("away", offline), ("failed", failed)]
    }

    fn encode_states(&self, encoder: &mut DescriptorEncoder<'_>, view: &View) -> fmt::Result {
        let help = "Cluster disks by state, as seen by this process";
        let mut family = encoder.encode_descriptor("disks", help, None, MetricType::Gauge)?;
        for (state, disks) in self.states(view) {
            let labels = [("state", state)];
            ConstGauge::new(disks).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// Returns `None` if the disk's usage cannot be read.
fn sample_disk(disk: &LocalDisk, view: &View) -> Option<DiskSample> {
    let usage = match disk.disk().usage() {
        Ok(usage) => usage,
        Err(error) => {
            tracing::warn!(disk = %disk.id(), error = %chain(&error), "cannot read the disk's usage");
            return None;
        }
    };
    let slots = view.map.groups().iter().flatten().flatten();
    let filling = slots.filter(|slot| slot.disk == disk.id() && slot.is_filling).count() as u64;
    Some(DiskSample { id: disk.id().to_string(), usage, filling, counts: disk.counts().clone() })
}

impl Collector for DiskCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let view = self.0.cluster().view();
        self.encode_states(&mut encoder, &view)?;
        let samples: Vec<_> = self.0.local().iter().filter_map(|disk| sample_disk(disk, &view)).collect();
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for sample in &samples {
                let labels = [("disk", sample.id.as_str())];
                ConstGauge::new(value(sample)).encode(family.encode_family(&labels)?)?;
            }
        }
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for sample in &samples {
                let labels = [("disk", sample.id.as_str())];
                ConstCounter::new(value(sample)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
