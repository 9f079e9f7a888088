//! The address at which a client reached this service.

use std::convert::Infallible;

use axum::{
    extract::FromRequestParts,
    http::{header::HOST, request::Parts},
};
use photon_runtime::Origin;

/// The base URL that the client used, such as `http://10.0.0.1:9876`. Links in responses start with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Address {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
        let has_tls = parts.extensions.get::<Origin>().is_some_and(|origin| origin.tls.is_some());
        // A TLS-terminating load balancer sets this header. A client that forges it only gets wrong links.
        let is_secure = has_tls || header("x-forwarded-proto") == Some("https");
        let authority = parts.uri.authority().map(|authority| authority.as_str());
        let host = authority.or_else(|| header(HOST.as_str())).unwrap_or("localhost");
        Ok(Self(format!("{}://{host}", if is_secure { "https" } else { "http" })))
    }
}
