//! Consistency audits: a replica that diverges from the others is detected, quarantined and reported.

use std::net::SocketAddr;

use flaredb_client::{Error, RdbClient};
use flaredb_proto::v1::{GetRequest, NamespaceMode, StateHashRequest, StatusResponse};
use flaredb_proto::v1::{kv_cas_client::KvCasClient, maintenance_client::MaintenanceClient};
use tonic::Code;

use crate::{
    altered::{ORIGINAL, alter, quarantined},
    cloud::{Cloud, RunningNode, create_namespace, free_address, wait_for},
};

async fn start(cloud: &Cloud, id: u64, members: &[SocketAddr]) -> RunningNode {
    let mut config = cloud.config(id, members[usize::try_from(id - 1).unwrap()], members);
    config.storage.audit_interval_ms = 300;
    wait_for("the data directory is unlocked", async || cloud.start(config.clone()).await.ok()).await
}

async fn start_cluster(cloud: &Cloud, members: &[SocketAddr]) -> Vec<RunningNode> {
    let mut nodes = Vec::new();
    for (id, _) in (1..).zip(members) {
        nodes.push(start(cloud, id, members).await);
    }
    for node in &nodes {
        wait_until_ready(node).await;
    }
    nodes
}

async fn wait_until_ready(node: &RunningNode) {
    wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(())).await;
}

async fn status(cloud: &Cloud, node: &RunningNode) -> StatusResponse {
    cloud.client([node]).cluster().status().await.unwrap()
}

/// Waits until all replicas are at the same log index, and returns their state hashes.
async fn hashes(clients: &[RdbClient]) -> Vec<Vec<u8>> {
    wait_for("all replicas are at the same index", async || {
        let mut results = Vec::new();
        for client in clients {
            results.push(client.maintenance().state_hash().await.ok()?);
        }
        let is_same_index = results.iter().all(|(index, _)| *index == results[0].0);
        is_same_index.then(|| results.into_iter().map(|(_, hash)| hash.to_vec()).collect())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn altered_replica_stays_quarantined_after_restart() {
    let cloud = Cloud::new();
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = start_cluster(&cloud, &members).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", ORIGINAL, 0).await.unwrap();
    let clients: Vec<RdbClient> = nodes.iter().map(|node| cloud.client([node])).collect();
    let state_hashes = hashes(&clients).await;
    assert!(state_hashes.iter().all(|hash| hash == &state_hashes[0]));
    wait_for("every replica was audited", async || {
        for client in &clients {
            (client.cluster().status().await.ok()?.regions[0].audited_index > 0).then_some(())?;
        }
        Some(())
    })
    .await;

    nodes.remove(2).stop().await;
    alter(&cloud.path("node3")).await;
    nodes.push(start(&cloud, 3, &members).await);
    let reason = wait_for("the replica is quarantined", async || quarantined(&nodes[2].process)).await;
    assert!(reason.starts_with("quarantined: at log index "), "{reason}");
    let node_status = status(&cloud, &nodes[2]).await;
    assert!(node_status.quarantined.starts_with("at log index "), "{node_status:?}");

    let request = GetRequest { namespace: "notes".to_owned(), key: "k".into() };
    let mut cas = KvCasClient::new(nodes[2].caller(&cloud.operator()).await);
    let error = cas.get(request).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.message().starts_with("this node is quarantined: "), "{}", error.message());
    for _attempt in 0..20 {
        let record = client.get("notes", "k").await.unwrap().record.unwrap();
        assert_eq!(record.value, ORIGINAL, "a client with all endpoints reads the original value");
    }
    client.cas_put("notes", "k", "more", 1).await.unwrap();
    for node in &nodes[..2] {
        assert!(status(&cloud, node).await.quarantined.is_empty());
    }

    nodes.remove(2).stop().await;
    nodes.push(start(&cloud, 3, &members).await);
    assert!(!status(&cloud, &nodes[2]).await.quarantined.is_empty());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn altered_leader_is_quarantined_and_replaced() {
    let cloud = Cloud::new();
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = start_cluster(&cloud, &members).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", ORIGINAL, 0).await.unwrap();
    client.cluster().transfer_leader(1).await.unwrap();
    for node in nodes.drain(..) {
        node.stop().await;
    }
    alter(&cloud.path("node1")).await;
    for id in 1..=3 {
        nodes.push(start(&cloud, id, &members).await);
    }
    wait_for("the replica is quarantined", async || quarantined(&nodes[0].process)).await;
    wait_for("another node is the leader", async || {
        let status = cloud.client([&nodes[1]]).cluster().status().await.ok()?;
        matches!(status.regions[0].leader_id, 2 | 3).then_some(())
    })
    .await;
    let record = client.get("notes", "k").await.unwrap().record.unwrap();
    assert_eq!(record.value, ORIGINAL);
    client.cas_put("notes", "k", "more", 1).await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn state_hash_requires_admin() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    for credentials in [cloud.viewer(), cloud.service("flashdns")] {
        let mut maintenance = MaintenanceClient::new(node.caller(&credentials).await);
        let error = maintenance.state_hash(StateHashRequest::default()).await.unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied);
    }
    let result = cloud.client([&node]).maintenance().state_hash().await.map(drop);
    assert!(!matches!(result, Err(Error::Denied { .. })), "{result:?}");
    node.stop().await;
}
