//! A Keystone-compatible login for every listener that serves an OpenStack API.
//!
//! OpenStack clients first log in to Keystone and then find the API in its catalogue. [`Keystone`] implements
//! this on top of PhotonCloud projects and tokens: the password, or an application credential's secret, is a
//! PhotonCloud token. A service merges [`Keystone::routes`] into its own router, serves its API under the
//! paths of its [`Offer`]s, and identifies callers with [`Keystone::login`].
//!
//! # Invariants
//! - A login returns the same token, with the selected project appended for operators. Nothing is stored, so
//!   every process accepts the logins of every other, and revoking a token invalidates all its logins.
//! - URLs in responses use the address that the client used.
//!
//! # Out of scope
//! The API is read-only. Only `photon` edits projects and tokens.

mod base_url;
mod discovery;
mod error;
mod projects;
mod tokens;

use std::sync::Arc;

use axum::{
    Router,
    http::HeaderMap,
    routing::{get, post},
};
use photon_runtime::{Authenticator, Principal};

pub use self::{base_url::Address, discovery::date, error::KeystoneError};
use crate::{DEFAULT_PROJECT, Projects, name};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::Refusal;

/// The header that carries the login token.
const AUTH_TOKEN_HEADER: &str = "x-auth-token";
/// Separates the token from the project id in a login token. Tokens never contain it.
const SCOPE_SEPARATOR: char = '.';

/// A catalogue entry for an API that is served on the same port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offer {
    /// The OpenStack service type, such as `load-balancer`.
    pub kind: &'static str,
    /// The API's base path, such as `/load-balancer`.
    pub path: &'static str,
    /// An API version to list at `/` next to Keystone's, for clients that discover it there.
    pub version: Option<&'static str>,
}

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The caller's identity.
    pub principal: Arc<Principal>,
    /// The id of the project that the login is scoped to, or `None` for an unscoped operator.
    pub project: Option<String>,
}

/// The Keystone-compatible API. Clones share their state.
#[derive(Debug, Clone)]
pub struct Keystone(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    authenticator: Authenticator,
    projects: Projects,
    offers: Vec<Offer>,
}

impl Keystone {
    /// Creates the API. It accepts the tokens of `authenticator` and lists `offers` in its catalogue.
    pub fn new(authenticator: Authenticator, projects: Projects, offers: &[Offer]) -> Self {
        Self(Arc::new(Shared { authenticator, projects, offers: offers.to_vec() }))
    }

    /// Returns the Keystone routes, including version discovery at `/`.
    pub fn routes(&self) -> Router {
        let token = get(tokens::show).post(tokens::create).delete(tokens::revoke);
        Router::new()
            .route("/", get(discovery::versions))
            .route("/v3", get(discovery::version))
            .route("/v3/", get(discovery::version))
            .route("/v3/auth/tokens", token)
            .route("/v3/auth/catalog", get(tokens::catalogue))
            .route("/v3/auth/projects", get(projects::list))
            .route("/v3/projects", get(projects::list))
            .route("/v3/projects/{project}", get(projects::show))
            // The login endpoint of the obsolete Keystone v2 API.
            .route("/v2.0/tokens", post(discovery::gone))
            .with_state(self.clone())
    }

    /// Authenticates a request by its `X-Auth-Token` header.
    ///
    /// # Errors
    /// 401 if the token is missing or invalid, 503 if the tokens are not loaded yet.
    pub fn login(&self, headers: &HeaderMap) -> Result<Login, KeystoneError> {
        let token = headers.get(AUTH_TOKEN_HEADER).and_then(|token| token.to_str().ok());
        self.authenticate_caller(
            token.ok_or_else(|| KeystoneError::unauthorized("send the token of a login as X-Auth-Token"))?,
        )
    }

    /// Like [`Self::authenticate`], and names the caller in the request's audit entry.
    fn authenticate_caller(&self, token: &str) -> Result<Login, KeystoneError> {
        let login = self.authenticate(token)?;
        let call = photon_runtime::audit::current();
        call.set_project(login.project.as_deref().unwrap_or_default());
        call.set_caller(&login.principal, self.0.authenticator.user(split_scope(token).0).as_ref());
        call.announce();
        Ok(login)
    }

    /// Authenticates a login token or a plain token.
    fn authenticate(&self, login: &str) -> Result<Login, KeystoneError> {
        let (token, scope) = split_scope(login);
        let principal = self.0.authenticator.identify(token)?;
        let project = match (principal.project(), scope) {
            (Some(own_project), scope) if scope.is_none_or(|scope| scope == own_project) => {
                Some(own_project.to_owned())
            }
            (None, None) => None,
            // Validate the id, because it becomes part of store keys.
            (None, Some(scope)) if scope == DEFAULT_PROJECT || name::is_id(scope) => Some(scope.to_owned()),
            _ => return Err(KeystoneError::unauthorized("the login is for another project")),
        };
        Ok(Login { principal, project })
    }
}

/// Splits a login token into the plain token and its project scope, if any.
fn split_scope(login: &str) -> (&str, Option<&str>) {
    login.split_once(SCOPE_SEPARATOR).map_or((login, None), |(token, scope)| (token, Some(scope)))
}

#[cfg(test)]
mod tests;
