//! `/api/SERVICE/METHOD`: the services' JSON APIs, called with the session's token.

use axum::{body::Body, response::IntoResponse as _};
use http::{Uri, header::CONTENT_TYPE};
use serde::Deserialize;

use crate::{
    AppState,
    error::{Result, parse_query, read_body},
    session::Session,
};

/// Zone files are the largest requests.
const REQUEST_BYTES_MAX: usize = 24 << 20;

#[derive(Deserialize)]
struct Target {
    node: Option<String>,
}

pub(crate) async fn call(app: AppState, session: Session, uri: Uri, body: Body) -> Result {
    let Target { node } = parse_query(&uri)?;
    let rpc = uri.path().trim_start_matches("/api/");
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let (head, body) = app.upstream.call(&session.caller, rpc, node.as_deref(), body).await?.into_parts();
    Ok((head.status, [(CONTENT_TYPE, "application/json")], session.bind_body(body)).into_response())
}
