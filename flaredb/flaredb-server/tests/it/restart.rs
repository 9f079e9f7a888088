//! Restarting on an existing data directory, and rejecting one that is foreign or in use.

use std::{fs, path::Path};

use bytes::Bytes;
use flaredb_engine::{Applied, Engine, Entry, Options, RegionId};
use flaredb_proto::v1::NamespaceMode;

use crate::cloud::{Cloud, create_namespace, free_address, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_has_its_data() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = cloud.config(1, address, &[address]);
    let node = cloud.start(config.clone()).await.unwrap();
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    node.stop().await;
    // The file locks are released with the last handle, which a blocking task may hold a little longer.
    let node =
        wait_for("the data directory is unlocked", async || cloud.start(config.clone()).await.ok()).await;
    let client = cloud.client([&node]);
    assert_eq!(client.get("notes", "k").await.unwrap().record.unwrap().value, "v");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_dir_of_other_node_or_cluster_is_rejected() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = cloud.config(1, address, &[address]);
    cloud.start(config.clone()).await.unwrap().stop().await;
    let mut other_node = cloud.config(2, address, &[free_address(), address]);
    other_node.node.data_dir = config.node.data_dir.clone();
    let mut other_cluster = config;
    other_cluster.cluster.id = "proton".to_owned();
    for config in [other_node, other_cluster] {
        let error = cloud.start(config).await.err().unwrap().to_string();
        assert!(error.contains("belongs to node 1 of cluster \"photon\""), "{error}");
    }
}

/// Writes state as ChainFire does: a namespace with aux rows, which FlareDB never creates.
fn store_as_chainfire(state_dir: &Path) {
    let region = Engine::open(state_dir, Options::default()).unwrap().region(RegionId(1)).unwrap();
    let command = Bytes::from_static(b"command");
    let entries = [Entry { index: 1, command: Some(&command) }];
    let applied = Applied { index: 1, host: Bytes::new() };
    let result = region.apply_with(&entries, applied, |transaction, _, _| {
        let keys = transaction.ensure_namespace("keys", 1)?;
        transaction.put_aux(keys, b"settings", Bytes::new());
        Ok(())
    });
    result.unwrap();
    region.flush().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlabelled_data_dir_of_other_service_is_rejected() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = cloud.config(1, address, &[address]);
    fs::create_dir(&config.node.data_dir).unwrap();
    // In the first release, the identity file did not name the service.
    cloud.write("node1/identity.json", r#"{"node_id":1,"cluster":"photon"}"#);
    store_as_chainfire(&config.node.data_dir.join("state"));
    let error = cloud.start(config).await.err().unwrap().to_string();
    assert!(error.contains("holds data of another service, not of flaredb"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_dir_in_use_is_rejected() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let address = free_address();
    let error = cloud.start(cloud.config(1, address, &[address])).await.err().unwrap().to_string();
    assert!(error.contains("could not be opened"), "{error}");
    node.stop().await;
}
