//! A feature level is confirmed only if every listed process reports it.

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use photon_runtime::feature_level::{self, CURRENT, ENDPOINTS_FILE, FeatureLevelError};

use crate::{
    cloud::{Cloud, leaf, with_timeout},
    probe,
};

/// `Send`, because services call it from their tasks.
fn require(cloud: &Cloud, level: u32) -> impl Future<Output = Result<(), FeatureLevelError>> + Send {
    let ca_file = cloud.dir.path().join("ca.crt");
    let service = cloud.with_certificate(&leaf(&cloud.ca, "photon", "flashdns"));
    async move { feature_level::require(level, &ca_file, &service).await }
}

#[tokio::test]
async fn level_requires_response_from_every_process() {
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

#[tokio::test]
async fn gate_opens_when_every_node_has_the_level() {
    let cloud = Cloud::new();
    let process = cloud.start("feature-gate").await;
    let context = probe::gate("feature-gate").context.get().unwrap().clone();
    assert!(context.feature_gate(CURRENT).is_open(), "there is no list of nodes");

    // A socket that is bound but does not listen refuses connections.
    let sockets = ["127.0.0.1:0", "127.0.0.2:0"].map(|address| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(address.parse().unwrap()).unwrap();
        socket
    });
    let [stopped_process, stopped_node] = sockets.each_ref().map(|socket| socket.local_addr().unwrap());
    let own_node = format!("https://{} https://{stopped_process}", process.grpc_address());
    cloud.write(ENDPOINTS_FILE, &format!("{own_node} https://{stopped_node}"));
    let gate = context.feature_gate(CURRENT);
    let error = gate.require("a zone").await.unwrap_err();
    assert!(error.message().contains(&stopped_node.to_string()), "{error}");

    cloud.write(ENDPOINTS_FILE, &own_node);
    gate.require("a zone").await.unwrap();
    with_timeout("the gate", gate.opened()).await;

    let error = context.feature_gate(CURRENT + 1).require("a zone").await.unwrap_err();
    assert!(error.message().contains("upgrade its node"), "{error}");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn closed_gates_probe_only_the_blocking_node() {
    let cloud = Cloud::new();
    let process = cloud.start("gate-probes").await;
    let context = probe::gate("gate-probes").context.get().unwrap().clone();
    let stopped_node = tokio::net::TcpSocket::new_v4().unwrap();
    stopped_node.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    // This process closes every connection, and counts them.
    let other_node = tokio::net::TcpListener::bind("127.0.0.3:0").await.unwrap();
    let blocker = format!("https://{}", stopped_node.local_addr().unwrap());
    cloud.write(ENDPOINTS_FILE, &blocker);
    let gates = [2, 3, CURRENT].map(|level| context.feature_gate(level));
    gates[0].require("a zone").await.unwrap_err();

    cloud.write(ENDPOINTS_FILE, &format!("{blocker} https://{}", other_node.local_addr().unwrap()));
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connections);
    let mut accepting = tokio::task::JoinSet::new();
    accepting.spawn(async move {
        while other_node.accept().await.is_ok() {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    for gate in &gates {
        let error = gate.require("a zone").await.unwrap_err();
        assert!(error.message().contains(&blocker), "{error}");
    }

    assert_eq!(connections.load(Ordering::Relaxed), 0);
    process.stop().await.unwrap();
}
