//! The request context: caller and base URL.

use std::sync::Arc;

use axum::{extract::FromRequestParts as _, http::request::Parts};
use tonic::Request;

use super::Query;
use crate::keystone::{Address, Keystone, KeystoneError, Login};

/// The caller and URL of an authenticated request.
#[derive(Debug)]
pub struct RequestContext {
    login: Login,
    /// The base URL that the client used.
    pub address: String,
    /// The request URL as the client sees it, without the query.
    pub url: String,
    /// The query parameters.
    pub query: Query,
}

impl RequestContext {
    /// Authenticates a request and extracts its context.
    ///
    /// # Errors
    /// If authentication fails; see [`Keystone::login`].
    pub async fn read(parts: &mut Parts, keystone: &Keystone) -> Result<Self, KeystoneError> {
        let login = keystone.login(&parts.headers)?;
        let Ok(Address(address)) = Address::from_request_parts(parts, keystone).await;
        let url = format!("{address}{}", parts.uri.path());
        Ok(Self { login, address, url, query: Query::new(parts.uri.query().unwrap_or_default()) })
    }

    /// Wraps a message in a gRPC request from the same caller.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(Arc::clone(&self.login.principal));
        request
    }

    /// Whether the caller is an operator of the whole cloud rather than a project member.
    pub fn is_operator(&self) -> bool {
        self.login.principal.project().is_none()
    }

    /// Returns the id of the login's project, or an empty string for an unscoped operator.
    pub fn project(&self) -> &str {
        self.login.project.as_deref().unwrap_or_default()
    }
}
