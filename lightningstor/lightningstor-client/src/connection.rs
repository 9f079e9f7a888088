//! The HTTP connection pool and its TLS configuration.

use std::{fmt::Display, fs, path::PathBuf, sync::Arc, time::Duration};

use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use crate::payload::RequestBody;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Closing idle connections before the server does avoids sending a request on one that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Http = Client<HttpsConnector<HttpConnector>, RequestBody>;

/// The certificate authorities to trust.
#[derive(Clone, Debug)]
pub enum Trusted {
    /// Only the CAs in this PEM file.
    Ca(PathBuf),
    /// Only the CAs in this PEM text.
    Pem(String),
    /// The system trust store.
    System,
}

/// An error in the client's configuration.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The endpoint is not an HTTP(S) URL, or has a path.
    #[error("{0:?} is not a valid S3 endpoint, expected https://host:port")]
    Address(String),
    /// The CA file is unreadable or has no valid certificate.
    #[error("{} cannot be used as a CA: {why}", file.display())]
    Ca {
        /// The CA file.
        file: PathBuf,
        /// A human-readable reason.
        why: String,
    },
    /// The TLS library rejected the configuration.
    #[error("TLS cannot be used: {0}")]
    Tls(String),
}

/// Builds the HTTP client. Fails if the CA file is unusable.
pub(crate) fn open(trusted: &Trusted) -> Result<Http, OpenError> {
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| OpenError::Tls(error.to_string()))?
        .with_root_certificates(roots(trusted)?)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    // Accept `https` URLs too: the TLS connector wraps this one.
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let mut client = Client::builder(TokioExecutor::new());
    client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
    Ok(client.build(HttpsConnector::from((tcp, config))))
}

/// Appends the hint to a connection error if the error is about a certificate.
pub(crate) fn add_certificate_hint(message: &str, hint: &str) -> String {
    let needs_hint = message.contains("certificate") && !hint.is_empty();
    if needs_hint { format!("{message}; {hint}") } else { message.to_owned() }
}

fn roots(trusted: &Trusted) -> Result<RootCertStore, OpenError> {
    let mut roots = RootCertStore::empty();
    let (file, pem) = match trusted {
        Trusted::Ca(file) => (file.clone(), fs::read(file)),
        Trusted::Pem(text) => ("the PEM text".into(), Ok(text.clone().into_bytes())),
        Trusted::System => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            return Ok(roots);
        }
    };
    let ca_error = |reason: &dyn Display| OpenError::Ca { file: file.clone(), why: reason.to_string() };
    let pem = pem.map_err(|error| ca_error(&error))?;
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|error| ca_error(&error))?;
        roots.add(certificate).map_err(|error| ca_error(&error))?;
    }
    if roots.is_empty() { Err(ca_error(&"it has no certificate")) } else { Ok(roots) }
}
