//! A feature level is confirmed only if every listed process reports it.

use std::net::TcpListener;

use photon_runtime::feature_level::{self, CURRENT, ENDPOINTS_FILE, FeatureLevelError};

use crate::cloud::{Cloud, leaf};

/// `Send`, because services call it from their tasks.
fn require(cloud: &Cloud, level: u32) -> impl Future<Output = Result<(), FeatureLevelError>> + Send {
    let ca_file = cloud.folder.path().join("ca.crt");
    let service = cloud.holder(&leaf(&cloud.ca, "photon", "flashdns"));
    async move { feature_level::require(level, &ca_file, &service).await }
}

#[tokio::test]
async fn level_needs_an_answer_from_every_process() {
    let cloud = Cloud::new();
    let first = cloud.start("level-1").await;
    let second = cloud.start("level-2").await;
    let second_url = format!("https://{}", second.grpc_address());
    cloud.write(ENDPOINTS_FILE, &format!("https://{}\n{second_url}\n", first.grpc_address()));
    first.health().condition("migration").not_ready("waiting for all nodes");

    require(&cloud, CURRENT).await.unwrap();
    let error = require(&cloud, CURRENT + 1).await.unwrap_err();
    assert!(matches!(error, FeatureLevelError::Outdated { actual: CURRENT, .. }), "{error}");

    second.stop().await.unwrap();
    let error = require(&cloud, CURRENT).await.unwrap_err();
    assert!(matches!(error, FeatureLevelError::Unavailable { endpoint, .. } if endpoint == second_url));
    first.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn silent_process_times_out() {
    let cloud = Cloud::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    cloud.write(ENDPOINTS_FILE, &format!("https://{}", silent.local_addr().unwrap()));
    assert!(matches!(require(&cloud, CURRENT).await, Err(FeatureLevelError::Unavailable { .. })));
}

#[tokio::test]
async fn missing_empty_or_damaged_list_confirms_nothing() {
    let cloud = Cloud::new();
    for (name, text) in [("other", ""), (ENDPOINTS_FILE, "\n"), ("machines.toml", ""), ("machines.toml", "[")]
    {
        cloud.write(name, text);
        assert!(matches!(require(&cloud, CURRENT).await, Err(FeatureLevelError::UnknownNodes { .. })));
    }
}
