//! Metrics of this service, in addition to the runtime's.
//!
//! Whoever counts something holds a clone of its counter. What disks hold is looked up at each scrape. Labels are operations of S3,
//! states and this process's disks, so the number of series does not grow with buckets, keys or users.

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
    cluster::View,
    disks::{Disks, LocalDisk},
    metadata::records::DiskState,
};

/// From a small object that is cached to a large one that a client sends slowly.
const BUCKETS_S: [f64; 14] =
    [0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

/// Counts requests of S3. Clones count together.
#[derive(Debug, Clone)]
pub(crate) struct Requests {
    answers: Family<Answer, Counter>,
    seconds: Family<Operation, Histogram>,
    /// Requests whose answers are not sent to their ends.
    pub(crate) under_way: Gauge,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Answer {
    operation: String,
    status: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    operation: String,
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            answers: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BUCKETS_S)),
            under_way: Gauge::default(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
        }
    }
}

impl Requests {
    /// Registers everything; the registry has the service's prefix already.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Requests of S3 by operation and the class of their answer's status";
        registry.register("s3_requests", help, self.answers.clone());
        let help = "Time to the head of the answer, which for uploads comes after all of the data";
        registry.register("s3_request_seconds", help, self.seconds.clone());
        registry.register("s3_requests_in_flight", "Requests of S3 under way", self.under_way.clone());
        let help = "Bytes of the bodies of requests";
        registry.register("s3_received_bytes", help, self.received_bytes.clone());
        registry.register("s3_sent_bytes", "Bytes of the bodies of answers", self.sent_bytes.clone());
    }

    /// Counts a request that is answered now.
    pub(crate) fn answered(&self, operation: &str, status: StatusCode, took: Duration) {
        let (operation, status) = (operation.to_owned(), class(status));
        self.seconds.get_or_create(&Operation { operation: operation.clone() }).observe(took.as_secs_f64());
        self.answers.get_or_create(&Answer { operation, status }).inc();
    }
}

fn class(status: StatusCode) -> &'static str {
    match status.as_u16() / 100 {
        3 => "3xx",
        4 => "4xx",
        5 => "5xx",
        _ => "2xx",
    }
}

/// Counts commits to the metadata store. Clones count together.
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
    /// Registers everything; the registry has the service's prefix already.
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("commit_changes", "Changes that share one commit", self.changes.clone());
        let help = "Time that the metadata store takes for a commit";
        registry.register("commit_seconds", help, self.seconds.clone());
    }

    /// Carries out a commit of so many changes, and counts it.
    pub(crate) async fn count<T>(self, changes: usize, commit: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let outcome = commit.await;
        self.changes.observe(changes as f64);
        self.seconds.observe(began.elapsed().as_secs_f64());
        outcome
    }
}

/// Counts deleted data on its way out. Clones count together.
#[derive(Debug, Clone, Default)]
pub(crate) struct SweepMetrics {
    /// How long the oldest data that could go has waited. 0 in processes that do not sweep.
    pub(crate) late_s: Gauge,
    /// Pieces of data that have gone.
    pub(crate) swept: Counter,
}

impl SweepMetrics {
    /// Registers everything; the registry has the service's prefix already.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "How long the oldest deleted data is still on disks after it could have gone";
        registry.register("sweep_late_seconds", help, self.late_s.clone());
        let help = "Pieces of deleted data that this process has removed from all disks";
        registry.register("swept_data", help, self.swept.clone());
    }
}

/// Counts what happens to one disk of this process. Clones count together.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskCounts {
    /// Reads and writes that the disk has failed.
    pub(crate) errors: Counter,
    /// Blocks that were found damaged.
    pub(crate) damaged: Counter,
    /// Blocks that are being made because the disk lacks them.
    pub(crate) missing: Gauge,
    /// Blocks that were made again, and their bytes.
    pub(crate) repaired: Counter,
    pub(crate) repaired_bytes: Counter,
    /// Blocks that could not be made of what all other disks have.
    pub(crate) unrepairable: Counter,
}

/// Collects what the disks of this process hold, and which disks of the cluster answer.
#[derive(Debug)]
pub(crate) struct DiskFigures(pub(crate) Disks);

