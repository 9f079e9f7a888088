//! The marker that lets a new cluster start at once does not outlive its disk.

use std::fs;

use flaredb_proto::v1::NamespaceMode;

use crate::{
    cloud::{Cloud, create_namespace, wait_for},
    processes::Processes,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marked_founder_starts_at_once_and_rejoins_after_its_disk_is_replaced() {
    let cloud = Cloud::new();
    let mut nodes = Processes::start(&cloud, |config| {
        // Without the marker, the founder would wait two minutes for a leader.
        config.raft.election_timeout_max_ms = 60_000;
        config.cluster.initial_members.retain(|member| member.id == 1 && config.node.id == 1);
        if config.node.id == 1 {
            fs::create_dir(&config.node.data_dir).unwrap();
            fs::write(config.node.data_dir.join("new-cluster"), "").unwrap();
        }
    });
    let founder = nodes.client(&[0]);
    wait_for("the founder leads", async || founder.namespaces().list().await.ok()).await;
    create_namespace(&founder, "notes", NamespaceMode::Strong).await;
    founder.create("notes", "k", "v").await.unwrap();
    for (id, endpoint) in (2..).zip(&nodes.endpoints()[1..]) {
        founder.cluster().add(id, endpoint, false).await.unwrap();
    }
    assert_eq!(founder.cluster().transfer_leader(2).await.unwrap(), 2);

    nodes.kill(0).await;
    fs::remove_dir_all(&nodes.configs[0].node.data_dir).unwrap();
    // The founder serves before the leader can contact it.
    nodes.pause(1);
    nodes.restart(0);
    let founder = nodes.client(&[0]);
    wait_for("the founder serves", async || founder.cluster().status().await.ok()).await;
    nodes.resume(1);

    let read = wait_for("the founder has the data", async || founder.get("notes", "k").await.ok()).await;
    assert_eq!(read.record.unwrap().value, "v");
    assert_eq!(founder.cluster().members().await.unwrap().len(), 3);
}
