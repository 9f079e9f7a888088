//! Nodes with damaged files. FlareDB's tests cover the shared repair in more depth.

mod reads;

use std::fs::DirEntry;

use chainfire_proto::etcdserverpb::RangeRequest;
use chainfire_server::Config;
use flaredb_engine::{Engine, Options};
use photon_runtime::errors::chain;
use photon_testkit::{TIMEOUT, wait_until};
use tokio::time::timeout;

use crate::{
    cloud::{Cloud, Running},
    damaged_files::overwrite,
};

/// An incompressible value, so that it can be found in the files.
const MARKED: &str = "Zq7#kP2!vX9@mB4$";

/// Stops a node and waits until it has closed its database.
async fn stop(node: Running) -> Config {
    let config = node.config.clone();
    node.stop().await;
    let state = config.node.data_dir.join("state");
    wait_until("the database is closed", || Engine::open(&state, Options::default()).is_ok()).await;
    config
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn damaged_voter_is_rebuilt_from_its_peers() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    nodes[0].put("k", MARKED).await.unwrap();
    for part in ["raft", "state"] {
        let node = nodes.remove(2);
        for _later_batch in 0..2 {
            node.put("later", part).await.unwrap();
            assert_eq!(node.get("later").await.unwrap(), part);
        }
        let config = stop(node).await;
        assert!(overwrite(&config.node.data_dir.join(part), MARKED, 1));

        let mut node = cloud.start(config.clone()).await.unwrap();
        if part == "state" {
            // The node votes while it fetches the copy, and then restarts to use it.
            let error = timeout(TIMEOUT, node.process.wait()).await.unwrap().unwrap_err();
            assert!(chain(&error).to_string().contains("a verified copy replaces"), "{error:?}");
            node = cloud.start(config).await.unwrap();
        }

        node.ready().await;
        assert_eq!(node.get("k").await.unwrap(), MARKED);
        let archives = node.config.node.data_dir.join("damaged");
        let has_part = |archive: DirEntry| archive.path().join(part).exists();
        let is_archived = || archives.read_dir().into_iter().flatten().flatten().any(has_part);
        wait_until("the damaged part is archived", is_archived).await;
        nodes.push(node);
    }
    assert_eq!(nodes[2].config.node.data_dir.join("damaged").read_dir().unwrap().count(), 2);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_skips_the_revisions_of_a_lost_tail() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    node.put("k", "intact").await.unwrap();
    let lost_revision = node.put("k", MARKED).await.unwrap();
    let config = stop(node).await;
    // A killed process would not have flushed its state.
    std::fs::remove_dir_all(config.node.data_dir.join("state")).unwrap();
    assert!(overwrite(&config.node.data_dir.join("raft"), MARKED, 4096));

    let node = cloud.start(config).await.unwrap();

    node.ready().await;
    assert_eq!(node.get("k").await.unwrap(), "intact");
    assert!(node.put("k", "new").await.unwrap() > lost_revision);
    let request = RangeRequest { key: "k".into(), revision: lost_revision, ..RangeRequest::default() };
    let error = node.kv().range(request).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error:?}");
    node.stop().await;
}
