//! Several nodes: any replica reads what was written, a new node joins, a leader that goes is replaced.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::NamespaceMode;
use futures::future::join_all;

use crate::cloud::{Cloud, Running, create, free_address, wait_for};

pub(crate) async fn cluster(cloud: &Cloud, nodes: usize) -> Vec<Running> {
    let members: Vec<SocketAddr> = (0..nodes).map(|_| free_address()).collect();
    let mut running = Vec::new();
    for (id, address) in (1..).zip(&members) {
        running.push(cloud.start(cloud.config(id, *address, &members)).await.unwrap());
    }
    for node in &running {
        wait_for("every node is ready", async || node.process.health().readiness().is_ready().then_some(()))
            .await;
    }
    running
}

pub(crate) async fn leader(cloud: &Cloud, nodes: &[Running]) -> usize {
    let client = cloud.client(nodes);
    wait_for("there is a leader", async || {
        let status = client.cluster().status().await.ok()?;
        usize::try_from(status.regions.first()?.leader_id).ok()?.checked_sub(1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn any_node_reads_what_was_just_written_and_a_stopped_leader_is_replaced() {
    let cloud = Cloud::new();
    let mut nodes = cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    for version in 0..20 {
        assert_eq!(client.cas_put("notes", "k", "v", version).await.unwrap(), Swap::Done(version + 1));
        for node in &nodes {
            let one = cloud.client([node]);
            assert_eq!(one.get("notes", "k").await.unwrap().record.unwrap().version, version + 1);
        }
    }
    let first = leader(&cloud, &nodes).await;
    nodes.remove(first).stop().await;
    assert_eq!(client.cas_put("notes", "k", "v", 20).await.unwrap(), Swap::Done(21));
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn new_node_gets_the_address_of_a_lost_member_and_not_of_one_that_answers() {
    let cloud = Cloud::new();
    let mut nodes = cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    let first = leader(&cloud, &nodes).await;
    // The third node may have been silent until a moment ago.
    let has_all = async || {
        let members = cloud.client([&nodes[first]]).cluster().members().await.ok()?;
        members.iter().all(|member| member.matched_index > Some(1)).then_some(())
    };
    wait_for("all nodes have the log", has_all).await;
    for (id, node) in (1..).zip(&nodes) {
        let error = client.cluster().add(4, &node.endpoint, true).await.unwrap_err().to_string();
        assert!(error.contains(&format!("where node {id} answers")), "{error}");
    }
    assert_eq!(client.cluster().members().await.unwrap().len(), 3);

    let lost = nodes.remove((first + 1) % 3);
    let endpoint = lost.endpoint.clone();
    lost.stop().await;
    let added = async || client.cluster().add(4, &endpoint, true).await.ok();
    assert_eq!(wait_for("the address is vacant", added).await.len(), 4);
    for node in nodes {
        node.stop().await;
    }
}

/// Writes a key that nobody else writes, and reads it after each write; returns how often.
async fn write_and_read(client: &RdbClient, key: String, is_over: &AtomicBool) -> u64 {
    let (mut version, mut reads) = (0, 0);
    while !is_over.load(Ordering::Relaxed) {
        version = match client.cas_put("notes", &key, "v", version).await {
            // A conflict is with a write of this loop whose outcome was unknown.
            Ok(Swap::Done(version) | Swap::Conflict { version, .. }) => version,
            Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => continue,
            Err(error) => panic!("{error}"),
        };
        let found = client.get("notes", &key).await.unwrap().record.map(|record| record.version);
        assert_eq!(found, Some(version), "{key}");
        reads += 1;
    }
    reads
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reads_that_share_calls_show_every_acknowledged_write_while_leadership_moves() {
    let cloud = Cloud::new();
    let nodes = cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    let is_over = AtomicBool::new(false);
    let writers = join_all((0..40).map(|writer| write_and_read(&client, writer.to_string(), &is_over)));
    let moves = async {
        for turn in 0..3 {
            wait_for("the leader hands over", async || client.cluster().transfer_leader(0).await.ok()).await;
            for number in 0..10 {
                let write = async || client.cas_put("notes", format!("{turn}/{number}"), "v", 0).await.ok();
                wait_for("the new leader takes writes", write).await;
            }
        }
        is_over.store(true, Ordering::Relaxed);
    };
    let (reads, ()) = tokio::join!(writers, moves);
    assert!(reads.iter().all(|reads| *reads > 0), "{reads:?}");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_joins_gets_a_vote_and_is_removed_again() {
    let cloud = Cloud::new();
    let mut nodes = cluster(&cloud, 1).await;
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    let address = free_address();
    let joiner = cloud.start(cloud.config(2, address, &[])).await.unwrap();
    wait_for("the node says that nobody has added it", async || {
        let why = joiner.process.health().readiness().conditions.get("raft")?.reason.clone()?;
        why.contains("as soon as it is a member").then_some(())
    })
    .await;
    let members = client.cluster().add(2, &joiner.endpoint, false).await.unwrap();
    assert!(members.iter().all(|member| member.voter) && members.len() == 2);
    let there = cloud.client([&joiner]);
    assert_eq!(there.get("notes", "k").await.unwrap().record.unwrap().value, "v");
    assert_eq!(client.cluster().transfer_leader(2).await.unwrap(), 2);
    assert_eq!(client.cas_put("notes", "k", "w", 1).await.unwrap(), Swap::Done(2));
    let members = client.cluster().remove(1).await.unwrap();
    assert_eq!(members.iter().map(|member| member.node_id).collect::<Vec<_>>(), [2]);
    nodes.remove(0).stop().await;
    assert_eq!(there.cas_put("notes", "k", "x", 2).await.unwrap(), Swap::Done(3));
    joiner.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn survivor_of_three_is_forced_to_be_a_cluster_with_all_that_it_has_stored() {
    let cloud = Cloud::new();
    let mut nodes = cluster(&cloud, 3).await;
    let addresses: Vec<SocketAddr> =
        nodes.iter().map(|node| node.endpoint.trim_start_matches("https://").parse().unwrap()).collect();
    create(&cloud.client(&nodes), "notes", NamespaceMode::Strong).await;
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
    let request = config.node.data_dir.join("raft/force-new-cluster");
    std::fs::write(&request, &config.node.endpoint).unwrap();
    let survivor = cloud.start(config).await.unwrap();
    let client = cloud.client([&survivor]);
    assert_eq!(client.cas_put("notes", "k", "w", 1).await.unwrap(), Swap::Done(2));
    assert_eq!(client.cluster().members().await.unwrap().len(), 1);
    assert!(!request.exists());
    survivor.stop().await;
}
