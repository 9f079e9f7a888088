//! A restarted server serves its zones immediately, with or without the metadata store.

use std::fs;

use flashdns_server::{Config, FlashDns};
use metadata_store::{Backend, MetadataConfig};
use photon_runtime::{Process, errors::chain};
use tonic::Code;

use crate::{
    dns::{self, Tcp},
    node::{Node, NodeEnv, set},
};

/// A configuration with an unreachable metadata store.
pub(crate) fn without_database(env: &NodeEnv) -> Config {
    let config = env.config();
    let metadata = MetadataConfig {
        backend: Backend::Flaredb,
        data_dir: None,
        endpoints: vec!["http://127.0.0.1:1".to_owned()],
        timeout_ms: 500,
        ..MetadataConfig::default()
    };
    Config { metadata, ..config }
}

async fn stopped_node_with_zone() -> NodeEnv {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    node.change("example.org", vec![set("www", "A", &["192.0.2.1"])]).await.unwrap();
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_without_store_serves_checkpoint() {
    let env = stopped_node_with_zone().await;
    let config = without_database(&env);
    let node = env.start(config).await;
    assert_eq!(node.dig("www.example.org", "A"), ["192.0.2.1"]);
    assert_eq!(Tcp::connect(node.env.dns).query("www.example.org", "A").data, ["192.0.2.1"]);
    // The server reports not ready, with the age of its zones, but still answers.
    node.wait_for_zones_condition("zones are as of", false).await;
    let status = node.change("example.org", vec![set("www", "A", &[])]).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert_eq!(node.dig("www.example.org", "A"), ["192.0.2.1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_supersedes_stale_checkpoint() {
    let env = stopped_node_with_zone().await;
    let old_checkpoint = fs::read(env.checkpoint()).unwrap();
    let config = env.config();
    let node = env.start(config).await;
    node.ready().await;
    node.change("example.org", vec![set("www", "A", &["192.0.2.2"])]).await.unwrap();
    let env = node.stop().await;
    // As after a power cut: the checkpoint is older than the database.
    fs::write(env.checkpoint(), old_checkpoint).unwrap();
    let config = env.config();
    let node = env.start(config).await;
    node.ready().await;
    crate::node::wait_for("the latest record is served", || {
        node.dig("www.example.org", "A") == ["192.0.2.2"]
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_checkpoint_is_not_served() {
    let env = stopped_node_with_zone().await;
    let mut bytes = fs::read(env.checkpoint()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(env.checkpoint(), bytes).unwrap();
    let config = without_database(&env);
    let node = env.start(config).await;
    assert!(dns::udp(node.env.dns, "www.example.org", "A").data.is_empty());
    node.wait_for_zones_condition("no zones yet", false).await;
    let env = node.stop().await;
    let config = env.config();
    let node = env.start(config).await;
    node.ready().await;
    assert_eq!(node.dig("www.example.org", "A"), ["192.0.2.1"]);
    node.stop().await;
}

/// Earlier releases wrote a checkpoint but no `metadata-store.json`.
#[tokio::test(flavor = "multi_thread")]
async fn released_data_directory_refuses_an_empty_store() {
    let env = stopped_node_with_zone().await;
    let mut config = env.config();
    fs::remove_file(config.data_dir.join("metadata-store.json")).unwrap();
    config.metadata.data_dir = Some(config.data_dir.join("empty"));

    // The first refusal must leave the checkpoint intact.
    for _attempt in 0..2 {
        let process = Process::start::<FlashDns>(config.clone()).await.unwrap();
        let error = process.wait().await.unwrap_err();
        let message = chain(&error).to_string();
        assert!(message.contains("shows that it had records"), "{message}");
    }
}
