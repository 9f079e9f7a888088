//! Starts the probes of the pools, and reports their state to the scheduler, `photon doctor` and Prometheus.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures::future::{join, join_all, join3};
use photon_runtime::{Condition, Context, next_tick};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::{
    PoolDirectory, PoolProblem, Pools, Usage,
    directory::FREE_BYTES_MIN,
    probes::{Timing, probe_volume_dir},
};
use crate::{
    hosts::{Hosts, POOL_FULL},
    images::files::run_blocking,
    metadata::records::{HostRecord, PoolRecord},
    spec::pool_name,
};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Longer, because this drive also holds the databases.
const DEFAULT_POOL_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Operators are warned when less than `1 / LOW_SPACE_SHARE` of the file system is free.
const LOW_SPACE_SHARE: u64 = 10;

impl Pools {
    /// Starts probing the pools and deleting their garbage. Neither uses more than one thread per pool. A pool
    /// has failed once it has hung for `hang_limit`.
    pub(crate) fn start_monitor(&self, context: &Context, hosts: Hosts, node: String, hang_limit: Duration) {
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(self.clone())));
        let pools = self.clone();
        let notice = context.health.notice("pools");
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("storage pools", async move {
            let mut tasks = Vec::new();
            for directory in pools.directories.values() {
                let timing = Timing { interval: PROBE_INTERVAL, hang_limit };
                let shared = Arc::clone(directory);
                let probes = pools.run_probes(&directory.pool, timing, move || shared.probe());
                tasks.push(join(probes, pools.run_collector(directory)));
            }
            let timing = Timing { interval: DEFAULT_POOL_PROBE_INTERVAL, hang_limit };
            let volume_dir = pools.volume_dir.clone();
            let default_pool = pools.run_probes("", timing, move || probe_volume_dir(&volume_dir));
            let warnings = pools.run_warnings(notice, &hosts, &node);
            shutdown.run_until_cancelled(join3(join_all(tasks), default_pool, warnings)).await;
        });
    }

    /// Returns `host` with the current state of its pools.
    pub(crate) fn describe(&self, host: &HostRecord) -> HostRecord {
        let mut pools = BTreeMap::new();
        for (name, directory) in self.directories.iter() {
            let mut record = self.health(name);
            record.path = directory.config.path.display().to_string();
            record.capacity_gib = directory.config.disk_gib.unwrap_or(0);
            match self.states.borrow().get(name) {
                Some(Ok(usage)) => {
                    let used_bytes = usage.file_bytes.values().sum();
                    let detected_gib = usage.free_bytes.saturating_add(used_bytes) >> 30;
                    record.capacity_gib = directory.config.disk_gib.unwrap_or(detected_gib);
                    record.free_gib = usage.free_bytes >> 30;
                }
                Some(Err(_)) => {}
                None => record.problem = Some("has not been checked yet".to_owned()),
            }
            pools.insert(name.clone(), record);
        }
        HostRecord { pools, default_pool: Some(self.health("")), ..host.clone() }
    }

    fn health(&self, pool: &str) -> PoolRecord {
        let mut record = PoolRecord::default();
        match self.states.borrow().get(pool) {
            Some(Ok(usage)) => {
                record.problem = usage.is_full().then(|| POOL_FULL.to_owned());
                record.lost_volumes.clone_from(&usage.lost_volumes);
            }
            Some(Err(problem)) => record.problem = Some(problem.to_string()),
            None => {}
        }
        record.has_failed = record.problem.is_some() && self.failed.lock().contains(pool);
        record
    }

    /// Waits until [`Self::describe`] differs from `published`.
    pub(crate) async fn until_changed(&self, published: &HostRecord) {
        let mut states = self.states.subscribe();
        while self.describe(published) == *published {
            states.changed().await.ok();
        }
    }

    pub(super) fn set_state(&self, pool: &str, state: Result<Usage, PoolProblem>) {
        self.states.send_modify(|states| {
            let previous = states.get(pool).map(|state| state.as_ref().err());
            match state.as_ref().err() {
                problem if Some(problem) == previous => {}
                Some(problem) => {
                    tracing::warn!(pool = pool_name(pool), %problem, "a storage pool is unavailable")
                }
                None if pool.is_empty() && previous.is_none() => {}
                None => tracing::info!(pool = pool_name(pool), "a storage pool is available"),
            }
            states.insert(pool.to_owned(), state);
        });
    }

    /// Separate from the probes, because deleting a large file takes long.
    async fn run_collector(&self, directory: &Arc<PoolDirectory>) {
        loop {
            let shared = Arc::clone(directory);
            if self.check(&directory.pool).await.is_ok()
                && let Err(error) = run_blocking(move || shared.collect_garbage()).await
            {
                tracing::warn!(pool = directory.pool, %error, "could not remove the files of deleted volumes yet");
            }
            next_tick(PROBE_INTERVAL).await;
        }
    }

    async fn run_warnings(&self, notice: Condition, hosts: &Hosts, node: &str) {
        loop {
            let warnings = self.directories.values().filter_map(|directory| self.warning(directory));
            let (mut problems, mut fixes): (Vec<_>, Vec<_>) = warnings.unzip();
            if let Some(problem) = self.problem("") {
                problems.push(problem.to_error("").to_string());
                fixes.push(format!("check the drive of {}", self.volume_dir.display()));
            }
            for pool in hosts.reserved_by_pool(node).keys().filter(|pool| !self.is_configured(pool)) {
                problems.push(format!("storage pool {pool} has volumes, but is not configured"));
                fixes.push(format!("add [node.pools.{pool}] again, or delete its volumes"));
            }
            match fixes.first() {
                Some(fix) => notice.warn(problems.join(", "), fix),
                None => notice.ok(),
            }
            next_tick(PROBE_INTERVAL).await;
        }
    }

    /// Returns a pool's problem and its fix.
    fn warning(&self, directory: &PoolDirectory) -> Option<(String, String)> {
        let pool = &directory.pool;
        let path = directory.config.path.display();
        let node_dir = directory.path.display();
        let problem = match self.states.borrow().get(pool)? {
            Ok(usage) if usage.free_bytes < FREE_BYTES_MIN.max(usage.size_bytes / LOW_SPACE_SHARE) => {
                let problem = format!("storage pool {pool} has only {} MiB free", usage.free_bytes >> 20);
                return Some((problem, format!("free up space in {path}")));
            }
            Ok(_) => return None,
            Err(problem) => problem.clone(),
        };
        let fix = match problem {
            PoolProblem::NotMounted => {
                format!("mount {path}; for a plain directory, create it and set require_mount = false")
            }
            PoolProblem::MissingDirectory => {
                format!("mount {path}; if its drive was replaced: mkdir -m 700 {node_dir}")
            }
            PoolProblem::Foreign => {
                format!("choose another path; if this node was reinstalled: rm {node_dir}/owner")
            }
            PoolProblem::NotWritable(_) => {
                format!(
                    "check its drive, and let root write to {path} (NFS: no_root_squash; systemd: photon up --install)"
                )
            }
            _ => format!("check the drive or server of {path}"),
        };
        Some((format!("storage pool {pool} {problem}"), fix))
    }
}

impl Collector for Pools {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let states = self.states.borrow();
        let mut encode = |name: &str, help: &str, value: fn(&Usage) -> u64| -> fmt::Result {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for pool in self.directories.keys() {
                let usage = states.get(pool).and_then(|state| state.as_ref().ok());
                let gauge = ConstGauge::new(usage.map_or(0, value));
                gauge.encode(family.encode_family(&[("pool", pool.as_str())])?)?;
            }
            Ok(())
        };
        encode("plasmavmc_pool_available", "Whether a storage pool is available", |_| 1)?;
        encode("plasmavmc_pool_size_bytes", "Size of a storage pool's file system", |usage| {
            usage.size_bytes
        })?;
        encode("plasmavmc_pool_free_bytes", "Free space in a storage pool", |usage| usage.free_bytes)
    }
}
