//! A project neither exhausts the control port nor reads the operator's notes.

use photon_runtime::{ClientTls, Process, health::PROCESS_METADATA};
use tokio::{io::AsyncReadExt as _, net::TcpStream};
use tonic::Code;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{
    cloud::{Cloud, client, with_timeout},
    probe::{COUNT, LAST, MEMBER_TOKEN, Probe, WHO},
};

fn member(cloud: &Cloud) -> ClientTls {
    ClientTls { token: Some(MEMBER_TOKEN.clone()), ..cloud.anonymous() }
}

#[tokio::test]
async fn member_is_limited_to_its_share_of_calls_and_streams() {
    let cloud = Cloud::new();
    let mut config = cloud.config("share");
    config.server.requests_max = 4;
    let process = Process::start::<Probe>(config).await.unwrap();
    let member = client(&process, &member(&cloud)).await;
    let operator = client(&process, &cloud.operator()).await;
    for path in [LAST, COUNT] {
        let _open = member.stream(path).await.unwrap();
        assert_eq!(member.stream(path).await.unwrap_err().code(), Code::ResourceExhausted);
        operator.stream(path).await.unwrap();
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn operator_connects_to_a_port_full_of_idle_connections() {
    let cloud = Cloud::new();
    let mut config = cloud.config("idle");
    config.server.connections_max = 1;
    let process = Process::start::<Probe>(config).await.unwrap();
    let mut idle = TcpStream::connect(process.grpc_address()).await.unwrap();
    client(&process, &cloud.operator()).await.call(WHO).await.unwrap();
    assert_eq!(with_timeout("the eviction", idle.read(&mut [0])).await.unwrap(), 0);
    process.stop().await.unwrap();
}

#[tokio::test]
async fn health_report_hides_notes_from_members() {
    let cloud = Cloud::new();
    let process = cloud.start("notes").await;
    process.health().notice("names").warn("other.example has two owners", "grant it");
    for (credentials, is_visible) in [(cloud.operator(), true), (member(&cloud), false)] {
        let mut health = HealthClient::new(client(&process, &credentials).await.0);
        let response = health.check(HealthCheckRequest::default()).await.unwrap();
        let report = response.metadata().get_bin(PROCESS_METADATA).unwrap().to_bytes().unwrap();
        assert_eq!(String::from_utf8_lossy(&report).contains("other.example"), is_visible);
    }
    process.stop().await.unwrap();
}
