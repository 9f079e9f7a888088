//! TLS authentication and failover.

use chainfire_client::{Client, ClientConfig, Error, Revision, WatchRequest};
use chainfire_proto::KeyRange;
use futures::StreamExt as _;
use photon_runtime::OpenTls;

use crate::{
    calls::{client, config, exists, put},
    cloud::Cloud,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_tls_rejects_missing_and_foreign_certificates() {
    let cloud = Cloud::new();
    let other = Cloud::new();
    let nodes = [cloud.single().await];
    let member = Client::connect(config(&nodes, cloud.member())).await.unwrap();
    put(&member, "a").await.unwrap();
    let foreign_identity = other.member();
    let foreign_identity =
        photon_runtime::ClientTls { identity_pem: foreign_identity.identity_pem, ..cloud.anonymous() };
    for credentials in [cloud.anonymous(), foreign_identity, other.member()] {
        let short_timeout = std::time::Duration::from_secs(1);
        let config = ClientConfig { request_timeout: short_timeout, ..config(&nodes, credentials) };
        let error = put(&Client::new(config).unwrap(), "b").await.unwrap_err();
        assert!(!error.is_definite(), "{error:?}");
    }
    assert!(!exists(&member, "b").await.unwrap());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_only_tls_serves_clients_that_trust_the_ca() {
    let cloud = Cloud::new();
    let other = Cloud::new();
    let nodes = [cloud.single_with(|config| config.client.tls = OpenTls::Server).await];
    let anonymous = Client::connect(config(&nodes, cloud.anonymous())).await.unwrap();
    put(&anonymous, "a").await.unwrap();
    let wrong_ca_result = Client::connect(config(&nodes, other.anonymous())).await;
    assert!(matches!(wrong_ca_result, Err(Error::Unavailable { .. })));
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_and_watch_survive_node_shutdown() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let client = client(&cloud, &nodes);
    let range = KeyRange::new("a", "z");
    let request = WatchRequest { range, from: 0, prev_kv: false };
    let mut watch = client.watch(request).await.unwrap();
    put(&client, "before").await.unwrap();
    nodes.remove(0).stop().await;
    put(&client, "meanwhile").await.unwrap();
    put(&client, "after").await.unwrap();
    let mut keys = Vec::new();
    while keys.len() < 3 {
        let Revision { events, .. } = watch.next().await.unwrap().unwrap();
        keys.extend(events.into_iter().map(|event| event.kv.unwrap().key));
    }
    assert_eq!(keys, [&b"before"[..], b"meanwhile", b"after"]);
    for node in nodes {
        node.stop().await;
    }
}
