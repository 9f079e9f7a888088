//! OpenStack's login, for every port of ours that speaks one of OpenStack's APIs.
//!
//! Clients of these APIs log in at Keystone first, and find the API in its catalogue. [`Keystone`] answers them for our projects and tokens:
//! the password, or the secret of an application credential, is a token of ours. A service merges [`Keystone::routes`] into those of its own
//! port, serves its API below the paths that it offers, and asks [`Keystone::login`] who calls.
//!
//! # Invariants
//! - What a login returns is the same token, and for operators the project that they have chosen. So nothing is stored, any process knows
//!   the logins of any other, and a token that is revoked ends all of them.
//! - Addresses in answers are those that the client has used itself.
//!
//! # What it refuses to do
//! It creates and changes nothing: projects and tokens are edited by `photon` alone.

mod document;
mod projects;
mod refusal;
mod tokens;
mod visitor;

use std::sync::Arc;

use axum::{
    Router,
    http::HeaderMap,
    routing::{get, post},
};
use photon_runtime::{Authenticator, Principal};

pub use self::{document::date, refusal::Refusal, visitor::Address};
use crate::{DEFAULT_PROJECT, Projects, name};

/// Where clients send the token that they have logged in with.
const TOKEN: &str = "x-auth-token";
/// Stands in a login between the token and the project. No token has one.
const CHOSEN: char = '.';

/// An API that is served on the same port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offer {
    /// What OpenStack calls the kind of service, such as `load-balancer`.
    pub kind: &'static str,
    /// Where it begins, such as `/load-balancer`.
    pub path: &'static str,
    /// The version that is told at `/` beside Keystone's, for clients that look for it there; `None`: none.
    pub version: Option<&'static str>,
}

/// Somebody who has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// Who it is.
    pub principal: Arc<Principal>,
    /// Id of the project that they work in; `None`: an operator who has chosen none.
    pub project: Option<String>,
}

/// Answers as Keystone does. Clones know the same projects and tokens.
#[derive(Debug, Clone)]
pub struct Keystone(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    authenticator: Authenticator,
    projects: Projects,
    offers: Vec<Offer>,
}

impl Keystone {
    /// Answers for these projects, for the tokens that `authenticator` knows, and tells of the APIs that are offered.
    pub fn new(authenticator: Authenticator, projects: Projects, offers: &[Offer]) -> Self {
        Self(Arc::new(Shared { authenticator, projects, offers: offers.to_vec() }))
    }

    /// What clients ask Keystone, and `/`, which says where it is.
    pub fn routes(&self) -> Router {
        let token = get(tokens::show).post(tokens::create).delete(tokens::revoke);
        Router::new()
            .route("/", get(document::versions))
            .route("/v3", get(document::version))
            .route("/v3/", get(document::version))
            .route("/v3/auth/tokens", token)
            .route("/v3/auth/catalog", get(tokens::catalogue))
            .route("/v3/auth/projects", get(projects::list))
            .route("/v3/projects", get(projects::list))
            .route("/v3/projects/{project}", get(projects::show))
            // Where clients of Keystone's second version would log in, which is long gone.
            .route("/v2.0/tokens", post(document::gone))
            .with_state(self.clone())
    }

    /// Who has sent a request with these headers.
    ///
    /// # Errors
    /// 401 if nobody is known by them, 503 if the tokens are not known yet.
    pub fn login(&self, headers: &HeaderMap) -> Result<Login, Refusal> {
        let token = headers.get(TOKEN).and_then(|token| token.to_str().ok());
        self.read(token.ok_or_else(|| Refusal::unknown("send the token of a login as X-Auth-Token"))?)
    }

    /// Whose login, or token, this is.
    fn read(&self, login: &str) -> Result<Login, Refusal> {
        let (token, chosen) = split(login);
        let principal = self.0.authenticator.identify(token)?;
        let project = match (principal.project(), chosen) {
            (Some(own), chosen) if chosen.is_none_or(|chosen| chosen == own) => Some(own.to_owned()),
            (None, None) => None,
            // It becomes a part of keys.
            (None, Some(chosen)) if chosen == DEFAULT_PROJECT || name::is_id(chosen) => {
                Some(chosen.to_owned())
            }
            _ => return Err(Refusal::unknown("the login is for another project")),
        };
        Ok(Login { principal, project })
    }
}

/// The token of a login, and the project that was chosen with it.
fn split(login: &str) -> (&str, Option<&str>) {
    login.split_once(CHOSEN).map_or((login, None), |(token, chosen)| (token, Some(chosen)))
}

#[cfg(test)]
mod tests;
