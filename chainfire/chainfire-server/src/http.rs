//! HTTP on the client port: the JSON gateway, health probes, metrics and version. Paths, parameters, fields and codes are etcd's.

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
    api::{Api, From},
    node::Node,
    service::maintenance::API_VERSION,
};

/// What tells whether the node works must do so when it is busy as well.
const VITAL: &[&str] = &["/health", "/livez", "/readyz", "/version", "/metrics"];
/// The version of the cluster as a whole: etcd's tools want its first two numbers.
const CLUSTER_VERSION: &str = "3.5.0";

/// What the paths are answered from.
#[derive(Clone, Debug)]
struct Source {
    api: Api,
    metrics: Metrics,
}

/// Adds everything to what etcd's clients find.
pub(crate) fn serve(server: GrpcServer, node: &Arc<Node>, context: &Context) -> GrpcServer {
    metrics::register(node, context);
    let api = Api { node: Arc::clone(node), from: From::Clients };
    let source = Source { api, metrics: context.metrics.clone() };
    let routes = Router::new()
        .route("/health", get(health::health))
        .route("/livez", get(health::livez))
        .route("/livez/{check}", get(health::livez_one))
        .route("/readyz", get(health::readyz))
        .route("/readyz/{check}", get(health::readyz_one))
        .route("/version", get(version))
        .route("/metrics", get(exposition))
        .fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found\n") })
        .with_state(source);
    gateway::serve(server, node.requests.message_bytes_max()).http(routes, VITAL).metrics_as_in_go()
}

async fn version() -> Response {
    let text = format!(r#"{{"etcdserver":"{API_VERSION}","etcdcluster":"{CLUSTER_VERSION}"}}"#);
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

async fn exposition(State(source): State<Source>) -> Response {
    match source.metrics.encode() {
        Ok(text) => ([(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
            .into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
