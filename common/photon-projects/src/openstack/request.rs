//! The request context: caller and base URL.

use std::sync::Arc;

use axum::{extract::FromRequestParts as _, http::request::Parts};
use tonic::Request;

use super::Query;
use crate::keystone::{Address, Keystone, Login, Refusal};

/// A request of somebody who has logged in.
#[derive(Debug)]
pub struct RequestContext {
    login: Login,
    /// Where the client thinks that we are.
    pub address: String,
    /// The URL without its query, as the client has it.
    pub url: String,
    /// The rest of it.
    pub query: Query,
}

impl RequestContext {
    /// Finds out who has sent a request with these headers.
    ///
    /// # Errors
    /// When nobody is known by them.
    pub async fn read(parts: &mut Parts, keystone: &Keystone) -> Result<Self, Refusal> {
        let login = keystone.login(&parts.headers)?;
        let Ok(Address(address)) = Address::from_request_parts(parts, keystone).await;
        let url = format!("{address}{}", parts.uri.path());
        Ok(Self { login, address, url, query: Query::new(parts.uri.query().unwrap_or_default()) })
    }

    /// What the same caller would send by gRPC.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(Arc::clone(&self.login.principal));
        request
    }

    /// Whether the caller is there for the whole cloud, and not for one project.
    pub fn is_operator(&self) -> bool {
        self.login.principal.project().is_none()
    }

    /// The project that was chosen at the login; empty: an operator has chosen none.
    pub fn project(&self) -> &str {
        self.login.project.as_deref().unwrap_or_default()
    }
}
