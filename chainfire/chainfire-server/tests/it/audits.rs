//! Audits detect, quarantine and report a replica that diverges from the others.

use chainfire_proto::etcdserverpb::StatusRequest;
use tonic::Code;

use crate::{
    altered::{ORIGINAL, alter, quarantined},
    cloud::{Cloud, Running, free_address, wait_for},
};

async fn start(cloud: &Cloud, mut config: chainfire_server::Config) -> Running {
    config.storage.audit_interval_ms = 300;
    wait_for("the data directory is unlocked", async || cloud.start(config.clone()).await.ok()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn altered_replica_is_quarantined_and_rejects_reads() {
    let cloud = Cloud::new();
    let members = [free_address(), free_address(), free_address()];
    let mut nodes = Vec::new();
    for (id, address) in (1..).zip(members) {
        nodes.push(start(&cloud, cloud.config(id, address, &members)).await);
    }
    for node in &nodes {
        node.ready().await;
    }
    nodes[0].put("k", std::str::from_utf8(ORIGINAL).unwrap()).await.unwrap();
    assert!(nodes[2].get("k").await.is_some());

    let altered = nodes.remove(2);
    let config = altered.config.clone();
    altered.stop().await;
    alter(&config.node.data_dir).await;
    nodes.push(start(&cloud, config).await);
    let reason = wait_for("the replica is quarantined", async || quarantined(&nodes[2].process)).await;
    assert!(reason.starts_with("quarantined: at log index "), "{reason}");

    let read_error = nodes[2].range("k", "").await.unwrap_err();
    assert_eq!(read_error.code(), Code::Unavailable, "{read_error:?}");
    let status = nodes[2].maintenance().status(StatusRequest {}).await.unwrap().into_inner();
    assert!(status.errors.iter().any(|error| error.starts_with("this node is quarantined: ")), "{status:?}");
    nodes[0].put("more", "1").await.unwrap();
    for node in &nodes[..2] {
        assert_eq!(node.get("k").await.unwrap().as_bytes(), ORIGINAL);
        assert!(quarantined(&node.process).is_none());
    }
    for node in nodes {
        node.stop().await;
    }
}
