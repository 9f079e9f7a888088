//! Connections to S3: kept for the next request, and under TLS with whoever is trusted.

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

use crate::payload::Sent;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Servers close connections that nobody uses; who is first has no broken request.
const IDLE_MAX: Duration = Duration::from_secs(10);

pub(crate) type Http = Client<HttpsConnector<HttpConnector>, Sent>;

/// Whose certificates are believed.
#[derive(Clone, Debug)]
pub enum Trusted {
    /// Those of the authorities in this file (PEM), and no others.
    Ca(PathBuf),
    /// The same, with the contents of the file.
    Pem(String),
    /// Those that this machine believes.
    System,
}

/// Why there is no client: what it was given cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// It is something else, or has a path.
    #[error("{0:?} is not a valid S3 endpoint, expected https://host:port")]
    Address(String),
    /// The file has no certificate of an authority, or cannot be read.
    #[error("{} cannot be used as a CA: {why}", file.display())]
    Ca {
        /// Which one.
        file: PathBuf,
        /// For people.
        why: String,
    },
    /// The library says no.
    #[error("TLS cannot be used: {0}")]
    Tls(String),
}

/// # Errors
/// When the file holds no authority.
pub(crate) fn open(trusted: &Trusted) -> Result<Http, OpenError> {
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| OpenError::Tls(error.to_string()))?
        .with_root_certificates(roots(trusted)?)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    // Both schemes come here; TLS is put around one of them.
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let mut client = Client::builder(TokioExecutor::new());
    client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
    Ok(client.build(HttpsConnector::from((tcp, config))))
}

/// What a connection says of its failure, with the advice where it is about a certificate.
pub(crate) fn explain(words: &str, advice: &str) -> String {
    let is_stranger = words.contains("certificate") && !advice.is_empty();
    if is_stranger { format!("{words}; {advice}") } else { words.to_owned() }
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
    let wrong = |why: &dyn Display| OpenError::Ca { file: file.clone(), why: why.to_string() };
    let pem = pem.map_err(|error| wrong(&error))?;
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate.map_err(|error| wrong(&error))?).map_err(|error| wrong(&error))?;
    }
    if roots.is_empty() { Err(wrong(&"it has no certificate")) } else { Ok(roots) }
}
