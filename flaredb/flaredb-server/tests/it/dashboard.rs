//! Checks that the dashboard uses exactly the metrics that a node exports.

use flaredb_proto::v1::NamespaceMode;
use photon_testkit::monitoring;

use crate::cloud::{Cloud, create_namespace};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboard_matches_exported_metrics() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    monitoring::check("flaredb", node.process.admin_address());
    node.stop().await;
}
