//! Logins and logouts. A voter verifies passwords and OIDC codes; tokens and links are verified here.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Extension, Path},
    response::IntoResponse as _,
};
use http::header::CONTENT_TYPE;
use photon_runtime::{Secret, audit::Call, token::split_scope};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    App, AppState,
    error::{Result, invalid, json_response, read_body},
    listener::ClientAddress,
    session::Session,
};

const BODY_BYTES_MAX: usize = 16 << 10;
const VOTER_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a new session may take to reach this node's cache.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The methods of `photon.login.v1.Logins`.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) enum LoginMethod {
    GetLoginMethods,
    LogIn,
    GetOidcRedirect,
    LogInWithOidc,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Credential {
    Token(String),
    Code(String),
}

#[derive(Deserialize)]
struct NewSession {
    token: Secret,
}

/// `/login/METHOD`. If the call starts a session, the response waits until this node accepts it.
pub(crate) async fn forward(
    app: AppState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    Path(method): Path<LoginMethod>,
    body: Body,
) -> Result {
    let request = read_body(body, BODY_BYTES_MAX).await?;
    let response = timeout(VOTER_TIMEOUT, app.upstream.call_logins(method, client, request)).await;
    let (head, body) =
        response.map_err(|_elapsed| Status::unavailable("the voter does not answer"))??.into_parts();
    let body = read_body(body, BODY_BYTES_MAX).await?;
    if let Ok(NewSession { token }) = serde_json::from_slice(&body)
        && !token.expose().is_empty()
    {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        while app.sessions.authenticator.user(token.expose()).is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok((head.status, [(CONTENT_TYPE, "application/json")], body).into_response())
}

pub(crate) async fn with_token(
    app: AppState,
    Extension(ClientAddress(client)): Extension<ClientAddress>,
    body: Body,
) -> Result {
    let credential = serde_json::from_slice(&read_body(body, BODY_BYTES_MAX).await?).map_err(invalid)?;
    let call = app.audit.begin("console", "LogInWithToken", Some(client));
    let result = remember_token(&app, credential, &call);
    call.finish(result.as_ref().map_or_else(Status::code, |_| Code::Ok)).await;
    Ok(json_response(&json!({ "id": result? })))
}

/// Returns the ID that stands for the token.
fn remember_token(app: &App, credential: Credential, call: &Call) -> std::result::Result<String, Status> {
    let sessions = &app.sessions;
    let token = match credential {
        Credential::Token(token) => Secret::new(split_scope(token.trim()).0),
        Credential::Code(code) => sessions.codes.take(&code).ok_or_else(|| {
            Status::unauthenticated("this link was used or has expired; run `photon console` for a new one")
        })?,
    };
    let principal = sessions.authenticator.identify(token.expose())?;
    call.set_caller(&principal, sessions.authenticator.user(token.expose()).as_ref());
    let id = sessions.tokens.insert(token.expose(), token.clone())?;
    tracing::info!(%principal, "console login");
    Ok(id)
}

/// After a login with a token or a link, only the browser's ID ends.
pub(crate) async fn log_out(app: AppState, session: Session) -> Result {
    let Some(token) = app.sessions.tokens.take(split_scope(&session.id).0) else {
        let (head, body) = app.upstream.log_out(&session.caller).await?.into_parts();
        return Ok((head.status, [(CONTENT_TYPE, "application/json")], body).into_response());
    };
    let call = app.audit.begin("console", "LogOut", Some(session.caller.address));
    call.set_caller(&session.principal, app.sessions.authenticator.user(token.expose()).as_ref());
    call.finish(Code::Ok).await;
    Ok(json_response(&json!({})))
}
