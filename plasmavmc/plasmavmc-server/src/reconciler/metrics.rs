//! Instance metrics.
//!
//! Events are recorded through [`EventMetrics`]. Instance states and capacity are read at each scrape.

use std::{
    fmt,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use nix::sys::statvfs::statvfs;
use photon_runtime::Metrics;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{
        MetricType,
        counter::Counter,
        family::Family,
        gauge::{ConstGauge, Gauge as Level},
        histogram::Histogram,
    },
};

use super::observed::ObservedState;
use crate::{hosts::Hosts, images::Images, metadata::records::GuestState, reports::Reports};

/// Start time buckets, ranging from a resume from a template to a boot on a busy node.
const BUCKETS_S: [f64; 12] = [0.05, 0.1, 0.2, 0.3, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0];
const STATES: [(&str, GuestState); 6] = [
    ("preparing", GuestState::Preparing),
    ("running", GuestState::Running),
    ("paused", GuestState::Paused),
    ("stopping", GuestState::Stopping),
    ("off", GuestState::Off),
    ("failed", GuestState::Failed),
];

/// A gauge's name, help text and current value.
type GaugeSample = (&'static str, &'static str, u64);

/// Metrics that are updated as events happen. Clones share the same metrics.
#[derive(Debug, Clone)]
pub(crate) struct EventMetrics {
    starts: Histogram,
    crashes: Counter,
    replica_syncs: Family<[(&'static str, &'static str); 1], Counter>,
    unknown_volumes: Level,
    pub(super) unprotected_instances: Level,
    pub(super) failed_backups: Level,
}

impl EventMetrics {
    fn new() -> Self {
        let starts = Histogram::new(BUCKETS_S);
        Self {
            starts,
            crashes: Counter::default(),
            replica_syncs: Family::default(),
            unknown_volumes: Level::default(),
            unprotected_instances: Level::default(),
            failed_backups: Level::default(),
        }
    }

    /// Sets the number of volumes that have files on this node but no record.
    pub(super) fn set_unknown_volumes(&self, volumes: usize) {
        self.unknown_volumes.set(i64::try_from(volumes).unwrap_or(i64::MAX));
    }

    pub(super) fn record_replica_sync(&self, is_incremental: bool) {
        let kind = if is_incremental { "incremental" } else { "full" };
        self.replica_syncs.get_or_create(&[("kind", kind)]).inc();
    }

    /// Records how long a guest took to start.
    pub(super) fn record_start(&self, duration: Duration) {
        self.starts.observe(duration.as_secs_f64());
    }

    /// Counts a guest's exit as a crash if `observed` recorded a crash at `now`.
    pub(super) fn record_exit(&self, observed: &ObservedState, now: Instant) {
        if observed.crash.as_ref().is_some_and(|crash| crash.at == now) {
            self.crashes.inc();
        }
    }
}

/// Collects this node's instance, capacity and disk gauges at each scrape.
#[derive(Debug)]
pub(crate) struct InstanceMetrics {
    pub(crate) node: Arc<str>,
    pub(crate) data_dir: PathBuf,
    pub(crate) reports: Reports,
    pub(crate) hosts: Hosts,
    pub(crate) images: Images,
}

impl InstanceMetrics {
    /// Registers this collector and the event metrics, and returns the latter.
    pub(crate) fn register(self, metrics: &Metrics) -> EventMetrics {
        let events = EventMetrics::new();
        for kind in ["full", "incremental"] {
            drop(events.replica_syncs.get_or_create(&[("kind", kind)]));
        }
        metrics.register(|registry| {
            let help = "Time from launching a guest until its vCPUs run";
            registry.register("start_seconds", help, events.starts.clone());
            let help = "Synchronizations of disk replicas that this node has started";
            registry.register("replica_syncs", help, events.replica_syncs.clone());
            let help = "Unexpected guest exits";
            registry.register("crashes", help, events.crashes.clone());
            let help = "Volumes with files on this node but no record or pending deletion";
            registry.register("unknown_volumes", help, events.unknown_volumes.clone());
            let help = "Running instances that should fail over, but could not";
            registry.register("unprotected_instances", help, events.unprotected_instances.clone());
            let help = "Instances whose last scheduled backup failed";
            registry.register("failed_backups", help, events.failed_backups.clone());
        });
        metrics.register_unprefixed(|registry| registry.register_collector(Box::new(self)));
        events
    }

    /// Returns the node's total and unallocated capacity. Empty until the node has published its host record.
    fn capacity_gauges(&self) -> Vec<GaugeSample> {
        let Some(host) = self.hosts.get(&self.node) else { return Vec::new() };
        let total = host.record.capacity;
        let reserved = host.reserved;
        let free = |total: u64, reserved: u64| total.saturating_sub(reserved);
        let memory_mib = free(total.memory_mib, reserved.memory_mib);
        let disk_gib = free(total.disk_gib, reserved.disk_gib);
        vec![
            ("plasmavmc_cpus", "Total vCPUs for instances", total.cpus.into()),
            ("plasmavmc_cpus_free", "Unallocated vCPUs", free(total.cpus.into(), reserved.cpus.into())),
            ("plasmavmc_memory_bytes", "Total memory for instances", total.memory_mib << 20),
            ("plasmavmc_memory_free_bytes", "Unallocated memory", memory_mib << 20),
            ("plasmavmc_volumes_bytes", "Total disk space for volumes", total.disk_gib << 30),
            ("plasmavmc_volumes_free_bytes", "Disk space not reserved for volumes", disk_gib << 30),
        ]
    }

    /// Returns the usage of the image cache and of the data directory's file system.
    fn disk_gauges(&self) -> Vec<GaugeSample> {
        let (images, images_bytes) = self.images.cache_usage();
        let mut gauges = vec![
            ("plasmavmc_images", "Images cached on this node", images),
            ("plasmavmc_images_bytes", "Disk space used by cached images", images_bytes),
        ];
        if let Ok(disk) = statvfs(&self.data_dir) {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
            gauges.extend([
                (
                    "plasmavmc_disk_size_bytes",
                    "Size of the data directory's file system",
                    bytes(disk.blocks()),
                ),
                (
                    "plasmavmc_disk_free_bytes",
                    "Free space in the data directory's file system",
                    bytes(disk.blocks_available()),
                ),
            ]);
        }
        gauges
    }
}

impl Collector for InstanceMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let name = "plasmavmc_instances";
        let help = "Instances on this node, by state";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label, state) in STATES {
            let count = ConstGauge::new(self.reports.count(state));
            count.encode(family.encode_family(&[("state", label)])?)?;
        }
        for (name, help, value) in self.capacity_gauges().into_iter().chain(self.disk_gauges()) {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::run::Crash;

    #[test]
    fn crash_is_counted_once() {
        let events = EventMetrics::new();
        let now = Instant::now();
        let crash = Crash { generation: 1, count: 1, at: now, reason: "no memory".to_owned() };
        let observed = ObservedState { crash: Some(crash), ..ObservedState::default() };
        events.record_exit(&observed, now);
        // A later clean exit must not count the old crash again.
        events.record_exit(&observed, now + Duration::from_secs(9));
        events.record_exit(&ObservedState::default(), now);
        assert_eq!(events.crashes.get(), 1);
    }
}
