//! The admin port: plain HTTP on loopback with `/metrics`, `/livez`, `/readyz` and `/credentials`.
//!
//! It is read-only. It starts serving as soon as the ports are bound, so that a slow startup can be observed,
//! and stops after the last task has finished.

use std::io;

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use serde::Serialize;
use serde_json::json;
use tokio::{net::TcpListener, task::spawn_blocking};

use crate::{
    health::{Health, ProcessInfo},
    metrics::Metrics,
    reload::LoadedCredentials,
};

/// The state that the admin endpoints report.
#[derive(Debug, Clone)]
pub(crate) struct Admin {
    pub(crate) about: ProcessInfo,
    pub(crate) health: Health,
    pub(crate) metrics: Metrics,
    pub(crate) credentials: LoadedCredentials,
}

impl Admin {
    /// Serves requests until `shutdown` completes.
    pub(crate) async fn serve(
        self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let routes = Router::new()
            .route("/metrics", get(metrics))
            .route("/livez", get(livez))
            .route("/readyz", get(readyz))
            .route("/credentials", get(credentials))
            .with_state(self);
        axum::serve(listener, routes).with_graceful_shutdown(shutdown).await
    }
}

async fn metrics(State(admin): State<Admin>) -> Response {
    match admin.metrics.encode() {
        Ok(text) => ([(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
            .into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Always succeeds: responding at all proves that the process is scheduling its tasks.
async fn livez(State(admin): State<Admin>) -> Response {
    json_response(StatusCode::OK, &json!({ "live": true, "service": admin.about.service }))
}

async fn readyz(State(admin): State<Admin>) -> Response {
    let readiness = admin.health.readiness();
    let code = match readiness.is_ready() {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    json_response(code, &admin.about.report(&readiness))
}

/// Succeeds if the process uses the present contents of all its credential files.
async fn credentials(State(admin): State<Admin>) -> Response {
    let Ok(files) = spawn_blocking(|| admin.credentials.lagging_files()).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let lagging: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
    let code = if lagging.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json_response(code, &json!({ "lagging": lagging }))
}

fn json_response(code: StatusCode, body: &impl Serialize) -> Response {
    match serde_json::to_string(body) {
        Ok(text) => (code, [(CONTENT_TYPE, "application/json")], text + "\n").into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
