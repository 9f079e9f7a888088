//! Tests the batching of concurrent writes and reads, and multiple regions on one node.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use flaredb_raft::{Group, ReadError, Role};
use futures::future::try_join_all;
use prometheus_client::registry::Registry;
use tokio::{sync::oneshot, task::JoinSet};

use crate::{
    cluster::{Cluster, wait_for},
    journal::Journal,
};

/// Number of concurrent writers; below the limit on pending proposals.
const WRITERS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn many_writers_share_one_sync_and_one_apply() {
    let cluster = Cluster::start(1..=3).await;
    cluster.propose("first").await.unwrap();
    let leader = cluster.leader().await;
    let group = cluster.group(leader);
    // Submit all proposals together, so that they queue behind the first one even on a slow host.
    let writers = (0..WRITERS).map(|writer| group.propose(Bytes::from(writer.to_string())));
    try_join_all(writers).await.unwrap();
    let metrics = &cluster.running[&leader].metrics;
    // The followers form a quorum by themselves, so the leader's own sync may finish last.
    wait_for("the leader has written everything", async || {
        (metrics.log_entries.get() > WRITERS).then_some(())
    })
    .await;
    let entries = metrics.log_entries.get();
    let syncs = metrics.syncs.get();
    assert!(syncs * 4 < entries, "{syncs} syncs for {entries} entries");
    let batches = metrics.apply_batches.get();
    assert!(batches * 4 < entries, "{batches} batches for {entries} entries");
    let unique: BTreeSet<Bytes> = cluster.wait_for_convergence().await.into_iter().collect();
    assert_eq!(unique.len() as u64, WRITERS + 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn concurrent_reads_share_read_index_rounds() {
    let cluster = Cluster::start(1..=3).await;
    cluster.propose("first").await.unwrap();
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    for id in [leader, follower] {
        let metrics = cluster.running[&id].metrics.clone();
        let before = metrics.read_index_rounds.get();
        let mut readers = JoinSet::new();
        for _reader in 0..200 {
            let group = cluster.group(id).clone();
            readers.spawn(async move { group.read_index().await.unwrap() });
        }
        readers.join_all().await;
        let rounds = metrics.read_index_rounds.get() - before;
        assert!(rounds <= 50, "{rounds} rounds for 200 reads at node {id}");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn single_node_skips_read_index_round_until_peer_joins() {
    let mut cluster = Cluster::start(1..=1).await;
    cluster.propose("first").await.unwrap();
    let group = cluster.group(1).clone();
    let rounds = cluster.running[&1].metrics.read_index_rounds.clone();
    let needs_a_round = async || {
        let before = rounds.get();
        group.read_index().await.unwrap();
        rounds.get() > before
    };
    wait_for("a read needs no round", async || (!needs_a_round().await).then_some(())).await;
    let before = group.read_index().await.unwrap();
    cluster.propose("second").await.unwrap();
    assert!(group.read_index().await.unwrap() > before);
    cluster.add(2).await;
    group.add_learner(2, cluster.node_states[&2].address.to_string()).await.unwrap();
    assert!(needs_a_round().await, "a learner may have applied more than its leader");
    cluster.shutdown().await;
}

/// Kills each follower in turn, to cover the one that reads depend on while the other's heartbeats are
/// throttled.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn reads_survive_loss_of_either_follower() {
    for nth in 0..2 {
        let mut cluster = Cluster::start(1..=3).await;
        cluster.propose("first").await.unwrap();
        let leader = cluster.leader().await;
        let follower = (1..=3).filter(|id| *id != leader).nth(nth).unwrap();
        let group = cluster.group(leader).clone();
        let (killed_sender, mut killed_receiver) = oneshot::channel();
        let reads = async {
            while killed_receiver.try_recv().is_err() {
                group.read_index().await.unwrap();
            }
            for _read in 0..20 {
                group.read_index().await.unwrap();
            }
        };
        let kill = async {
            let rounds = cluster.running[&leader].metrics.read_index_rounds.clone();
            wait_for("reads are running", async || (rounds.get() > 20).then_some(())).await;
            cluster.kill(follower).await;
            killed_sender.send(()).unwrap();
        };
        tokio::join!(reads, kill);
        cluster.shutdown().await;
    }
}

/// Frequent reads move the heartbeats to streams, which must not outlive the peers' confirmations.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn frequent_reads_stop_with_the_quorum() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.propose("first").await.unwrap();
    let leader = cluster.leader().await;
    let group = cluster.group(leader).clone();
    for _read in 0..200 {
        group.read_index().await.unwrap();
    }

    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.kill(follower).await;
    }

    assert_eq!(group.read_index().await, Err(ReadError::Unavailable));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn sole_voter_reports_contact_and_resumes_heartbeats_for_a_learner() {
    let mut cluster = Cluster::start(1..=1).await;
    cluster.propose("first").await.unwrap();
    let group = cluster.group(1).clone();
    cluster.add(2).await;
    assert_eq!(group.status().quorum_acked_ms, Some(0));
    group.add_learner(2, cluster.node_states[&2].address.to_string()).await.unwrap();
    cluster.wait_for_convergence().await;

    cluster.kill(2).await;

    let is_missed = async || group.status().members.iter().any(|member| member.silent).then_some(());
    wait_for("a heartbeat fails", is_missed).await;
    cluster.shutdown().await;
}

async fn open_second_region(cluster: &Cluster) -> Vec<(Group, Journal)> {
    let mut replicas = Vec::new();
    for running in cluster.running.values() {
        let journal = Journal::default();
        replicas.push((running.node.region(2, Arc::new(journal.clone())).await.unwrap(), journal));
    }
    replicas
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn regions_of_a_node_are_independent() {
    let cluster = Cluster::start(1..=3).await;
    let replicas = open_second_region(&cluster).await;
    let bootstraps = replicas.iter().map(|(group, _)| group.form(cluster.members().into_iter().collect()));
    try_join_all(bootstraps).await.unwrap();
    let leader = wait_for("the second region has a leader", async || {
        replicas.iter().map(|(group, _)| group).find(|group| group.status().role == Role::Leader)
    })
    .await;
    cluster.propose("one").await.unwrap();
    wait_for("the second region accepts a command", async || leader.propose("two".into()).await.ok()).await;
    for (group, journal) in &replicas {
        group.read_index().await.unwrap();
        assert_eq!(journal.commands(), ["two"]);
    }
    assert_eq!(cluster.wait_for_convergence().await, ["one"]);
    // Stopping one region does not stop the other.
    for (group, _) in &replicas {
        group.shutdown().await;
    }
    cluster.propose("three").await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["one", "three"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn metrics_can_be_registered() {
    let cluster = Cluster::start(1..=1).await;
    cluster.propose("one").await.unwrap();
    let mut registry = Registry::default();
    cluster.running[&1].metrics.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(text.contains("raft_proposals_total 1"), "{text}");
    assert!(text.contains("raft_log_sync_seconds_count"), "{text}");
    cluster.shutdown().await;
}
