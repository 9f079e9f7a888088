//! The control API in JSON, for programs that have no client of gRPC.

use std::future::poll_fn;

use http::{Request, StatusCode, header::CONTENT_TYPE};
use photon_runtime::{ClientTls, Process};
use tonic::{body::Body, transport::Channel};
use tower::Service as _;

use crate::{
    cloud::{Cloud, endpoint, soon},
    probe::{COUNT, WAIT, WHO, gate},
};

const JSON: &str = "application/json";
const DOCUMENT: &str = "/openapi.json";
/// What a stream without an end has until its deadline.
const ENDLESS: &str = "{\"result\":{\"value\":\"first\"}}\n{\"error\":{\"code\":\"deadline_exceeded\"";

/// Asks by a method and a path, with a body of some kind; returns the answer's code and all of its body.
async fn ask(
    process: &Process,
    credentials: &ClientTls,
    (method, path): (&str, &str),
    (kind, body): (&str, &'static str),
) -> (StatusCode, String) {
    let mut channel: Channel = endpoint(process, credentials).connect().await.unwrap();
    let mut request = Request::builder().method(method).uri(path).header("connect-timeout-ms", "1000");
    if let Some(token) = &credentials.token {
        request = request.header("authorization", format!("Bearer {}", token.expose()));
    }
    if !kind.is_empty() {
        request = request.header(CONTENT_TYPE, kind);
    }
    let request = request.body(Body::new(axum::body::Body::from(body))).unwrap();
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let answer = channel.call(request).await.unwrap();
    let code = answer.status();
    let body = axum::body::to_bytes(axum::body::Body::new(answer.into_body()), usize::MAX);
    (code, String::from_utf8(soon("the answer", body).await.unwrap().to_vec()).unwrap())
}

#[tokio::test]
async fn every_call_is_there_in_json() {
    let cloud = Cloud::new();
    let process = cloud.start("api").await;
    gate("api").open.add_permits(1);
    for (method, path, kind, body, code, answer) in [
        ("POST", WHO, JSON, "{}", 200, r#"{"value":"admin ada"}"#),
        ("POST", WHO, "", "", 200, r#"{"value":"admin ada"}"#),
        ("POST", WAIT, JSON, r#"{"value":"echo"}"#, 200, r#"{"value":"echo"}"#),
        ("POST", WHO, JSON, r#"{"valeu":"a"}"#, 400, "unrecognized field name 'valeu'"),
        ("POST", WHO, JSON, "{}{}", 400, "trailing data after"),
        ("POST", WHO, "text/plain", "{}", 415, "must be application/json"),
        ("GET", WHO, "", "", 405, "this path takes POST"),
        ("POST", COUNT, JSON, "{}", 200, ENDLESS),
        ("GET", DOCUMENT, "", "", 200, "\"/photon.test.Probe/Who\": {"),
        ("POST", DOCUMENT, JSON, "{}", 405, "this path takes GET"),
    ] {
        let found = ask(&process, &cloud.operator(), (method, path), (kind, body)).await;
        assert_eq!(found.0.as_u16(), code, "{method} {path} {body}: {}", found.1);
        assert!(found.1.contains(answer), "{method} {path} {body}: {}", found.1);
        let stranger = ask(&process, &cloud.anonymous(), (method, path), (kind, body)).await;
        assert_eq!(stranger.0, StatusCode::UNAUTHORIZED, "{method} {path}");
        assert!(stranger.1.starts_with(r#"{"code":"unauthenticated""#), "{method} {path}: {}", stranger.1);
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn what_processes_ask_each_other_is_not_there_in_json() {
    let cloud = Cloud::new();
    let process = cloud.start("api-internal").await;
    let (_, document) = ask(&process, &cloud.operator(), ("GET", DOCUMENT), ("", "")).await;
    assert!(!document.contains("grpc.health"), "{document}");
    let health = ("POST", "/grpc.health.v1.Health/Check");
    assert_eq!(ask(&process, &cloud.operator(), health, (JSON, "{}")).await.0, StatusCode::NOT_FOUND);
    process.stop().await.unwrap();
}
