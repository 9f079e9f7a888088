//! Tests proposals that followers forward to the leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use flaredb_raft::ProposeError;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, wait_for};

type Outcomes = Vec<(Bytes, Result<Bytes, ProposeError>)>;

/// Proposes up to `commands_max` commands sequentially at one node, stopping at the first error.
async fn write(group: flaredb_raft::Group, writer: u64, commands_max: usize) -> Outcomes {
    let mut outcomes = Vec::new();
    for number in 0..commands_max {
        let command = Bytes::from(format!("{writer}/{number}"));
        let outcome = group.propose_anywhere(command.clone()).await;
        let is_error = outcome.is_err();
        outcomes.push((command, outcome));
        if is_error {
            break;
        }
    }
    outcomes
}

/// Asserts that acknowledged commands were applied, rejected ones were not, and none was applied twice.
fn assert_outcomes_match(outcomes: &Outcomes, applied: &[Bytes]) {
    let unique: BTreeSet<&Bytes> = applied.iter().collect();
    assert_eq!(unique.len(), applied.len(), "a command was applied twice");
    for (command, outcome) in outcomes {
        match outcome {
            Ok(_) => assert!(unique.contains(command), "{command:?} was acknowledged and is lost"),
            Err(ProposeError::Indeterminate | ProposeError::Stopped) => {}
            Err(error) => assert!(!unique.contains(command), "{command:?} took effect, but: {error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn proposal_at_any_node_is_applied_once() {
    let cluster = Cluster::start(1..=3).await;
    let expected = cluster.propose("first").await.unwrap();
    for id in 1..=3 {
        let response = cluster.group(id).propose_anywhere(format!("at {id}").into()).await.unwrap();
        assert_eq!(response.len(), expected.len(), "unexpected response length at node {id}");
    }
    let expected = ["first", "at 1", "at 2", "at 3"].map(Bytes::from);
    assert_eq!(cluster.wait_for_convergence().await, expected);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_proposals_from_all_nodes_are_applied_once() {
    let cluster = Cluster::start(1..=3).await;
    let mut writers = JoinSet::new();
    for writer in 0..24 {
        writers.spawn(write(cluster.group(writer % 3 + 1).clone(), writer, 20));
    }
    let outcomes = writers.join_all().await.concat();
    assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "a proposal failed in a healthy cluster");
    let applied = cluster.wait_for_convergence().await;
    assert_eq!(applied.len(), 24 * 20);
    assert_outcomes_match(&outcomes, &applied);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_crash_neither_loses_nor_duplicates_forwarded_proposals() {
    let mut cluster = Cluster::start(1..=3).await;
    let leader = cluster.leader().await;
    let mut writers = JoinSet::new();
    for id in (1..=3).filter(|id| *id != leader) {
        for writer in 0..8 {
            writers.spawn(write(cluster.group(id).clone(), id * 100 + writer, 200));
        }
    }
    wait_for("there is load", async || (cluster.commands(leader).len() > 200).then_some(())).await;
    cluster.kill(leader).await;
    let outcomes = writers.join_all().await.concat();
    cluster.restart(leader).await;
    assert_outcomes_match(&outcomes, &cluster.wait_for_convergence().await);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn forwarded_proposal_waits_for_new_leader() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.propose("before").await.unwrap();
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    let survivor = (1..=3).find(|id| *id != leader).unwrap();
    // No stream to the dead leader is open, so this proposal is never sent there.
    cluster.group(survivor).propose_anywhere("after".into()).await.unwrap();
    cluster.restart(leader).await;
    assert_eq!(cluster.wait_for_convergence().await, ["before", "after"].map(Bytes::from));
    cluster.shutdown().await;
}
