//! What regions and clients of a node share.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use flaredb_raft::{Group, Role};
use futures::future::try_join_all;
use prometheus_client::registry::Registry;
use tokio::{sync::oneshot, task::JoinSet};

use crate::{
    cluster::{Cluster, wait_for},
    journal::Journal,
};

/// Writers at once; fewer than may wait.
const WRITERS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn many_writers_share_one_sync_and_one_apply() {
    let cluster = Cluster::of(1..=3).await;
    cluster.propose("first").await.unwrap();
    let leader = cluster.leader().await;
    let group = cluster.group(leader);
    // All at once, so that they wait behind the first of them however slow the machine is.
    let writers = (0..WRITERS).map(|writer| group.propose(Bytes::from(writer.to_string())));
    try_join_all(writers).await.unwrap();
    let metrics = &cluster.running[&leader].metrics;
    // The followers are a quorum without it: the leader's own sync may be the last one.
    wait_for("the leader has written everything", async || {
        (metrics.log_entries.get() > WRITERS).then_some(())
    })
    .await;
    let (entries, syncs) = (metrics.log_entries.get(), metrics.syncs.get());
    assert!(syncs * 4 < entries, "{syncs} syncs for {entries} entries");
    let batches = metrics.apply_batches.get();
    assert!(batches * 4 < entries, "{batches} batches for {entries} entries");
    let unique: BTreeSet<Bytes> = cluster.converged().await.into_iter().collect();
    assert_eq!(unique.len() as u64, WRITERS + 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn waiting_reads_share_a_round() {
    let cluster = Cluster::of(1..=3).await;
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
async fn only_node_reads_without_a_round_until_another_one_joins() {
    let mut cluster = Cluster::of(1..=1).await;
    cluster.propose("first").await.unwrap();
    let (group, rounds) = (cluster.group(1).clone(), cluster.running[&1].metrics.read_index_rounds.clone());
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
    group.add_learner(2, cluster.machines[&2].address.to_string()).await.unwrap();
    assert!(needs_a_round().await, "a learner may have applied more than its leader");
    cluster.shutdown().await;
}

/// One of the two is the follower that reads could not do without, while the other one rested.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn reads_go_on_whichever_follower_dies_between_them() {
    for nth in 0..2 {
        let mut cluster = Cluster::of(1..=3).await;
        cluster.propose("first").await.unwrap();
        let leader = cluster.leader().await;
        let follower = (1..=3).filter(|id| *id != leader).nth(nth).unwrap();
        let group = cluster.group(leader).clone();
        let (killed, mut is_killed) = oneshot::channel();
        let reads = async {
            while is_killed.try_recv().is_err() {
                group.read_index().await.unwrap();
            }
            for _read in 0..20 {
                group.read_index().await.unwrap();
            }
        };
        let kill = async {
            let rounds = cluster.running[&leader].metrics.read_index_rounds.clone();
            wait_for("reads are under way", async || (rounds.get() > 20).then_some(())).await;
            cluster.kill(follower).await;
            killed.send(()).unwrap();
        };
        tokio::join!(reads, kill);
        cluster.shutdown().await;
    }
}

async fn second_region(cluster: &Cluster) -> Vec<(Group, Journal)> {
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
    let cluster = Cluster::of(1..=3).await;
    let replicas = second_region(&cluster).await;
    try_join_all(replicas.iter().map(|(group, _)| group.form(cluster.members().into_iter().collect())))
        .await
        .unwrap();
    let leader = wait_for("the second region has a leader", async || {
        replicas.iter().map(|(group, _)| group).find(|group| group.status().role == Role::Leader)
    })
    .await;
    cluster.propose("one").await.unwrap();
    wait_for("the second region takes a command", async || leader.propose("two".into()).await.ok()).await;
    for (group, journal) in &replicas {
        group.read_index().await.unwrap();
        assert_eq!(journal.commands(), ["two"]);
    }
    assert_eq!(cluster.converged().await, ["one"]);
    // Stopping one does not stop the other.
    for (group, _) in &replicas {
        group.shutdown().await;
    }
    cluster.propose("three").await.unwrap();
    assert_eq!(cluster.converged().await, ["one", "three"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn metrics_can_be_registered() {
    let cluster = Cluster::of(1..=1).await;
    cluster.propose("one").await.unwrap();
    let mut registry = Registry::default();
    cluster.running[&1].metrics.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(text.contains("raft_proposals_total 1"), "{text}");
    assert!(text.contains("raft_log_sync_seconds_count"), "{text}");
    cluster.shutdown().await;
}
