//! The HTTP client for the OIDC provider. It follows no redirects, and limits each response's size and time.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use axum::body::{Body, to_bytes};
use futures::future::BoxFuture;
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse, url::Url};
use photon_runtime::BoxError;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tokio::time::timeout;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ProviderClient(Client<HttpsConnector<HttpConnector>, Body>);

/// Whether `url` uses HTTPS, or HTTP on a loopback address.
pub(super) fn is_protected(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback)
}

/// Returns the usable CA certificates in `pem`.
pub(super) fn parse_roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    roots
}

impl ProviderClient {
    /// An empty `ca_pem` selects the system's CAs.
    pub(super) fn new(ca_pem: &str) -> Result<Self, rustls::Error> {
        let mut roots = parse_roots(ca_pem);
        if ca_pem.is_empty() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        let mut builder = Client::builder(TokioExecutor::new());
        Ok(Self(builder.pool_max_idle_per_host(0).build(HttpsConnector::from((tcp, tls)))))
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        if !is_protected(&request.uri().to_string()) {
            return Err(format!("{} does not use HTTPS", request.uri()).into());
        }
        let (head, body) = self.0.request(request.map(Body::from)).await?.into_parts();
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
