//! Limits on calls: deadlines, concurrency and the number of connections.

use std::time::Duration;

use photon_runtime::Process;
use tonic::{Code, Request};

use crate::{
    cloud::{Cloud, client, endpoint, with_timeout},
    probe::{COUNT, LAST, Probe, VITAL, WAIT, WHO, gate},
};

#[tokio::test]
async fn call_exceeding_server_timeout_fails() {
    let cloud = Cloud::new();
    let mut config = cloud.config("limit");
    config.server.request_timeout_ms = 50;
    let process = Process::start::<Probe>(config).await.unwrap();
    let client = client(&process, &cloud.operator()).await;
    assert_eq!(client.call(WAIT).await.unwrap_err().code(), Code::DeadlineExceeded);
    let mut stream = client.stream(COUNT).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));
    assert_eq!(
        with_timeout("the stream", stream.message()).await.unwrap_err().code(),
        Code::DeadlineExceeded
    );
    process.stop().await.unwrap();
}

#[tokio::test]
async fn shorter_caller_deadline_applies() {
    let cloud = Cloud::new();
    let process = cloud.start("sooner").await;
    let client = client(&process, &cloud.operator()).await;
    let mut request = Request::new(String::new());
    request.metadata_mut().insert("grpc-timeout", "20m".parse().unwrap());
    let error = with_timeout("the call", client.request(WAIT, request)).await.unwrap_err();
    assert!(matches!(error.code(), Code::DeadlineExceeded | Code::Cancelled), "{error}");
    let mut request = Request::new(String::new());
    request.metadata_mut().insert("grpc-timeout", "soon".parse().unwrap());
    assert_eq!(client.request(WHO, request).await.unwrap_err().code(), Code::InvalidArgument);
    process.stop().await.unwrap();
}

#[tokio::test]
async fn concurrency_limit_exempts_streams_and_vital_rpcs() {
    let cloud = Cloud::new();
    let mut config = cloud.config("full");
    config.server.requests_max = 1;
    let process = Process::start::<Probe>(config).await.unwrap();
    let client = client(&process, &cloud.operator()).await;
    let _stream = client.stream(LAST).await.unwrap();
    let blocked_call = client.call(WAIT);
    tokio::pin!(blocked_call);
    let call_gate = gate("full");
    tokio::select! {
        result = &mut blocked_call => panic!("{result:?}"),
        permit = call_gate.entered.acquire() => permit.unwrap().forget(),
    }
    assert_eq!(client.call(WHO).await.unwrap_err().code(), Code::ResourceExhausted);
    assert!(client.call(VITAL).await.is_ok());
    call_gate.open.add_permits(1);
    assert!(blocked_call.await.is_ok());
    assert!(client.call(WHO).await.is_ok());
    process.stop().await.unwrap();
}

#[tokio::test]
async fn connection_over_limit_is_closed() {
    let cloud = Cloud::new();
    let mut config = cloud.config("connections");
    config.server.connections_max = 1;
    let process = Process::start::<Probe>(config).await.unwrap();
    let first = client(&process, &cloud.operator()).await;
    assert!(first.call(WHO).await.is_ok());
    let second = endpoint(&process, &cloud.operator()).connect_timeout(Duration::from_secs(10));
    assert!(second.connect().await.is_err());
    assert!(first.call(WHO).await.is_ok());
    process.stop().await.unwrap();
}
