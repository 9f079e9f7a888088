//! Tests that a node rejects invalid requests and inconsistent data directories.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use flaredb_raft::{COMMAND_BYTES_MAX, Node, NodeConfig, OpenError, ProposeError, StateMachine as _};

use crate::{
    cluster::{Cluster, REGION},
    journal::Journal,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_of_another_cluster_gets_no_entries_and_no_vote() {
    let cluster = Cluster::start(1..=1).await;
    let other_cluster = Cluster::named("other", 2..=2, 10_000).await;
    let endpoint = other_cluster.node_states[&2].address.to_string();
    cluster.group(1).add_learner(2, endpoint).await.unwrap();
    cluster.propose("secret").await.unwrap();
    let mut terms = other_cluster.group(2).watch_leadership();
    let contact = terms.wait_for(|leadership| leadership.term > 0 || leadership.leader.is_some());
    assert!(
        tokio::time::timeout(Duration::from_secs(1), contact).await.is_err(),
        "it accepted a foreign leader"
    );
    assert!(other_cluster.commands(2).is_empty());
    assert_eq!(other_cluster.group(2).status().last_log_index, 0);
    cluster.shutdown().await;
    other_cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn follower_rejects_proposal_with_leader_hint() {
    let cluster = Cluster::start(1..=3).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let endpoint = cluster.node_states[&leader].address.to_string();
    let result = cluster.group(follower).propose("x".into()).await;
    assert_eq!(result, Err(ProposeError::NotLeader { id: Some(leader), endpoint: Some(endpoint) }));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_size_limit_is_inclusive() {
    let cluster = Cluster::start(1..=2).await;
    let largest = Bytes::from(vec![7; COMMAND_BYTES_MAX]);
    cluster.propose(largest.clone()).await.unwrap();
    let result = cluster.propose(Bytes::from(vec![7; COMMAND_BYTES_MAX + 1])).await;
    let bytes_max = COMMAND_BYTES_MAX;
    assert_eq!(result, Err(ProposeError::TooLarge { bytes: bytes_max + 1, bytes_max }));
    assert_eq!(cluster.wait_for_convergence().await, [largest]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_with_lost_state_machine_fails_to_open() {
    let mut cluster = Cluster::named("test", 1..=1, 0).await;
    cluster.initialize().await;
    for number in 0..300 {
        cluster.propose(format!("{number}")).await.unwrap();
    }
    cluster.group(1).checkpoint().await.unwrap();
    crate::cluster::wait_for("the log is purged", async || {
        (cluster.group(1).status().purged_index >= 256).then_some(())
    })
    .await;
    let config = cluster.kill_and_get_config(1).await;
    let node = Node::open(config).await.unwrap();
    let result = node.region(REGION, Arc::new(Journal::default())).await;
    assert!(matches!(result, Err(OpenError::Region { .. })), "{result:?}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_with_lost_log_fails_to_open() {
    let mut cluster = Cluster::start(1..=1).await;
    cluster.propose("kept").await.unwrap();
    cluster.group(1).checkpoint().await.unwrap();
    let journal = cluster.node_states[&1].journal.clone();
    let is_flushed = async || (journal.flushed_index() == journal.applied().ok()?.index).then_some(());
    crate::cluster::wait_for("the state is flushed", is_flushed).await;
    let config = cluster.kill_and_get_config(1).await;
    assert_eq!(journal.commands(), ["kept"]);
    std::fs::remove_dir_all(config.dir.join("log")).unwrap();
    let node = Node::open(config).await.unwrap();
    let damage = node.region(REGION, Arc::new(journal)).await.unwrap_err().damage().unwrap();
    assert!(damage.ends_with("but the log is gone"), "{damage}");
    node.shutdown().await;
}

#[tokio::test]
async fn log_is_opened_by_one_process_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = NodeConfig::new("test", 1, dir.path());
    config.log.prefill_bytes = 0;
    let node = Node::open(config.clone()).await.unwrap();
    assert!(matches!(Node::open(config.clone()).await, Err(OpenError::Log { .. })));
    node.shutdown().await;
    Node::open(config).await.unwrap().shutdown().await;
}

#[tokio::test]
async fn region_is_opened_once() {
    let cluster = Cluster::uninitialized(1..=1).await;
    let result = cluster.running[&1].node.region(REGION, Arc::new(Journal::default())).await;
    assert!(matches!(result, Err(OpenError::AlreadyOpen { region_id: REGION })));
    cluster.shutdown().await;
}
