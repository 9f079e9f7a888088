//! Multi-node clusters: reads from any replica, membership changes and leader failover.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::NamespaceMode;
use futures::future::join_all;

use crate::cloud::{Cloud, RunningNode, create_namespace, free_address, wait_for};

pub(crate) async fn start_cluster(cloud: &Cloud, size: usize) -> Vec<RunningNode> {
    let members: Vec<SocketAddr> = (0..size).map(|_| free_address()).collect();
    let mut nodes = Vec::new();
    for (id, address) in (1..).zip(&members) {
        nodes.push(cloud.start(cloud.config(id, *address, &members)).await.unwrap());
    }
    for node in &nodes {
        wait_for("every node is ready", async || node.process.health().readiness().is_ready().then_some(()))
            .await;
    }
    nodes
}

pub(crate) async fn leader_index(cloud: &Cloud, nodes: &[RunningNode]) -> usize {
    let client = cloud.client(nodes);
    wait_for("there is a leader", async || {
        let status = client.cluster().status().await.ok()?;
        usize::try_from(status.regions.first()?.leader_id).ok()?.checked_sub(1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reads_see_latest_write_and_leader_fails_over() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    for version in 0..20 {
        assert_eq!(client.cas_put("notes", "k", "v", version).await.unwrap(), Swap::Done(version + 1));
        for node in &nodes {
            let node_client = cloud.client([node]);
            assert_eq!(node_client.get("notes", "k").await.unwrap().record.unwrap().version, version + 1);
        }
    }
    let leader_position = leader_index(&cloud, &nodes).await;
    nodes.remove(leader_position).stop().await;
    assert_eq!(client.cas_put("notes", "k", "v", 20).await.unwrap(), Swap::Done(21));
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn add_member_reuses_only_lost_members_address() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let leader_position = leader_index(&cloud, &nodes).await;
    // The third node may not have responded to the leader yet.
    let all_caught_up = async || {
        let members = cloud.client([&nodes[leader_position]]).cluster().members().await.ok()?;
        members.iter().all(|member| member.matched_index > Some(1)).then_some(())
    };
    wait_for("all nodes have the log", all_caught_up).await;
    for (id, node) in (1..).zip(&nodes) {
        let error = client.cluster().add(4, &node.endpoint, true).await.unwrap_err().to_string();
        assert!(error.contains(&format!("which node {id} is using")), "{error}");
    }
    assert_eq!(client.cluster().members().await.unwrap().len(), 3);

    let lost_node = nodes.remove((leader_position + 1) % 3);
    let endpoint = lost_node.endpoint.clone();
    lost_node.stop().await;
    let try_add = async || client.cluster().add(4, &endpoint, true).await.ok();
    assert_eq!(wait_for("the address is reusable", try_add).await.len(), 4);
    for node in nodes {
        node.stop().await;
    }
}

/// Repeatedly writes a key that only this task uses, and reads it back. Returns the number of reads.
async fn write_and_read(client: &RdbClient, key: String, is_done: &AtomicBool) -> u64 {
    let mut version = 0;
    let mut reads = 0;
    while !is_done.load(Ordering::Relaxed) {
        version = match client.cas_put("notes", &key, "v", version).await {
            // A conflict can only come from an earlier write of this loop whose outcome was unknown.
            Ok(Swap::Done(version) | Swap::Conflict { version, .. }) => version,
            Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => continue,
            Err(error) => panic!("{error}"),
        };
        let read_version = client.get("notes", &key).await.unwrap().record.map(|record| record.version);
        assert_eq!(read_version, Some(version), "{key}");
        reads += 1;
    }
    reads
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn batched_reads_see_acknowledged_writes_during_leader_transfers() {
    let cloud = Cloud::new();
    let nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let is_done = AtomicBool::new(false);
    let writers = join_all((0..40).map(|writer| write_and_read(&client, writer.to_string(), &is_done)));
    let transfers = async {
        for round in 0..3 {
            wait_for("leadership is transferred", async || client.cluster().transfer_leader(0).await.ok())
                .await;
            for number in 0..10 {
                let write = async || client.cas_put("notes", format!("{round}/{number}"), "v", 0).await.ok();
                wait_for("the new leader accepts writes", write).await;
            }
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let (reads, ()) = tokio::join!(writers, transfers);
    assert!(reads.iter().all(|reads| *reads > 0), "{reads:?}");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn new_voter_replaces_original_node() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 1).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    let address = free_address();
    let joiner = cloud.start(cloud.config(2, address, &[])).await.unwrap();
    wait_for("the node reports that it is not a member", async || {
        let reason = joiner.process.health().readiness().conditions.get("raft")?.reason.clone()?;
        reason.contains("as soon as it is a member").then_some(())
    })
    .await;
    let members = client.cluster().add(2, &joiner.endpoint, false).await.unwrap();
    assert!(members.iter().all(|member| member.voter) && members.len() == 2);
    let joiner_client = cloud.client([&joiner]);
    assert_eq!(joiner_client.get("notes", "k").await.unwrap().record.unwrap().value, "v");
    assert_eq!(client.cluster().transfer_leader(2).await.unwrap(), 2);
    assert_eq!(client.cas_put("notes", "k", "w", 1).await.unwrap(), Swap::Done(2));
    let members = client.cluster().remove(1).await.unwrap();
    assert_eq!(members.iter().map(|member| member.node_id).collect::<Vec<_>>(), [2]);
    nodes.remove(0).stop().await;
    assert_eq!(joiner_client.cas_put("notes", "k", "x", 2).await.unwrap(), Swap::Done(3));
    joiner.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn force_new_cluster_keeps_survivors_data() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 3).await;
    let addresses: Vec<SocketAddr> =
        nodes.iter().map(|node| node.endpoint.trim_start_matches("https://").parse().unwrap()).collect();
    create_namespace(&cloud.client(&nodes), "notes", NamespaceMode::Strong).await;
    for node in &nodes {
        wait_for("the node has caught up", async || cloud.client([node]).get("notes", "k").await.ok()).await;
    }
    // From here on, no write is acknowledged without the survivor.
    nodes.remove(2).stop().await;
    assert_eq!(cloud.client(&nodes).cas_put("notes", "k", "v", 0).await.unwrap(), Swap::Done(1));
    for node in nodes {
        node.stop().await;
    }
    let config = cloud.config(2, addresses[1], &addresses);
    let marker_file = config.node.data_dir.join("raft/force-new-cluster");
    std::fs::write(&marker_file, &config.node.endpoint).unwrap();
    let survivor = cloud.start(config).await.unwrap();
    let client = cloud.client([&survivor]);
    assert_eq!(client.cas_put("notes", "k", "w", 1).await.unwrap(), Swap::Done(2));
    assert_eq!(client.cluster().members().await.unwrap().len(), 1);
    assert!(!marker_file.exists());
    survivor.stop().await;
}
