//! TLS requirements on the client and peer ports.

use chainfire_proto::etcdserverpb::{
    MemberListRequest, StatusRequest, cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
};
use photon_runtime::{OpenTls, TlsVersion};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tonic::Code;

use crate::cloud::{Cloud, Running, TIMEOUT, free_address};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_port_enforces_tls_mode() {
    let cloud = Cloud::new();
    for (tls, allows_anonymous) in [(OpenTls::Off, true), (OpenTls::Server, true), (OpenTls::Mutual, false)] {
        let address = free_address();
        let mut config = cloud.config(1, address, &[address]);
        config.client.tls = tls;
        config.node.data_dir = cloud.path(&format!("{tls:?}"));
        let node = cloud.start(config.clone()).await.unwrap();
        node.ready().await;
        let anonymous =
            MaintenanceClient::new(cloud.channel(&config, &cloud.anonymous())).status(StatusRequest {}).await;
        assert_eq!(anonymous.is_ok(), allows_anonymous, "{tls:?}: {anonymous:?}");
        node.maintenance().status(StatusRequest {}).await.unwrap();
        node.stop().await;
    }
}

/// Whether the client port accepts a TLS 1.2 ClientHello.
async fn accepts_tls_1_2(node: &Running) -> bool {
    // A ClientHello (RFC 5246 §7.4.1.2).
    let hello: [&[u8]; 3] = [
        &[22, 3, 1, 0, 63, 1, 0, 0, 59, 3, 3],
        // The client random.
        &[7; 32],
        // No session, ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, no compression, X25519, ECDSA with SHA-256.
        &[0, 0, 2, 0xc0, 0x2b, 1, 0, 0, 16, 0, 10, 0, 4, 0, 2, 0, 29, 0, 13, 0, 4, 0, 2, 4, 3],
    ];
    let mut stream = TcpStream::connect(node.config.client.listen).await.unwrap();
    stream.write_all(&hello.concat()).await.unwrap();
    let mut response = [0; 7];
    timeout(TIMEOUT, stream.read_exact(&mut response)).await.unwrap().unwrap();
    match response {
        // A handshake record.
        [22, ..] => true,
        // The alert `protocol_version`.
        [21, .., 70] => false,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_port_accepts_tls_1_2_unless_1_3_is_required() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    assert!(accepts_tls_1_2(&node).await);
    let mut config = node.config.clone();
    node.stop().await;
    config.client.tls_min_version = TlsVersion::V1_3;
    let node = cloud.start(config).await.unwrap();
    assert!(!accepts_tls_1_2(&node).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_port_rejects_other_services() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let service = cloud.member().endpoint(&node.config.node.endpoint).unwrap().connect_lazy();
    let error = ClusterClient::new(service).member_list(MemberListRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    node.stop().await;
}
