//! Plain HTTP and RPCs in JSON, behind the same gates as gRPC.

use std::future::poll_fn;

use http::{Request, Response, StatusCode};
use photon_runtime::{ClientTls, Process};
use tonic::{body::Body, transport::Channel};
use tower::Service as _;

use crate::{
    cloud::{Cloud, client, endpoint, soon},
    probe::{ALIVE, NOTHING, Probe, WAIT, WHO, WHO_IN_JSON, gate},
};

/// Asks over HTTP/2, as a client that was told nothing of gRPC.
async fn ask(process: &Process, credentials: &ClientTls, method: &str, path: &str) -> Response<Body> {
    let mut channel: Channel = endpoint(process, credentials).connect().await.unwrap();
    let mut request = Request::builder().method(method).uri(path);
    if let Some(token) = &credentials.token {
        request = request.header("authorization", format!("Bearer {}", token.expose()));
    }
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    channel.call(request.body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test]
async fn callers_of_every_path_are_known_and_what_nobody_serves_is_not_found() {
    let cloud = Cloud::new();
    let process = cloud.start("pages").await;
    for (path, method, code) in [
        (ALIVE, "GET", StatusCode::OK),
        ("/page", "GET", StatusCode::OK),
        (NOTHING, "GET", StatusCode::NOT_FOUND),
        (WHO_IN_JSON, "POST", StatusCode::OK),
        (WHO_IN_JSON, "GET", StatusCode::METHOD_NOT_ALLOWED),
    ] {
        assert_eq!(ask(&process, &cloud.operator(), method, path).await.status(), code, "{path}");
        let stranger = ask(&process, &cloud.anonymous(), method, path).await;
        assert_eq!(stranger.status(), StatusCode::UNAUTHORIZED, "{path}");
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn pages_beyond_the_limit_are_refused_but_for_vital_ones() {
    let cloud = Cloud::new();
    let mut config = cloud.config("pages-full");
    config.server.requests_max = 1;
    let process = Process::start::<Probe>(config).await.unwrap();
    let client = client(&process, &cloud.operator()).await;
    let waiting = client.call(WAIT);
    tokio::pin!(waiting);
    let entered = gate("pages-full");
    tokio::select! {
        ended = &mut waiting => panic!("{ended:?}"),
        permit = entered.entered.acquire() => permit.unwrap().forget(),
    }
    let ask = async |path, method| ask(&process, &cloud.operator(), method, path).await.status();
    assert_eq!(ask("/page", "GET").await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(ask(WHO_IN_JSON, "POST").await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(ask(ALIVE, "GET").await, StatusCode::OK);
    entered.open.add_permits(1);
    assert!(soon("the call", waiting).await.is_ok());
    assert!(client.call(WHO).await.is_ok());
    process.stop().await.unwrap();
}
