//! Tests membership changes, and catch-up of new members from snapshots.

use std::collections::BTreeMap;

use bytes::Bytes;
use flaredb_raft::{ChangeError, InitializeError, Role};

use crate::cluster::{Cluster, wait_for};

async fn wait_until_caught_up(cluster: &Cluster, id: u64) {
    wait_for("the new node has caught up", async || {
        let leader = cluster.leader().await;
        let status = cluster.group(leader).status();
        let member = status.members.iter().find(|member| member.id == id)?;
        (member.matched_index == Some(status.last_log_index)).then_some(())
    })
    .await;
}

/// Starts a single node that has applied 300 commands (more than one snapshot chunk) and purged most of them.
async fn cluster_with_purged_log() -> Cluster {
    let cluster = Cluster::named("test", 1..=1, 0).await;
    cluster.initialize().await;
    let body = vec![b'x'; 10_000];
    for number in 0..300 {
        cluster.propose([format!("{number}/").as_bytes(), &body].concat()).await.unwrap();
    }
    cluster.group(1).checkpoint().await.unwrap();
    wait_for("the log is purged", async || (cluster.group(1).status().purged_index >= 256).then_some(()))
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn learner_behind_a_purged_log_gets_a_snapshot() {
    let mut cluster = cluster_with_purged_log().await;
    cluster.add(2).await;
    let endpoint = cluster.node_states[&2].address.to_string();
    cluster.group(1).add_learner(2, endpoint).await.unwrap();
    wait_until_caught_up(&cluster, 2).await;
    cluster.propose("after").await.unwrap();
    let commands = cluster.wait_for_convergence().await;
    assert_eq!(commands.len(), 301);
    assert_eq!(cluster.group(2).status().role, Role::Learner);
    // The installed snapshot survives a crash.
    cluster.kill(2).await;
    assert!(cluster.commands(2).len() >= 256);
    cluster.restart(2).await;
    assert_eq!(cluster.wait_for_convergence().await, commands);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_after_snapshot_is_retained_for_learner_under_load() {
    let mut cluster = cluster_with_purged_log().await;
    cluster.add(2).await;
    let endpoint = cluster.node_states[&2].address.to_string();
    cluster.group(1).add_learner(2, endpoint).await.unwrap();
    let write_and_check_learner = async || {
        cluster.propose("meanwhile").await.unwrap();
        cluster.group(1).checkpoint().await.unwrap();
        let status = cluster.group(1).status();
        let member = status.members.iter().find(|member| member.id == 2)?;
        member.matched_index.filter(|&index| index > status.purged_index.max(300)).map(drop)
    };
    wait_for("the learner has the snapshot and some of the log", write_and_check_learner).await;
    wait_until_caught_up(&cluster, 2).await;
    assert_eq!(cluster.running[&1].metrics.snapshots_sent.get(), 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn purge_keeps_unflushed_entries() {
    let mut cluster = Cluster::named("test", 1..=1, 0).await;
    cluster.initialize().await;
    for number in 0..600 {
        cluster.propose(format!("{number}")).await.unwrap();
        if number == 400 {
            cluster.group(1).checkpoint().await.unwrap();
        }
    }
    wait_for("the log is purged", async || (cluster.group(1).status().purged_index >= 256).then_some(()))
        .await;
    let status = cluster.group(1).status();
    assert!(status.purged_index <= status.flushed_index, "{status:?}");
    cluster.kill(1).await;
    cluster.restart(1).await;
    let expected: Vec<Bytes> = (0..600).map(|number| Bytes::from(format!("{number}"))).collect();
    assert_eq!(cluster.wait_for_convergence().await, expected);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn unresponsive_learner_is_not_promoted() {
    let mut cluster = Cluster::start(1..=1).await;
    cluster.propose("before").await.unwrap();
    cluster.add(2).await;
    cluster.kill(2).await;
    let group = cluster.group(1).clone();
    group.add_learner(2, cluster.node_states[&2].address.to_string()).await.unwrap();
    let result = group.promote(2).await;
    assert!(matches!(result, Err(ChangeError::Lagging { id: 2, .. })), "{result:?}");
    cluster.propose("the quorum is intact").await.unwrap();
    cluster.restart(2).await;
    wait_until_caught_up(&cluster, 2).await;
    group.promote(2).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn status_reflects_membership_change_immediately() {
    let mut cluster = Cluster::start(1..=1).await;
    cluster.propose("before").await.unwrap();
    cluster.add(2).await;
    cluster.kill(2).await;
    let group = cluster.group(1).clone();
    let ids = || group.status().members.iter().map(|member| member.id).collect::<Vec<_>>();
    for id in 2..100 {
        group.add_learner(id, cluster.node_states[&2].address.to_string()).await.unwrap();
        assert_eq!(ids(), [1, id]);
        group.remove(id).await.unwrap();
        assert_eq!(ids(), [1]);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn dead_node_is_replaced_by_a_new_one() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.propose("before").await.unwrap();
    let leader = cluster.leader().await;
    let dead = if leader == 3 { 2 } else { 3 };
    cluster.kill(dead).await;

    cluster.add(4).await;
    let endpoint = cluster.node_states[&4].address.to_string();
    let group = cluster.group(leader).clone();
    group.add_learner(4, endpoint).await.unwrap();
    wait_until_caught_up(&cluster, 4).await;
    group.promote(4).await.unwrap();
    group.remove(dead).await.unwrap();

    let voters: Vec<u64> = group.status().members.iter().filter(|m| m.voter).map(|m| m.id).collect();
    let expected: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    assert_eq!(voters, expected);
    // The new node counts towards the quorum, which survives the loss of another old node.
    let other = expected.iter().copied().find(|id| *id != leader && *id != 4).unwrap();
    cluster.kill(other).await;
    cluster.propose("after").await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["before", "after"]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leadership_transfers_to_requested_node() {
    let cluster = Cluster::start(1..=3).await;
    let old_leader = cluster.leader().await;
    let target = (1..=3).find(|id| *id != old_leader).unwrap();
    assert_eq!(cluster.group(old_leader).transfer_leader(Some(target)).await, Ok(target));
    assert_eq!(cluster.leader().await, target);
    cluster.propose("after").await.unwrap();
    let result = cluster.group(old_leader).transfer_leader(None).await;
    assert!(matches!(result, Err(ChangeError::NotLeader { id: Some(id), .. }) if id == target), "{result:?}");
    assert_eq!(
        cluster.group(target).transfer_leader(Some(9)).await,
        Err(ChangeError::UnknownMember { id: 9 })
    );
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn transfer_fails_if_another_node_is_elected() {
    let mut cluster = Cluster::start(1..=3).await;
    let dead = cluster.leader().await % 3 + 1;
    cluster.kill(dead).await;
    let leader = cluster.leader().await;
    let winner = (1..=3).find(|id| *id != leader && *id != dead).unwrap();
    let group = cluster.group(leader);

    // Without the second transfer, the leader would usually succeed itself.
    let (first, second) =
        tokio::join!(group.transfer_leader(Some(dead)), group.transfer_leader(Some(winner)));

    let reason = format!("node {dead} is down or slow, so node {winner} was elected instead");
    assert_eq!(first, Err(ChangeError::Refused { reason }));
    assert_eq!(second, Ok(winner));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn removal_without_a_quorum_completes_when_the_quorum_returns() {
    let mut cluster = Cluster::start(1..=3).await;
    let old_leader = cluster.leader().await;
    let followers: Vec<_> = [1, 2, 3].into_iter().filter(|id| *id != old_leader).collect();
    let [leaving, offline] = followers[..] else { panic!("expected two followers") };
    // While the remaining follower is down, the removal starts but cannot commit.
    cluster.kill(offline).await;
    assert_eq!(cluster.group(old_leader).remove(leaving).await, Err(ChangeError::Indeterminate));
    cluster.kill(leaving).await;
    cluster.restart(offline).await;
    wait_for("the removal is replicated", async || {
        (cluster.group(offline).status().members.len() == 2).then_some(())
    })
    .await;
    let members: Vec<u64> = cluster.group(offline).status().members.iter().map(|m| m.id).collect();
    assert_eq!(members, [1, 2, 3].into_iter().filter(|id| *id != leaving).collect::<Vec<_>>());
    cluster.propose("after").await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_hands_over_instead_of_removing_itself() {
    let cluster = Cluster::start(1..=3).await;
    cluster.propose("before").await.unwrap();
    let leader = cluster.leader().await;
    let Err(ChangeError::NotLeader { id: Some(successor), .. }) = cluster.group(leader).remove(leader).await
    else {
        panic!("expected a redirect to the successor")
    };
    assert_ne!(successor, leader);
    wait_for("the old leader is removed", async || cluster.group(successor).remove(leader).await.ok()).await;
    cluster.group(successor).propose("after".into()).await.unwrap();
    assert_eq!(cluster.group(successor).status().members.len(), 2);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_is_initialized_once() {
    let cluster = Cluster::start(1..=1).await;
    let result = cluster.group(1).initialize(cluster.members()).await;
    assert_eq!(result, Err(InitializeError::AlreadyInitialized));
    assert!(cluster.group(1).is_initialized());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_node_cannot_be_promoted_or_removed() {
    let cluster = Cluster::start(1..=1).await;
    assert_eq!(cluster.group(1).promote(5).await, Err(ChangeError::UnknownMember { id: 5 }));
    assert_eq!(cluster.group(1).remove(5).await, Err(ChangeError::UnknownMember { id: 5 }));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn member_is_reached_at_updated_endpoint() {
    let mut cluster = Cluster::start(1..=3).await;
    let leader = cluster.leader().await;
    let moved = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(moved).await;
    cluster.propose("while it was away").await.unwrap();
    let endpoint = cluster.restart_at_new_address(moved).await;
    cluster.group(leader).set_endpoint(moved, endpoint.clone()).await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["while it was away"]);
    wait_for("the member sees its new endpoint", async || {
        let members = cluster.group(moved).status().members;
        members.into_iter().find(|member| member.id == moved && member.endpoint == endpoint)
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn moved_majority_keeps_write_that_third_member_lacks() {
    let mut cluster = Cluster::start(1..=3).await;
    let holder = cluster.leader().await;
    let lagging = holder % 3 + 1;
    let absent = lagging % 3 + 1;
    cluster.kill(lagging).await;
    cluster.propose("on two members").await.unwrap();
    cluster.kill(holder).await;
    cluster.kill(absent).await;

    let mut endpoints = BTreeMap::new();
    for id in [lagging, holder] {
        endpoints.insert(id, cluster.restart_at_new_address(id).await);
    }
    for id in [lagging, holder] {
        cluster.group(id).override_endpoints(endpoints.clone());
    }
    cluster.propose("after the move").await.unwrap();

    assert_eq!(cluster.wait_for_convergence().await, ["on two members", "after the move"]);
    assert_eq!(cluster.group(lagging).status().members.iter().filter(|member| member.voter).count(), 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn next_leader_promotes_future_voter_but_not_learner() {
    let mut cluster = Cluster::start(1..=3).await;
    let first = cluster.leader().await;
    cluster.add(4).await;
    cluster.add(5).await;
    let members = cluster.members();
    cluster.group(first).add_learner(4, &members[3].1).await.unwrap();
    cluster.group(first).add_future_voter(5, &members[4].1).await.unwrap();
    cluster.group(first).set_endpoint(5, &members[4].1).await.unwrap();
    wait_until_caught_up(&cluster, 4).await;
    wait_until_caught_up(&cluster, 5).await;
    cluster.kill(first).await;
    cluster.propose("under the next leader").await.unwrap();
    wait_until_caught_up(&cluster, 4).await;
    wait_until_caught_up(&cluster, 5).await;

    let leader = cluster.group(cluster.leader().await);
    let index = leader.status().last_log_index;
    assert_eq!(leader.finish_promotion(index + 100).await, Ok(None), "a lagging node gets no vote");
    assert_eq!(leader.finish_promotion(index).await, Ok(Some(5)));
    assert_eq!(leader.finish_promotion(index).await, Ok(None));
    let learners = leader.status().members.into_iter().filter(|member| !member.voter);
    assert_eq!(learners.map(|member| member.id).collect::<Vec<_>>(), [4]);
    cluster.shutdown().await;
}
