//! Instance metrics.
//!
//! Whoever counts something holds a [`Tally`]. What instances do, and what room there is, is looked up at each scrape.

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
        gauge::{ConstGauge, Gauge as Level},
        histogram::Histogram,
    },
};

use super::observed::ObservedState;
use crate::{hosts::Hosts, images::Images, metadata::records::GuestState, reports::Reports};

/// From a guest that goes on from a template to one on a machine that is busy.
const BUCKETS_S: [f64; 12] = [0.05, 0.1, 0.2, 0.3, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0];
const STATES: [(&str, GuestState); 6] = [
    ("preparing", GuestState::Preparing),
    ("running", GuestState::Running),
    ("paused", GuestState::Paused),
    ("stopping", GuestState::Stopping),
    ("off", GuestState::Off),
    ("failed", GuestState::Failed),
];

/// The name of a gauge, what it is, and how much that is now.
type Gauge = (&'static str, &'static str, u64);

/// What is counted when it happens. Clones count together.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    starts: Histogram,
    crashes: Counter,
    unknown_volumes: Level,
}

impl Tally {
    fn new() -> Self {
        let starts = Histogram::new(BUCKETS_S);
        Self { starts, crashes: Counter::default(), unknown_volumes: Level::default() }
    }

    /// So many volumes have files here, and nobody knows why.
    pub(super) fn found_unknown(&self, volumes: usize) {
        self.unknown_volumes.set(i64::try_from(volumes).unwrap_or(i64::MAX));
    }

    /// A guest was started, which has taken so long.
    pub(super) fn started(&self, time: Duration) {
        self.starts.observe(time.as_secs_f64());
    }

    /// A guest has ended. If it should not have, that was noted at this moment.
    pub(super) fn ended(&self, observed: &ObservedState, now: Instant) {
        if observed.crash.as_ref().is_some_and(|crash| crash.at == now) {
            self.crashes.inc();
        }
    }
}

/// Where it is looked up what the machine has.
#[derive(Debug)]
pub(crate) struct InstanceMetrics {
    pub(crate) machine: Arc<str>,
    pub(crate) data_dir: PathBuf,
    pub(crate) reports: Reports,
    pub(crate) hosts: Hosts,
    pub(crate) images: Images,
}

impl InstanceMetrics {
    /// Shows them from now on, and what is counted.
    pub(crate) fn show(self, metrics: &Metrics) -> Tally {
        let tally = Tally::new();
        metrics.register(|registry| {
            let help = "Time from the order to start a guest until its processors run";
            registry.register("start_seconds", help, tally.starts.clone());
            let help = "Guests that have ended and should not have";
            registry.register("crashes", help, tally.crashes.clone());
            let help = "Volumes that have files here, but neither a record nor an order to delete them";
            registry.register("unknown_volumes", help, tally.unknown_volumes.clone());
        });
        metrics.register_unprefixed(|registry| registry.register_collector(Box::new(self)));
        tally
    }

    /// What instances may have here, and what of that nobody has. Nothing, as long as the machine has not told it.
    fn room(&self) -> Vec<Gauge> {
        let Some(host) = self.hosts.get(&self.machine) else { return Vec::new() };
        let (all, taken) = (host.record.capacity, host.reserved);
        let left = |all: u64, taken: u64| all.saturating_sub(taken);
        let (memory_mib, disk_gib) =
            (left(all.memory_mib, taken.memory_mib), left(all.disk_gib, taken.disk_gib));
        vec![
            ("plasmavmc_cpus", "Virtual processors for instances", all.cpus.into()),
            ("plasmavmc_cpus_free", "Those that none has", left(all.cpus.into(), taken.cpus.into())),
            ("plasmavmc_memory_bytes", "Memory for instances", all.memory_mib << 20),
            ("plasmavmc_memory_free_bytes", "Memory that none has", memory_mib << 20),
            ("plasmavmc_volumes_bytes", "Room for volumes", all.disk_gib << 30),
            ("plasmavmc_volumes_free_bytes", "Room that no volume was promised", disk_gib << 30),
        ]
    }

    /// What there is on the disk.
    fn disk(&self) -> Vec<Gauge> {
        let (images, images_bytes) = self.images.taken();
        let mut gauges = vec![
            ("plasmavmc_images", "Images on the disk", images),
            ("plasmavmc_images_bytes", "What they take there", images_bytes),
        ];
        if let Ok(disk) = statvfs(&self.data_dir) {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
            gauges.extend([
                ("plasmavmc_disk_size_bytes", "The file system of disks and images", bytes(disk.blocks())),
                ("plasmavmc_disk_free_bytes", "What is free there", bytes(disk.blocks_available())),
            ]);
        }
        gauges
    }
}

impl Collector for InstanceMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (name, help) = ("plasmavmc_instances", "Instances of the machine, by what they do");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label, state) in STATES {
            let count = ConstGauge::new(self.reports.count(state));
            count.encode(family.encode_family(&[("state", label)])?)?;
        }
        for (name, help, value) in self.room().into_iter().chain(self.disk()) {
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
    fn crash_counts_when_it_is_noticed() {
        let tally = Tally::new();
        let now = Instant::now();
        let crash = Crash { generation: 1, count: 1, at: now, why: "no memory".to_owned() };
        let observed = ObservedState { crash: Some(crash), ..ObservedState::default() };
        tally.ended(&observed, now);
        // It has switched itself off the next time.
        tally.ended(&observed, now + Duration::from_secs(9));
        tally.ended(&ObservedState::default(), now);
        assert_eq!(tally.crashes.get(), 1);
    }
}
