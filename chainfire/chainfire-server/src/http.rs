//! HTTP on the client port: the JSON gateway, health probes, metrics and version. Paths, parameters, fields
//! and codes are etcd's.

mod gateway;
mod health;
mod metrics;

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use photon_runtime::{Context, GrpcServer, Metrics};

use crate::{
    api::{Api, Origin},
    node::Node,
    service::maintenance::API_VERSION,
};

/// Paths that must keep responding when the node is overloaded.
const MONITORING_PATHS: &[&str] = &["/health", "/livez", "/readyz", "/version", "/metrics"];
/// The reported cluster version. etcd's tools use its major and minor numbers.
const CLUSTER_VERSION: &str = "3.5.0";

/// State shared by the HTTP handlers.
#[derive(Clone, Debug)]
struct HttpState {
    api: Api,
    metrics: Metrics,
}

/// Adds the HTTP routes to the client port.
pub(crate) fn serve(server: GrpcServer, node: &Arc<Node>, context: &Context) -> GrpcServer {
    metrics::register(node, context);
    let api = Api { node: Arc::clone(node), origin: Origin::Clients };
    let state = HttpState { api, metrics: context.metrics.clone() };
    let routes = Router::new()
        .route("/health", get(health::health))
        .route("/livez", get(health::livez))
        .route("/livez/{check}", get(health::livez_one))
        .route("/readyz", get(health::readyz))
        .route("/readyz/{check}", get(health::readyz_one))
        .route("/version", get(version))
        .route("/metrics", get(exposition))
        .fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found\n") })
        .with_state(state);
    gateway::serve(server, node.requests.message_bytes_max())
        .http(routes, MONITORING_PATHS)
        .metrics_as_in_go()
}

async fn version() -> Response {
    let text = format!(r#"{{"etcdserver":"{API_VERSION}","etcdcluster":"{CLUSTER_VERSION}"}}"#);
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

async fn exposition(State(state): State<HttpState>) -> Response {
    match state.metrics.encode() {
        Ok(text) => ([(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
            .into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
