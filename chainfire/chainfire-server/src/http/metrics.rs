//! Metrics under the names that etcd's dashboards and alerts use. Those that this node does not measure are
//! omitted, never faked.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use flaredb_node::until;
use flaredb_raft::Leadership;
use photon_runtime::Context;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        gauge::ConstGauge,
    },
};
use tokio::sync::watch;

use super::CLUSTER_VERSION;
use crate::{
    node::Node,
    service::maintenance::{API_VERSION, is_learner, size_bytes},
};

/// Collects the metrics that are computed at scrape time.
#[derive(Debug)]
struct EtcdCollector(Weak<Node>);

/// Registers the metrics and starts counting leader changes.
pub(super) fn register(node: &Arc<Node>, context: &Context) {
    let leader_changes = Counter::<u64>::default();
    context.metrics.register_unprefixed(|registry| {
        registry.register_collector(Box::new(EtcdCollector(Arc::downgrade(node))));
        let help = "Leader changes seen by this node";
        registry.register("etcd_server_leader_changes_seen", help, leader_changes.clone());
        let help = "Latency of writing and syncing the Raft log";
        let syncs = node.raft_metrics.sync_seconds.clone();
        registry.register("etcd_disk_wal_fsync_duration_seconds", help, syncs);
    });
    let task = count_leader_changes(node.leadership.clone(), leader_changes);
    context.tasks.spawn("leaders", until(context.tasks.shutdown(), task));
}

async fn count_leader_changes(mut leadership: watch::Receiver<Leadership>, changes: Counter) {
    let mut last = None;
    loop {
        let leader = leadership.borrow_and_update().leader;
        if leader.is_some() && leader != last {
            changes.inc();
        }
        last = leader;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

impl Collector for EtcdCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let id = format!("{:x}", node.identity.node_id);
        for (name, help, label, value) in [
            ("etcd_server_version", "The etcd API version served", "server_version", API_VERSION),
            ("etcd_cluster_version", "The cluster version", "cluster_version", major_minor_version()),
            ("etcd_server_id", "This member's ID", "server_id", id.as_str()),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            metric.encode_family(&[(label, value)])?.encode_gauge(&1_i64)?;
        }
        for (name, help, value) in counters(&node) {
            let counter = ConstCounter::new(value);
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        for (name, help, value) in gauges(&node) {
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

/// The cluster version without the patch number, as in etcd's metrics.
fn major_minor_version() -> &'static str {
    CLUSTER_VERSION.rsplit_once('.').map_or(CLUSTER_VERSION, |(minor, _)| minor)
}

type Sample = (&'static str, &'static str, u64);

fn counters(node: &Node) -> [Sample; 2] {
    let raft_status = node.hosted.group.status();
    [
        ("etcd_server_proposals_committed", "Index of the last committed entry", raft_status.committed_index),
        ("etcd_server_proposals_applied", "Index of the last applied entry", raft_status.applied_index),
    ]
}

fn gauges(node: &Node) -> Vec<Sample> {
    let raft_status = node.hosted.group.status();
    let namespaces = node.hosted.state.namespaces();
    let keys = namespaces.iter().map(|namespace| namespace.keys).sum();
    // The size is omitted if the directory cannot be read. `in_use` is uncompressed, so it is capped at the
    // size.
    let size = size_bytes(&node.disk.folder().join("state")).ok();
    let in_use: u64 = namespaces.iter().map(|namespace| namespace.bytes).sum();
    let in_use = in_use.min(size.unwrap_or(u64::MAX));
    let positive = |revision: i64| u64::try_from(revision).unwrap_or_default();
    let mut samples = vec![
        ("etcd_server_has_leader", "1 if a leader is known", u64::from(raft_status.leader.is_some())),
        (
            "etcd_server_is_leader",
            "1 if this node is the leader",
            u64::from(raft_status.leader == Some(raft_status.node_id)),
        ),
        ("etcd_server_is_learner", "1 if this node is a learner", u64::from(is_learner(&raft_status))),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the keys and values", in_use),
        ("etcd_debugging_mvcc_keys_total", "Number of keys", keys),
        ("etcd_debugging_mvcc_current_revision", "The newest revision", positive(node.store.revision())),
    ];
    if let Ok(compacted) = node.store.compacted() {
        let help = "The revision up to which history is compacted";
        samples.push(("etcd_debugging_mvcc_compact_revision", help, positive(compacted)));
    }
    if let Some(size) = size {
        samples.push(("etcd_mvcc_db_total_size_in_bytes", "Bytes of the database's files", size));
        if let Ok(free) = node.disk.usage() {
            let quota = size + free.free_bytes.saturating_sub(node.disk.low_bytes());
            let help = "Maximum database size that the disk allows";
            samples.push(("etcd_server_quota_backend_bytes", help, quota));
        }
    }
    samples
}
