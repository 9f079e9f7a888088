//! Resolves the credential that a browser sends with each request.
//!
//! A user's browser holds the session itself, which every node accepts. After a login with a token or a link,
//! it holds a random ID, and the token stays in this process's memory. That way in needs no database. Either
//! credential may be followed by a project, which selects the role of a user.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::FromRequestParts};
use futures::StreamExt as _;
use http::{header::AUTHORIZATION, request::Parts};
use photon_runtime::{
    Authenticator, Budget, BudgetPermit, MemberRole, Principal, Role, Secret, token::split_scope,
};
use serde_json::json;
use tokio::time::sleep;
use tonic::Status;

use crate::{
    App,
    error::{ApiError, Result, json_response},
    expiring::Expiring,
    listener::ClientAddress,
    upstream::Caller,
};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3_600);
const CODE_LIFETIME: Duration = Duration::from_secs(10 * 60);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const REQUESTS_PER_PROJECT_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) authenticator: Authenticator,
    pub(crate) tokens: Expiring<Secret>,
    pub(crate) codes: Expiring<Secret>,
    requests: Budget,
}

/// The caller of a request.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) caller: Caller,
    pub(crate) principal: Arc<Principal>,
    sessions: Arc<Sessions>,
    /// Held until the request and its streamed bodies end.
    _permit: Option<Arc<BudgetPermit<String>>>,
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
        let (secret, _scope) = split_scope(token);
        self.codes.insert(secret, Secret::new(secret))
    }

    pub(crate) fn find(self: &Arc<Self>, id: &str, ClientAddress(address): ClientAddress) -> Result<Session> {
        let (secret, scope) = split_scope(id);
        let stored = self.tokens.get(secret);
        let token = stored.as_ref().map_or(secret, Secret::expose);
        // Unlike the lookup of the user, this tells an ended session from a cache that is still loading.
        self.authenticator.identify(token)?;
        let token = match (self.authenticator.user(token), scope) {
            (Some(_), Some(project)) => Secret::new(format!("{token}.{project}")),
            (None, _) if stored.is_none() => return Err(session_ended().into()),
            _ => Secret::new(token),
        };
        let principal = self.authenticator.identify(token.expose())?;
        let caller = Caller { token, address };
        Ok(Session { id: id.to_owned(), caller, principal, sessions: Arc::clone(self), _permit: None })
    }

    /// Like [`Self::find`], and counts a member's request against the project's budget.
    pub(crate) fn admit(self: &Arc<Self>, id: &str, client: ClientAddress) -> Result<Session> {
        let session = self.find(id, client)?;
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

    /// Returns after logout, expiry, revocation of the token, or a change of the user's role.
    pub(crate) async fn wait_for_end(self) -> Status {
        let client = ClientAddress(self.caller.address);
        while self.sessions.find(&self.id, client).is_ok_and(|current| current.principal == self.principal) {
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
        let client =
            parts.extensions.get().ok_or_else(|| Status::internal("the client's address is not known"))?;
        app.sessions.admit(id.unwrap_or_default(), *client)
    }
}

fn session_ended() -> Status {
    Status::unauthenticated("the session has ended")
}

/// Returns the user's name, role and project, so that the pages can hide actions that the services would
/// deny. A token has no `id`.
pub(crate) async fn describe(session: Session) -> Result {
    let (name, role) = match &*session.principal {
        Principal::Operator { name, role: Role::Admin } => (name, "admin"),
        Principal::Member { name, role: MemberRole::Editor, .. } => (name, "editor"),
        Principal::Operator { name, .. }
        | Principal::Member { name, .. }
        | Principal::Service { service: name, .. } => (name, "viewer"),
    };
    let authenticator = &session.sessions.authenticator;
    let token = session.caller.token.expose();
    let id = authenticator.user(token).map(|user| user.id);
    let project = session.principal.project();
    let is_in_tokens_file = authenticator.clone().with(None).identify(token).is_ok();
    let is_operator = is_in_tokens_file || (id.is_some() && project.is_none());
    Ok(json_response(
        &json!({ "id": id, "name": name, "role": role, "project": project, "isOperator": is_operator }),
    ))
}
