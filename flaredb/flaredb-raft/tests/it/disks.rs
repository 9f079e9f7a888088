//! Tests nodes that start with an empty disk, at bootstrap or after a disk replacement.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use flaredb_raft::{NodeConfig, Role};
use futures::future::join_all;
use tokio::time::timeout;

use crate::cluster::{Cluster, wait_for};

/// Long enough for two of three nodes to complete several elections.
const ELECTION_WAIT: Duration = Duration::from_secs(3);

async fn write(cluster: &Cluster, commands: std::ops::Range<u64>) {
    for number in commands {
        cluster.propose(format!("{number}")).await.unwrap();
    }
}

/// Adds nodes 2 and 3 as voters to a single-node cluster.
async fn grow(cluster: &mut Cluster) {
    for id in 2..=3 {
        cluster.add(id).await;
        let endpoint = cluster.node_states[&id].address.to_string();
        cluster.group(1).add_learner(id, endpoint).await.unwrap();
        cluster.wait_for_convergence().await;
        cluster.group(1).promote(id).await.unwrap();
    }
}

/// Node 1's initial member list, which contains only itself.
fn single_member_list(cluster: &Cluster) -> BTreeMap<u64, String> {
    BTreeMap::from([(1, cluster.node_states[&1].address.to_string())])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn wiped_voter_does_not_elect_stale_candidate() {
    let mut cluster = Cluster::start(1..=3).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    let [wiped, lagging] = followers[..] else { panic!("expected two followers") };
    cluster.kill(lagging).await;
    cluster.propose("precious").await.unwrap();
    cluster.kill(wiped).await;
    cluster.kill(leader).await;

    cluster.replace_disk(wiped);
    cluster.restart(wiped).await;
    cluster.restart(lagging).await;
    let bootstrap = cluster.spawn_form(wiped);
    let mut leadership = cluster.group(lagging).watch_leadership();
    let election = timeout(ELECTION_WAIT, leadership.wait_for(|status| status.role == Role::Leader)).await;
    assert!(election.is_err(), "a leader without the write was elected");
    assert!(cluster.group(wiped).is_new());

    cluster.restart(leader).await;
    bootstrap.await.unwrap().unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["precious"]);
    // The rebuilt node counts towards the quorum again.
    cluster.kill(leader).await;
    cluster.propose("after").await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["precious", "after"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_survives_rolling_disk_replacement() {
    for entries_kept in [0, 10_000] {
        let mut cluster = Cluster::named("test", 1..=3, entries_kept).await;
        cluster.initialize().await;
        write(&cluster, 0..300).await;
        let leader = cluster.leader().await;
        cluster.group(leader).checkpoint().await.unwrap();
        for follower in (1..=3).filter(|id| *id != leader) {
            cluster.kill(follower).await;
            cluster.replace_disk(follower);
            cluster.restart(follower).await;
            cluster.spawn_form(follower).await.unwrap().unwrap();
            assert_eq!(cluster.wait_for_convergence().await.len(), 300);
            assert_eq!(cluster.leader().await, leader);
        }
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn follower_catches_up_when_snapshot_overtakes_append() {
    // The leader's append backoff grows until a whole snapshot transfer fits into one pause. Each run
    // restarts the follower at a different point in the backoff.
    let downtimes = (0..8).map(|round| Duration::from_millis(700 + 125 * round));
    join_all(downtimes.map(async |downtime| {
        let mut cluster = Cluster::named("test", 1..=3, 0).await;
        cluster.initialize().await;
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        cluster.kill(follower).await;
        let killed_at = Instant::now();
        while killed_at.elapsed() < downtime {
            write(&cluster, 0..1).await;
        }
        cluster.group(leader).checkpoint().await.unwrap();
        cluster.replace_disk(follower);
        cluster.restart(follower).await;
        cluster.spawn_form(follower).await.unwrap().unwrap();
        cluster.wait_for_convergence().await;
        write(&cluster, 0..1).await;
        cluster.wait_for_convergence().await;
        cluster.shutdown().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn wiped_voter_of_two_recovers_from_peer() {
    let mut cluster = Cluster::start(1..=2).await;
    write(&cluster, 0..10).await;
    let leader = cluster.leader().await;
    for wiped in [3 - leader, leader] {
        cluster.kill(wiped).await;
        cluster.replace_disk(wiped);
        cluster.restart(wiped).await;
        cluster.spawn_form(wiped).await.unwrap().unwrap();
        assert_eq!(cluster.wait_for_convergence().await.len(), 10);
    }
    write(&cluster, 10..11).await;
    assert_eq!(cluster.wait_for_convergence().await.len(), 11);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn wiped_member_rejoins_without_configured_peers() {
    // A node configured as the only member first waits to be contacted, which can take longer on a loaded
    // host.
    let slow_elections = |config: &mut NodeConfig| {
        config.timing.election_min = Duration::from_millis(1_000);
        config.timing.election_max = Duration::from_millis(1_500);
    };
    let mut cluster = Cluster::with_config("test", 1..=1, 10_000, slow_elections).await;
    cluster.initialize().await;
    write(&cluster, 0..10).await;
    grow(&mut cluster).await;
    for (wiped, members) in [(3, BTreeMap::new()), (1, single_member_list(&cluster))] {
        cluster.kill(wiped).await;
        write(&cluster, 0..1).await;
        cluster.replace_disk(wiped);
        cluster.restart(wiped).await;
        if !members.is_empty() {
            cluster.group(wiped).form(members).await.unwrap();
        }
        cluster.wait_for_convergence().await;
    }
    assert_eq!(cluster.wait_for_convergence().await.len(), 12);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn wiped_former_sole_voter_does_not_lead_with_partial_log() {
    // The entries from when node 1 was the only voter stay in the log, and take many appends to send.
    let large_retention = |config: &mut NodeConfig| config.log.retained_bytes = 256 << 20;
    let mut cluster = Cluster::with_config("test", 1..=1, 10_000, large_retention).await;
    cluster.initialize().await;
    for number in 0..48 {
        cluster.propose(vec![number; 1 << 19]).await.unwrap();
    }
    grow(&mut cluster).await;
    cluster.kill(1).await;
    write(&cluster, 0..1).await;
    cluster.replace_disk(1);
    cluster.restart(1).await;
    let is_sole_voter = |cluster: &Cluster| cluster.group(1).status().members.len() == 1;
    wait_for("node 1 has part of the log", async || is_sole_voter(&cluster).then_some(())).await;
    // Node 1 crashes halfway through catching up, and restarts while its peers are down.
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    cluster.restart(1).await;
    let mut leadership = cluster.group(1).watch_leadership();
    let election = timeout(ELECTION_WAIT, leadership.wait_for(|status| status.role == Role::Leader)).await;
    assert!(election.is_err(), "node 1 leads with {} of 49 commands", cluster.commands(1).len());

    for id in 2..=3 {
        cluster.restart(id).await;
    }
    assert_eq!(cluster.wait_for_convergence().await.len(), 49);
    // With the whole log, node 1 campaigns again and wins if it is the only candidate.
    let leader = cluster.leader().await;
    (2..=3).for_each(|id| cluster.group(id).set_electable(false));
    if leader != 1 {
        cluster.kill(leader).await;
    }
    assert_eq!(cluster.leader().await, 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn wiped_member_that_bootstrapped_alone_stays_separate() {
    let mut cluster = Cluster::start(1..=1).await;
    write(&cluster, 0..5).await;
    grow(&mut cluster).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    cluster.replace_disk(1);
    cluster.restart(1).await;
    cluster.group(1).form(single_member_list(&cluster)).await.unwrap();
    write(&cluster, 0..1).await;
    for id in 2..=3 {
        cluster.restart(id).await;
    }
    for _ in 0..20 {
        wait_for("nodes 2 and 3 accept writes", async || {
            let results = join_all([2, 3].map(|id| cluster.group(id).propose("more".into()))).await;
            results.iter().any(Result::is_ok).then_some(())
        })
        .await;
    }
    assert_eq!(cluster.commands(1), ["0"]);
    assert_eq!(cluster.group(1).status().role, Role::Leader);
    for id in 2..=3 {
        assert_eq!(cluster.commands(id)[..5], ["0", "1", "2", "3", "4"]);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn late_initial_member_joins_after_bootstrap() {
    let mut cluster = Cluster::uninitialized(1..=3).await;
    cluster.kill(3).await;
    // Node 1 crashes and restarts before it has learned anything from its peers.
    let aborted_bootstrap = cluster.spawn_form(1);
    cluster.kill(1).await;
    assert!(aborted_bootstrap.await.unwrap().is_err());
    cluster.restart(1).await;
    let bootstraps = [1, 2].map(|id| cluster.spawn_form(id));
    for task in bootstraps {
        task.await.unwrap().unwrap();
    }
    cluster.propose("early").await.unwrap();
    cluster.restart(3).await;
    cluster.spawn_form(3).await.unwrap().unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["early"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn minority_does_not_bootstrap() {
    let mut cluster = Cluster::uninitialized(1..=3).await;
    for id in 2..=3 {
        cluster.kill(id).await;
    }
    let bootstrap = cluster.spawn_form(1);
    assert!(timeout(ELECTION_WAIT, bootstrap).await.is_err());
    wait_for("node 1 reports that it is new", async || cluster.group(1).is_new().then_some(())).await;
    cluster.shutdown().await;
}
