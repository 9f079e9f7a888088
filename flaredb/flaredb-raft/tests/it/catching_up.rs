//! Tests log retention and snapshots for lagging followers.

use std::time::{Duration, Instant};

use bytes::Bytes;
use flaredb_raft::NodeConfig;

use crate::cluster::{Cluster, wait_for};

const CHUNK_TIMEOUT: Duration = Duration::from_millis(250);

fn short_chunk_timeout(config: &mut NodeConfig) {
    config.timing.snapshot_chunk_timeout = CHUNK_TIMEOUT;
}

async fn write(cluster: &Cluster, count: u64) {
    for number in 0..count {
        cluster.propose(format!("{number}")).await.unwrap();
    }
}

/// Checkpoints until a node's log is purged up to `index`.
async fn wait_until_purged(cluster: &Cluster, node: u64, index: u64) {
    wait_for("the log is purged", async || {
        cluster.group(node).checkpoint().await.unwrap();
        (cluster.group(node).status().purged_index >= index).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn dead_voter_does_not_block_log_purge() {
    let mut cluster = Cluster::with_config("test", 1..=3, 0, short_chunk_timeout).await;
    cluster.initialize().await;
    let leader = cluster.leader().await;
    let dead = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(dead).await;
    // After the first purge the dead voter needs a snapshot, which the leader keeps retrying.
    for round in 1..=3 {
        write(&cluster, 200).await;
        wait_until_purged(&cluster, leader, round * 200).await;
    }
    cluster.restart(dead).await;
    assert_eq!(cluster.wait_for_convergence().await.len(), 600);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_is_purged_by_size() {
    let small_retention = |config: &mut NodeConfig| config.log.kept_bytes = 4 << 20;
    let cluster = Cluster::with_config("test", 1..=1, 10_000, small_retention).await;
    cluster.initialize().await;
    for _number in 0..32 {
        cluster.propose(Bytes::from(vec![b'x'; 512 << 10])).await.unwrap();
    }
    wait_until_purged(&cluster, 1, 20).await;
    let status = cluster.group(1).status();
    assert!(status.last_log_index - status.purged_index >= 4, "{status:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn slow_installation_does_not_resend_snapshot() {
    let mut cluster = Cluster::with_config("test", 1..=1, 0, short_chunk_timeout).await;
    cluster.initialize().await;
    write(&cluster, 100).await;
    wait_until_purged(&cluster, 1, 100).await;
    cluster.add(2).await;
    let journal = cluster.node_states[&2].journal.clone();
    journal.hold_installations(true);
    let endpoint = cluster.node_states[&2].address.to_string();
    cluster.group(1).add_learner(2, endpoint).await.unwrap();
    let started = Instant::now();
    wait_for("the installation has far outlasted the chunk timeout", async || {
        cluster.propose("meanwhile").await.unwrap();
        cluster.group(1).checkpoint().await.unwrap();
        (started.elapsed() > 8 * CHUNK_TIMEOUT).then_some(())
    })
    .await;
    journal.hold_installations(false);
    assert!(cluster.wait_for_convergence().await.len() > 100);
    assert_eq!(cluster.running[&1].metrics.snapshots_sent.get(), 1);
    assert_eq!(cluster.running[&2].metrics.snapshots_installed.get(), 1);
    cluster.shutdown().await;
}
