//! Voters whose reads hang, so that they cannot apply entries.

use std::time::Duration;

use flaredb_client::{Error, Swap};
use flaredb_proto::v1::RegionStatus;
use tokio::time::timeout;

use super::{Cluster, MARKER, flush_often};
use crate::cloud::wait_for;

/// Longer than a stalled leader takes to hand over.
const OBSERVATION: Duration = Duration::from_secs(5);

/// Starts three voters, of which the first leads. Returns a key that the `cold` voters have in no cache.
async fn start(cold: &[usize]) -> (Cluster, String) {
    let mut cluster = Cluster::start(3, |config| {
        flush_often(config);
        // A busy host must not cause an election, nor a timeout end a write.
        config.raft.election_timeout_min_ms = 1_000;
        config.raft.election_timeout_max_ms = 2_000;
        config.server.request_timeout_ms = 120_000;
    })
    .await;
    let key = cluster.write(1, MARKER).await;
    for node in cold {
        cluster.wait_for_flush(*node).await;
        cluster.kill(*node).await;
        cluster.spawn(*node);
    }
    let client = cluster.client();
    wait_for("node 1 leads", async || client.cluster().transfer_leader(1).await.ok()).await;
    for node in 0..3 {
        let client = cluster.node_client(node);
        wait_for("the node serves", async || client.get("default", "k").await.ok()).await;
    }
    (cluster, key)
}

async fn region(cluster: &Cluster, node: usize) -> RegionStatus {
    cluster.node_client(node).cluster().status().await.unwrap().regions.remove(0)
}

#[tokio::test]
async fn leader_whose_reads_hang_hands_over() {
    let (mut cluster, key) = start(&[0]).await;
    let version = cluster.acknowledged.remove(&key).unwrap();
    cluster.read_fault(0).hang(".sst");

    let overwrite = cluster.client().cas_put("notes", key.clone(), "new", version).await;

    assert!(matches!(overwrite, Ok(Swap::Done(_)) | Err(Error::Indeterminate { .. })), "{overwrite:?}");
    let reason = cluster.quarantine_reason(0).await;
    assert!(reason.starts_with("the replica is stalled: as the leader"), "{reason}");
    let record = cluster.client().get("notes", key.clone()).await.unwrap().record.unwrap();
    assert_eq!(record.value, "new");
    cluster.acknowledge(key, record.version);
    cluster.write(1, "meanwhile").await;
    let successor = region(&cluster, 1).await;
    assert_ne!(successor.leader_id, 1);
    let (is_healthy, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(!is_healthy && report.contains("if the disk keeps hanging"), "{report}");

    cluster.end_read_errors(0);

    cluster.assert_complete().await;
    assert_eq!(region(&cluster, 0).await.term, successor.term);
    let (_, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(report.contains("the replica stalled as the leader, and caught up"), "{report}");
}

#[tokio::test]
async fn leadership_stays_put_if_all_reads_hang() {
    let (cluster, key) = start(&[0, 1, 2]).await;
    let term = region(&cluster, 0).await.term;
    (0..3).for_each(|node| cluster.read_fault(node).hang(".sst"));
    let client = cluster.client();
    let mut overwrite = Box::pin(client.cas_put("notes", key.clone(), "new", cluster.acknowledged[&key]));

    timeout(OBSERVATION, &mut overwrite).await.unwrap_err();
    // The followers recover first, but they were just as slow.
    (0..3).rev().for_each(|node| cluster.end_read_errors(node));

    assert!(matches!(overwrite.await, Ok(Swap::Done(_))));
    assert_eq!(region(&cluster, 0).await.term, term);
    assert!((0..3).all(|node| !cluster.log(node).contains("steps aside")));
}
