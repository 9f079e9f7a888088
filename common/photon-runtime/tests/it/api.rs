//! The JSON form of the control API.

use std::future::poll_fn;

use http::{Request, StatusCode, header::CONTENT_TYPE};
use photon_runtime::{ClientTls, Process};
use tonic::{body::Body, transport::Channel};
use tower::Service as _;

use crate::{
    cloud::{Cloud, endpoint, with_timeout},
    probe::{COUNT, WAIT, WHO, gate},
};

const JSON: &str = "application/json";
const OPENAPI_PATH: &str = "/openapi.json";
/// The start of the response of an endless stream that reaches its deadline.
const TIMED_OUT_STREAM: &str =
    "{\"result\":{\"value\":\"first\"}}\n{\"error\":{\"code\":\"deadline_exceeded\"";

/// Sends an HTTP request, and returns the response's status and complete body.
async fn send(
    process: &Process,
    credentials: &ClientTls,
    (method, path): (&str, &str),
    (content_type, body): (&str, &'static str),
) -> (StatusCode, String) {
    let mut channel: Channel = endpoint(process, credentials).connect().await.unwrap();
    let mut request = Request::builder().method(method).uri(path).header("connect-timeout-ms", "1000");
    if let Some(token) = &credentials.token {
        request = request.header("authorization", format!("Bearer {}", token.expose()));
    }
    if !content_type.is_empty() {
        request = request.header(CONTENT_TYPE, content_type);
    }
    let request = request.body(Body::new(axum::body::Body::from(body))).unwrap();
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let response = channel.call(request).await.unwrap();
    let code = response.status();
    let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), usize::MAX);
    let bytes = with_timeout("the response", body).await.unwrap();
    (code, String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn serves_rpcs_as_json_to_authenticated_callers() {
    let cloud = Cloud::new();
    let process = cloud.start("api").await;
    gate("api").open.add_permits(1);
    for (method, path, content_type, body, code, expected) in [
        ("POST", WHO, JSON, "{}", 200, r#"{"value":"admin ada"}"#),
        ("POST", WHO, "", "", 200, r#"{"value":"admin ada"}"#),
        ("POST", WAIT, JSON, r#"{"value":"echo"}"#, 200, r#"{"value":"echo"}"#),
        ("POST", WHO, JSON, r#"{"valeu":"a"}"#, 400, "unrecognized field name 'valeu'"),
        ("POST", WHO, JSON, "{}{}", 400, "trailing data after"),
        ("POST", WHO, "text/plain", "{}", 415, "must be application/json"),
        ("GET", WHO, "", "", 405, "this path takes POST"),
        ("POST", COUNT, JSON, "{}", 200, TIMED_OUT_STREAM),
        ("GET", OPENAPI_PATH, "", "", 200, "\"/photon.test.Probe/Who\": {"),
        ("POST", OPENAPI_PATH, JSON, "{}", 405, "this path takes GET"),
    ] {
        let (status, text) = send(&process, &cloud.operator(), (method, path), (content_type, body)).await;
        assert_eq!(status.as_u16(), code, "{method} {path} {body}: {text}");
        assert!(text.contains(expected), "{method} {path} {body}: {text}");
        let (status, text) = send(&process, &cloud.anonymous(), (method, path), (content_type, body)).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{method} {path}");
        assert!(text.starts_with(r#"{"code":"unauthenticated""#), "{method} {path}: {text}");
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn internal_services_are_not_served_as_json() {
    let cloud = Cloud::new();
    let process = cloud.start("api-internal").await;
    let (_, document) = send(&process, &cloud.operator(), ("GET", OPENAPI_PATH), ("", "")).await;
    assert!(!document.contains("grpc.health"), "{document}");
    let health = ("POST", "/grpc.health.v1.Health/Check");
    assert_eq!(send(&process, &cloud.operator(), health, (JSON, "{}")).await.0, StatusCode::NOT_FOUND);
    process.stop().await.unwrap();
}
