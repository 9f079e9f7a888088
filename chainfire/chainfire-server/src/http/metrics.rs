//! Metrics under the names that etcd's dashboards and alerts use. Those that this node does not measure are omitted, never faked.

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

/// Figures that are looked up when they are asked for.
#[derive(Debug)]
struct EtcdNames(Weak<Node>);

/// Registers everything, and begins to count.
pub(super) fn register(node: &Arc<Node>, context: &Context) {
    let leaders = Counter::<u64>::default();
    context.metrics.register_unprefixed(|registry| {
        registry.register_collector(Box::new(EtcdNames(Arc::downgrade(node))));
        let help = "Leaders that this node has seen begin";
        registry.register("etcd_server_leader_changes_seen", help, leaders.clone());
        let help = "Seconds of one write and sync of the log";
        let syncs = node.raft_metrics.sync_seconds.clone();
        registry.register("etcd_disk_wal_fsync_duration_seconds", help, syncs);
    });
    let counting = count_leaders(node.leadership.clone(), leaders);
    context.tasks.spawn("leaders", until(context.tasks.shutdown(), counting));
}

async fn count_leaders(mut leadership: watch::Receiver<Leadership>, seen: Counter) {
    let mut last = None;
    loop {
        let now = leadership.borrow_and_update().leader;
        if now.is_some() && now != last {
            seen.inc();
        }
        last = now;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

impl Collector for EtcdNames {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(node) = self.0.upgrade() else { return Ok(()) };
        let id = format!("{:x}", node.identity.node_id);
        for (name, help, label, value) in [
            ("etcd_server_version", "Which version of etcd's API is served", "server_version", API_VERSION),
            ("etcd_cluster_version", "Which version the cluster has", "cluster_version", minor()),
            ("etcd_server_id", "This node", "server_id", id.as_str()),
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

/// The cluster's version without its last number, as etcd's metrics have it.
fn minor() -> &'static str {
    CLUSTER_VERSION.rsplit_once('.').map_or(CLUSTER_VERSION, |(minor, _)| minor)
}

type Figure = (&'static str, &'static str, u64);

fn counters(node: &Node) -> [Figure; 2] {
    let known = node.hosted.group.status();
    [
        ("etcd_server_proposals_committed", "The last entry that is committed", known.committed_index),
        ("etcd_server_proposals_applied", "The last entry that is applied", known.applied_index),
    ]
}

fn gauges(node: &Node) -> Vec<Figure> {
    let known = node.hosted.group.status();
    let namespaces = node.hosted.state.namespaces();
    let keys = namespaces.iter().map(|namespace| namespace.keys).sum();
    // A folder that cannot be looked at has no size. What is in use is counted before it is compressed.
    let size = size_bytes(&node.disk.folder().join("state")).ok();
    let in_use: u64 = namespaces.iter().map(|namespace| namespace.bytes).sum();
    let in_use = in_use.min(size.unwrap_or(u64::MAX));
    let positive = |revision: i64| u64::try_from(revision).unwrap_or_default();
    let mut found = vec![
        ("etcd_server_has_leader", "1 if a leader is known", u64::from(known.leader.is_some())),
        ("etcd_server_is_leader", "1 if this node leads", u64::from(known.leader == Some(known.node_id))),
        ("etcd_server_is_learner", "1 if this node does not vote", u64::from(is_learner(&known))),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the keys and values", in_use),
        ("etcd_debugging_mvcc_keys_total", "Keys", keys),
        ("etcd_debugging_mvcc_current_revision", "The newest revision", positive(node.store.revision())),
    ];
    if let Ok(compacted) = node.store.compacted() {
        let help = "The revision up to which history is forgotten";
        found.push(("etcd_debugging_mvcc_compact_revision", help, positive(compacted)));
    }
    if let Some(size) = size {
        found.push(("etcd_mvcc_db_total_size_in_bytes", "Bytes of the database's files", size));
        if let Ok(free) = node.disk.look() {
            let quota = size + free.free_bytes.saturating_sub(node.disk.low_bytes());
            let help = "Bytes that the database's files may have on this disk";
            found.push(("etcd_server_quota_backend_bytes", help, quota));
        }
    }
    found
}
