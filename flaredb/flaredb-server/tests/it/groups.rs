//! Batches that arrive together on a stream are proposed as a group, and each keeps its own outcome.

use flaredb_client::{Error, RdbClient};
use flaredb_proto::v1::{CommitRequest, Compare, CreateNamespaceRequest, NamespaceMode, Write, write::Op};
use futures::StreamExt as _;
use tonic::Code;

use crate::{
    cloud::{Cloud, create_namespace, wait_for},
    processes::{Processes, leader_index},
};

/// As many batches as a stream may have in flight.
const BATCHES: u64 = 64;

fn create(namespace: &str, key: &str) -> CommitRequest {
    CommitRequest {
        namespace: namespace.to_owned(),
        compares: vec![Compare { key: key.to_owned().into(), ..Compare::default() }],
        writes: vec![Write { key: key.to_owned().into(), op: Some(Op::Put("v".into())) }],
        ..CommitRequest::default()
    }
}

/// This runtime has one thread, so the batches are sent together.
#[tokio::test]
async fn each_batch_of_a_group_has_its_own_outcome() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let mode = NamespaceMode::Strong.into();
    let name = "small".to_owned();
    let small =
        CreateNamespaceRequest { name, mode, key_prefix: "k".into(), keys_max: 2, ..Default::default() };
    client.namespaces().create(small).await.unwrap();
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    create_namespace(&client, "cache", NamespaceMode::Eventual).await;
    let cases = [
        ("small", "k1", Ok(1)),
        ("small", "k1", Err(Code::Aborted)),
        ("small", "outside", Err(Code::InvalidArgument)),
        ("small", "k2", Ok(2)),
        ("small", "k3", Err(Code::ResourceExhausted)),
        ("notes", "k1", Ok(1)),
        ("missing", "k1", Err(Code::NotFound)),
        ("cache", "k1", Err(Code::FailedPrecondition)),
    ];
    let (sender, commits) = client.commit_each().await.unwrap();

    for (namespace, key, _) in cases {
        sender.send(create(namespace, key)).await.unwrap();
    }
    drop(sender);

    let outcomes: Vec<_> = commits.map(|outcome| outcome.map_err(|error| error.code())).collect().await;
    assert_eq!(outcomes, cases.map(|(.., expected)| expected));
    node.stop().await;
}

async fn last_log_index(client: &RdbClient) -> u64 {
    client.cluster().status().await.unwrap().regions[0].last_log_index
}

/// Replaces the leader while a group is in its log and on no other disk. The followers receive the group only if
/// `is_delivered`. Checks each outcome against the records, and returns how many batches took effect.
async fn replace_leader_inside_a_group(is_delivered: bool) -> usize {
    let cloud = Cloud::new();
    // The leader accepts writes only for this long without its followers.
    let mut nodes = Processes::start(&cloud, |config| config.raft.election_timeout_max_ms = 1_500);
    let client = nodes.client(&[0, 1, 2]);
    wait_for("the cluster serves", async || client.namespaces().list().await.ok()).await;
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let leader = leader_index(&client).await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        wait_for("the follower is current", async || nodes.client(&[follower]).get("notes", "k").await.ok())
            .await;
    }
    let old_leader = nodes.client(&[leader]);
    let (sender, commits) = old_leader.commit_each().await.unwrap();
    let log_end = last_log_index(&old_leader).await + BATCHES;

    followers.into_iter().for_each(|follower| nodes.pause(follower));
    for number in 0..BATCHES {
        sender.send(create("notes", &number.to_string())).await.unwrap();
    }
    drop(sender);
    wait_for("the leader has the group", async || {
        (last_log_index(&old_leader).await >= log_end).then_some(())
    })
    .await;
    nodes.pause(leader);
    for follower in followers {
        if is_delivered {
            nodes.resume(follower);
        } else {
            nodes.kill(follower).await;
            nodes.restart(follower);
        }
    }
    // An earlier write would be redirected to the paused leader, and wait until the stream's connection expires.
    for follower in followers {
        let client = nodes.client(&[follower]);
        wait_for("there is a new leader", async || (leader_index(&client).await != leader).then_some(()))
            .await;
    }
    let survivors = nodes.client(&followers);
    wait_for("a new leader writes", async || survivors.cas_put("notes", "later", "v", 0).await.ok()).await;
    nodes.resume(leader);

    let outcomes: Vec<_> = commits.collect().await;
    assert_eq!(outcomes.len() as u64, BATCHES, "{outcomes:?}");
    let mut applied = 0;
    for (number, outcome) in outcomes.into_iter().enumerate() {
        let version =
            survivors.get("notes", number.to_string()).await.unwrap().record.map(|record| record.version);
        match outcome {
            Ok(revision) => assert_eq!(version, Some(revision), "batch {number}"),
            Err(Error::Unavailable { .. }) => assert_eq!(version, None, "batch {number}"),
            Err(Error::Indeterminate { .. }) => {}
            Err(error) => panic!("batch {number}: {error}"),
        }
        applied += usize::from(version.is_some());
    }
    applied
}

#[tokio::test]
#[ignore = "needs an idle host"]
async fn leader_change_that_discards_a_group_acknowledges_none_of_it() {
    assert_eq!(replace_leader_inside_a_group(false).await, 0);
}

#[tokio::test]
#[ignore = "needs an idle host"]
async fn leader_change_that_keeps_a_group_rejects_none_of_it() {
    assert!(replace_leader_inside_a_group(true).await > 0);
}
