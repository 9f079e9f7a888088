//! Root certificates, the connector and the sending of requests for HTTPS clients.

use std::{sync::Arc, time::Duration};

use http::Request;
use http_body::Body;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{
    Client, ResponseFuture,
    connect::{Connect, HttpConnector},
};
pub use photon_dial::client_builder;
pub use photon_dial::crypto_provider;
pub use photon_grpc::dry_run::RefusedCall;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use crate::BoxError;

/// Connects to `http` and `https` URLs.
pub type Connector = HttpsConnector<HttpConnector>;

/// Reads the system's trust store.
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Returns the certificates in `pem`, which may be none.
///
/// # Errors
/// If any of them is malformed.
pub fn parse_roots(pem: &[u8]) -> Result<RootCertStore, BoxError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        roots.add(certificate?)?;
    }
    Ok(roots)
}

/// Returns the certificates in `pem`, skipping malformed ones.
pub fn usable_roots(pem: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
    roots
}

/// The TLS settings of a client that trusts only `roots` and presents no certificate.
pub fn client_config(roots: Arc<RootCertStore>) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}

/// Builds a connector. Without `connect_timeout`, the caller must limit the time of the whole request.
pub fn connector(tls: ClientConfig, connect_timeout: Option<Duration>) -> Connector {
    let mut tcp = HttpConnector::new();
    // Accept `https` URLs too: the TLS connector wraps this one.
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(connect_timeout);
    HttpsConnector::from((tcp, tls))
}

/// Starts a request. All HTTP clients send through this function.
///
/// # Errors
/// In a dry run, unless the request is a `GET` or `HEAD`.
pub fn send<C, B>(client: &Client<C, B>, request: Request<B>) -> Result<ResponseFuture, RefusedCall>
where
    C: Connect + Clone + Send + Sync + 'static,
    B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static,
{
    photon_grpc::dry_run::check_http(&request)?;
    #[expect(clippy::disallowed_methods, reason = "the request has been checked")]
    Ok(client.request(request))
}
