//! The dashboard and the node's metrics fit together.

use flaredb_proto::v1::NamespaceMode;
use photon_testkit::monitoring;

use crate::cloud::{Cloud, create};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_of_the_dashboard_is_one_of_the_nodes_and_the_other_way_round() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    monitoring::check("flaredb", node.process.admin_address());
    node.stop().await;
}