/// A disk of this process at one moment.
struct Look {
    id: String,
    usage: Usage,
    /// Groups whose blocks it does not have completely.
    filling: u64,
    counts: DiskCounts,
}

/// The name of a figure, its help, and where it is in a look at a disk.
type Figure = (&'static str, &'static str, fn(&Look) -> u64);

const GAUGES: [Figure; 8] = [
    ("disk_size_bytes", "Bytes of the disk's file system", |look| look.usage.size_bytes),
    ("disk_free_bytes", "Free bytes of the disk's file system", |look| look.usage.free_bytes),
    ("disk_live_bytes", "Bytes of data on the disk", |look| look.usage.live_bytes),
    ("disk_dead_bytes", "Bytes of deleted data whose room the disk has not given back yet", |look| {
        look.usage.bytes.saturating_sub(look.usage.live_bytes)
    }),
    ("disk_blocks", "Blocks on the disk", |look| look.usage.blocks as u64),
    ("disk_full", "1 while the disk takes no new blocks for want of room", |look| look.usage.is_full.into()),
    ("disk_filling_groups", "Groups of blocks, of 1,024, that the disk is being filled with", |look| {
        look.filling
    }),
    ("disk_missing_blocks", "Blocks that the disk lacks and is getting now; more may follow", |look| {
        u64::try_from(look.counts.missing.get()).unwrap_or_default()
    }),
];

const COUNTERS: [Figure; 5] = [
    ("disk_errors", "Reads and writes that the disk has failed", |look| look.counts.errors.get()),
    ("disk_damaged_blocks", "Blocks that were found damaged", |look| look.counts.damaged.get()),
    ("disk_repaired_blocks", "Blocks that were damaged or missing and were made again", |look| {
        look.counts.repaired.get()
    }),
    ("disk_repaired_bytes", "Bytes of the blocks that were made again", |look| {
        look.counts.repaired_bytes.get()
    }),
    ("disk_unrepairable_blocks", "Times that no disk had enough to make a block again", |look| {
        look.counts.unrepairable.get()
    }),
];

impl DiskFigures {
    /// How many disks of the cluster are in each state, as far as this process knows.
    fn states(&self, view: &View) -> [(&'static str, u64); 4] {
        let (mut answering, mut silent, mut away, mut failed) = (0, 0, 0, 0);
        for (disk, known) in &view.disks {
            match known.record.state {
                _ if known.record.failure.is_some() => failed += 1,
                DiskState::Away => away += 1,
                _ if self.0.is_silent(*disk) => silent += 1,
                _ => answering += 1,
            }
        }
        [("answering", answering), ("silent", silent), ("away", away), ("failed", failed)]
    }

    fn encode_states(&self, encoder: &mut DescriptorEncoder<'_>, view: &View) -> fmt::Result {
        let help = "Disks of the cluster by what this process knows of them";
        let mut family = encoder.encode_descriptor("disks", help, None, MetricType::Gauge)?;
        for (state, disks) in self.states(view) {
            let labels = [("state", state)];
            ConstGauge::new(disks).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// Looks at a disk. One that cannot be looked at is left out.
fn look(disk: &LocalDisk, view: &View) -> Option<Look> {
    let usage = match disk.disk().usage() {
        Ok(usage) => usage,
        Err(error) => {
            tracing::warn!(disk = %disk.id(), error = %chain(&error), "the disk does not say what it holds");
            return None;
        }
    };
    let slots = view.map.groups().iter().flatten().flatten();
    let filling = slots.filter(|slot| slot.disk == disk.id() && slot.is_filling).count() as u64;
    Some(Look { id: disk.id().to_string(), usage, filling, counts: disk.counts().clone() })
}

impl Collector for DiskFigures {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let view = self.0.cluster().view();
        self.encode_states(&mut encoder, &view)?;
        let own: Vec<_> = self.0.own().iter().filter_map(|disk| look(disk, &view)).collect();
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for look in &own {
                let labels = [("disk", look.id.as_str())];
                ConstGauge::new(value(look)).encode(family.encode_family(&labels)?)?;
            }
        }
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for look in &own {
                let labels = [("disk", look.id.as_str())];
                ConstCounter::new(value(look)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
