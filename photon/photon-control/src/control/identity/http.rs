//! The HTTP client for the OIDC provider. It follows no redirects, and limits each response's size and time.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use axum::body::{Body, to_bytes};
use futures::future::BoxFuture;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse, url::Url};
use photon_runtime::{BoxError, https};
use tokio::time::timeout;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ProviderClient(Client<https::Connector, Body>);

/// Whether `url` uses HTTPS, or HTTP on a loopback address.
pub(super) fn is_protected(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback)
}

impl ProviderClient {
    /// An empty `ca_pem` selects the system's CAs.
    pub(super) fn new(ca_pem: &str) -> Result<Self, rustls::Error> {
        let roots =
            if ca_pem.is_empty() { https::system_roots() } else { https::usable_roots(ca_pem.as_bytes()) };
        let connector = https::connector(https::client_config(Arc::new(roots))?, None);
        let mut builder = Client::builder(TokioExecutor::new());
        Ok(Self(builder.pool_max_idle_per_host(0).build(connector)))
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        if !is_protected(&request.uri().to_string()) {
            return Err(format!("{} does not use HTTPS", request.uri()).into());
        }
        let (head, body) = https::send(&self.0, request.map(Body::from))?.await?.into_parts();
        let body = to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl<'c> AsyncHttpClient<'c> for ProviderClient {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move { timeout(TIMEOUT, self.send(request)).await?.map_err(io::Error::other) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_only() {
        for url in ["https://id.example/realm", "http://127.0.0.1:9400", "http://[::1]/", "http://localhost"]
        {
            assert!(is_protected(url), "{url}");
        }
        for url in ["http://id.example", "http://127.0.0.1@id.example", "javascript:alert(1)", "id.example"] {
            assert!(!is_protected(url), "{url}");
        }
    }
}
