//! `flaredb member update`: a member works at its new address, and clients are redirected there.

use flaredb_client::{Error, Swap};
use flaredb_proto::v1::NamespaceMode;
use tokio::process::Command;

use crate::{
    cloud::{Cloud, RunningNode, create_namespace, free_address, wait_for},
    cluster::start_cluster,
};

/// Restarts node `id` at a new address.
async fn restart_elsewhere(cloud: &Cloud, id: u64, node: RunningNode) -> RunningNode {
    node.stop().await;
    cloud.start(cloud.config(id, free_address(), &[])).await.unwrap()
}

async fn update(cloud: &Cloud, via: &RunningNode, id: u64, endpoint: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    command.args(["member", "update", &id.to_string(), endpoint]).env_clear();
    command.env("FLAREDB_ENDPOINTS", &via.endpoint).env("FLAREDB_CA", cloud.path("ca.crt"));
    let output = command.env("FLAREDB_TOKEN", cloud.admin_token()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn moved_voter_replicates_leads_and_is_found_by_clients() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let moved = restart_elsewhere(&cloud, 3, nodes.remove(2)).await;
    assert_eq!(client.cas_put("notes", "k", "v", 0).await.unwrap(), Swap::Done(1));

    for (id, endpoint) in
        [(3, &*nodes[0].endpoint), (2, &*moved.endpoint), (3, "nowhere"), (0, "https://a:1")]
    {
        let result = client.cluster().update(id, endpoint).await;
        assert!(matches!(result, Err(Error::Invalid { .. })), "{id} at {endpoint}: {result:?}");
    }
    let unknown = client.cluster().update(9, &format!("https://{}", free_address())).await;
    assert!(matches!(unknown, Err(Error::NotFound { .. })), "{unknown:?}");
    assert!(update(&cloud, &nodes[0], 3, &moved.endpoint).await.contains(&moved.endpoint));

    let moved_client = cloud.client([&moved]);
    let read = wait_for("the node serves", async || moved_client.get("notes", "k").await.ok()).await;
    assert_eq!(read.record.unwrap().value, "v");
    wait_for("the node leads", async || client.cluster().transfer_leader(3).await.ok()).await;
    nodes.remove(1).stop().await;
    // Only the leader accepts a membership change, and this client knows only its old address.
    assert_eq!(client.cluster().remove(2).await.unwrap().len(), 2);
    assert_eq!(client.cas_put("notes", "k", "w", 1).await.unwrap(), Swap::Done(2));
    nodes.remove(0).stop().await;
    moved.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn moved_single_node_accepts_a_new_member() {
    let cloud = Cloud::new();
    let moved = restart_elsewhere(&cloud, 1, cloud.start_single_node().await).await;
    update(&cloud, &moved, 1, &moved.endpoint).await;

    let joiner = cloud.start(cloud.config(2, free_address(), &[])).await.unwrap();
    cloud.client([&moved]).cluster().add(2, &joiner.endpoint, false).await.unwrap();

    create_namespace(&cloud.client([&joiner]), "notes", NamespaceMode::Strong).await;
    joiner.stop().await;
    moved.stop().await;
}
