//! Plain HTTP and JSON RPCs pass the same admission checks as gRPC.

use std::future::poll_fn;

use http::{Request, Response, StatusCode};
use photon_runtime::{ClientTls, Process};
use tonic::{body::Body, transport::Channel};
use tower::Service as _;

use crate::{
    cloud::{Cloud, client, endpoint, with_timeout},
    probe::{ALIVE, Probe, UNKNOWN_PATH, WAIT, WHO, WHO_IN_JSON, gate},
};

/// Sends a plain HTTP/2 request without gRPC headers.
async fn send(process: &Process, credentials: &ClientTls, method: &str, path: &str) -> Response<Body> {
    let mut channel: Channel = endpoint(process, credentials).connect().await.unwrap();
    let mut request = Request::builder().method(method).uri(path);
    if let Some(token) = &credentials.token {
        request = request.header("authorization", format!("Bearer {}", token.expose()));
    }
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    channel.call(request.body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test]
async fn all_paths_require_authentication_and_unknown_path_is_404() {
    let cloud = Cloud::new();
    let process = cloud.start("pages").await;
    for (path, method, code) in [
        (ALIVE, "GET", StatusCode::OK),
        ("/page", "GET", StatusCode::OK),
        (UNKNOWN_PATH, "GET", StatusCode::NOT_FOUND),
        (WHO_IN_JSON, "POST", StatusCode::OK),
        (WHO_IN_JSON, "GET", StatusCode::METHOD_NOT_ALLOWED),
    ] {
        assert_eq!(send(&process, &cloud.operator(), method, path).await.status(), code, "{path}");
        let anonymous = send(&process, &cloud.anonymous(), method, path).await;
        assert_eq!(anonymous.status(), StatusCode::UNAUTHORIZED, "{path}");
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn concurrency_limit_applies_to_http_except_vital_paths() {
    let cloud = Cloud::new();
    let mut config = cloud.config("pages-full");
    config.server.requests_max = 1;
    let process = Process::start::<Probe>(config).await.unwrap();
    let client = client(&process, &cloud.operator()).await;
    let blocked_call = client.call(WAIT);
    tokio::pin!(blocked_call);
    let call_gate = gate("pages-full");
    tokio::select! {
        result = &mut blocked_call => panic!("{result:?}"),
        permit = call_gate.entered.acquire() => permit.unwrap().forget(),
    }
    let status_of = async |path, method| send(&process, &cloud.operator(), method, path).await.status();
    assert_eq!(status_of("/page", "GET").await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(status_of(WHO_IN_JSON, "POST").await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(status_of(ALIVE, "GET").await, StatusCode::OK);
    call_gate.open.add_permits(1);
    assert!(with_timeout("the call", blocked_call).await.is_ok());
    assert!(client.call(WHO).await.is_ok());
    process.stop().await.unwrap();
}
