//! Sessions. The browser holds a random id; the token stays in this process's memory.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::FromRequestParts};
use futures::StreamExt as _;
use http::{header::AUTHORIZATION, request::Parts};
use photon_runtime::{Authenticator, Budget, BudgetPermit, MemberRole, Principal, Role, Secret};
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;
use tonic::Status;

use crate::{
    App, AppState,
    error::{ApiError, Result, invalid, json_response, read_body},
    expiring::Expiring,
};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3_600);
const CODE_LIFETIME: Duration = Duration::from_secs(10 * 60);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const LOGIN_BYTES_MAX: usize = 4 << 10;
const REQUESTS_PER_PROJECT_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Sessions {
    authenticator: Authenticator,
    tokens: Expiring<Secret>,
    codes: Expiring<Secret>,
    requests: Budget,
}

/// The caller of a request.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) token: Secret,
    principal: Arc<Principal>,
    sessions: Arc<Sessions>,
    /// Held until the request and its streamed bodies end.
    _permit: Option<Arc<BudgetPermit<String>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Credential {
    Token(String),
    Code(String),
}

impl Sessions {
    pub(crate) fn new(authenticator: Authenticator) -> Self {
        Self {
            authenticator,
            tokens: Expiring::new(SESSION_LIFETIME),
            codes: Expiring::new(CODE_LIFETIME),
            requests: Budget::default(),
        }
    }

    pub(crate) fn create_code(&self, token: &str) -> std::result::Result<String, Status> {
        self.authenticator.identify(token)?;
        self.codes.insert(token, Secret::new(token))
    }

    pub(crate) fn find(self: &Arc<Self>, id: &str) -> Result<Session> {
        let token = self.tokens.get(id).ok_or_else(session_ended)?;
        let principal = self.authenticator.identify(token.expose())?;
        Ok(Session { id: id.to_owned(), token, principal, sessions: Arc::clone(self), _permit: None })
    }

    /// Like [`Self::find`], and counts a member's request against the project's budget.
    pub(crate) fn admit(self: &Arc<Self>, id: &str) -> Result<Session> {
        let session = self.find(id)?;
        let Some(project) = session.project() else { return Ok(session) };
        let permit = self.requests.try_acquire(project, REQUESTS_PER_PROJECT_MAX).ok_or_else(|| {
            Status::resource_exhausted(format!(
                "the project has {REQUESTS_PER_PROJECT_MAX} console requests in progress; wait for one to finish"
            ))
        })?;
        Ok(Session { _permit: Some(Arc::new(permit)), ..session })
    }
}

impl Session {
    /// Returns the caller's project, or `None` for operators.
    pub(crate) fn project(&self) -> Option<String> {
        self.principal.project().map(str::to_owned)
    }

    /// Returns after logout, expiry, or revocation of the token.
    pub(crate) async fn wait_for_end(self) -> Status {
        while self.sessions.find(&self.id).is_ok() {
            sleep(RECHECK_INTERVAL).await;
        }
        session_ended()
    }

    /// Wraps `body` so that it stops streaming when the session ends.
    pub(crate) fn bind_body(&self, body: Body) -> Body {
        Body::from_stream(body.into_data_stream().take_until(self.clone().wait_for_end()))
    }
}

impl FromRequestParts<Arc<App>> for Session {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self> {
        let id =
            parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        app.sessions.admit(id.unwrap_or_default())
    }
}

fn session_ended() -> Status {
    Status::unauthenticated("the session has ended")
}

pub(crate) async fn log_in(app: AppState, body: Body) -> Result {
    let bytes = read_body(body, LOGIN_BYTES_MAX).await?;
    let token = match serde_json::from_slice(&bytes).map_err(invalid)? {
        Credential::Token(token) => Secret::new(token.trim()),
        Credential::Code(code) => app.sessions.codes.take(&code).ok_or_else(|| {
            Status::unauthenticated("this link was used or has expired; run `photon console` for a new one")
        })?,
    };
    let principal = app.sessions.authenticator.identify(token.expose())?;
    let id = app.sessions.tokens.insert(token.expose(), token.clone())?;
    tracing::info!(%principal, "console login");
    Ok(json_response(&json!({ "id": id })))
}

/// Returns the user's name, role and project, so that the pages can hide actions that the services would
/// deny.
pub(crate) async fn describe(session: Session) -> Result {
    let (name, role) = match &*session.principal {
        Principal::Operator { name, role: Role::Admin } => (name, "admin"),
        Principal::Member { name, role: MemberRole::Editor, .. } => (name, "editor"),
        Principal::Operator { name, .. }
        | Principal::Member { name, .. }
        | Principal::Service { service: name, .. } => (name, "viewer"),
    };
    Ok(json_response(&json!({ "name": name, "role": role, "project": session.principal.project() })))
}

pub(crate) async fn log_out(session: Session) -> Result {
    session.sessions.tokens.take(&session.id);
    Ok(json_response(&json!({})))
}
