//! Graceful shutdown: new work is refused, in-flight calls finish, and the drain has a time limit.

use photon_runtime::{Process, StopError};
use tokio::net::TcpStream;
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::{
    cloud::{Client, Cloud, client, with_timeout},
    probe::{FINISH, LAST, Probe, WAIT, gate},
};

async fn wait_until_call_blocks(name: &str) {
    gate(name).entered.acquire().await.unwrap().forget();
}

fn blocking_call(client: &Client) -> impl Future<Output = Result<String, tonic::Status>> + use<> {
    let client = client.clone();
    async move { client.call(WAIT).await }
}

#[tokio::test]
async fn drain_finishes_in_flight_calls_and_closes_port() {
    let cloud = Cloud::new();
    let process = cloud.start("drain").await;
    let address = process.grpc_address();
    let client = client(&process, &cloud.operator()).await;
    let call = blocking_call(&client);
    let driver = async {
        wait_until_call_blocks("drain").await;
        let draining = process.shutdown().draining();
        let stop = process.stop();
        let check = async {
            draining.cancelled().await;
            with_timeout("the port", async { while TcpStream::connect(address).await.is_ok() {} }).await;
            gate("drain").open.add_permits(1);
        };
        tokio::join!(stop, check).0
    };
    let (response, stop_result) = with_timeout("the drain", async { tokio::join!(call, driver) }).await;
    assert_eq!(response.unwrap(), "");
    stop_result.unwrap();
}

#[tokio::test]
async fn drain_ends_long_lived_stream_with_unavailable() {
    let cloud = Cloud::new();
    let process = cloud.start("stream").await;
    let client = client(&process, &cloud.operator()).await;
    let mut stream = client.stream(LAST).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));
    let (stream_result, stop_result) =
        with_timeout("the drain", async { tokio::join!(stream.message(), process.stop()) }).await;
    assert_eq!(stream_result.unwrap_err().code(), Code::Unavailable);
    stop_result.unwrap();
}

#[tokio::test]
async fn drain_lets_finishing_stream_complete() {
    let cloud = Cloud::new();
    let process = cloud.start("finish").await;
    let client = client(&process, &cloud.operator()).await;
    let mut stream = client.stream(FINISH).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));
    let draining = process.shutdown().draining();
    let rest = async {
        draining.cancelled().await;
        gate("finish").open.add_permits(1);
        (stream.message().await, stream.message().await)
    };
    let ((last, end), stop_result) =
        with_timeout("the drain", async { tokio::join!(rest, process.stop()) }).await;
    assert_eq!(last.unwrap().as_deref(), Some("last"));
    assert_eq!(end.unwrap(), None);
    stop_result.unwrap();
}

#[tokio::test]
async fn health_watch_reports_not_serving_before_closing() {
    let cloud = Cloud::new();
    let process = cloud.start("health").await;
    let client = client(&process, &cloud.operator()).await;
    let mut health = HealthClient::new(client.0.clone());
    let request = HealthCheckRequest { service: "photon.test.Probe".to_owned() };
    let mut watch = health.watch(request).await.unwrap().into_inner();
    while watch.message().await.unwrap().unwrap().status() != ServingStatus::Serving {}
    process.shutdown().request();
    let (next, stop_result) =
        with_timeout("the drain", async { tokio::join!(watch.message(), process.wait()) }).await;
    assert_eq!(next.unwrap().unwrap().status(), ServingStatus::NotServing);
    assert_eq!(watch.message().await.unwrap_err().code(), Code::Unavailable);
    stop_result.unwrap();
}

#[tokio::test]
async fn drain_aborts_stuck_call_after_timeout() {
    let cloud = Cloud::new();
    let mut config = cloud.config("bound");
    config.server.drain_timeout_ms = 200;
    let process = Process::start::<Probe>(config).await.unwrap();
    let client = client(&process, &cloud.operator()).await;
    let call = blocking_call(&client);
    let driver = async {
        wait_until_call_blocks("bound").await;
        process.stop().await
    };
    let (response, stop_result) = with_timeout("the drain", async { tokio::join!(call, driver) }).await;
    assert!(response.is_err());
    assert!(!matches!(stop_result, Err(StopError::Task { .. })), "{stop_result:?}");
}
