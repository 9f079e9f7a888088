//! The HTTP connection pool and its TLS configuration.

use std::{fmt::Display, fs, path::PathBuf, sync::Arc, time::Duration};

use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use photon_runtime::https;
use rustls::ClientConfig;

use crate::payload::RequestBody;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Closing idle connections before the server does avoids sending a request on one that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Http = Client<https::Connector, RequestBody>;

/// The certificate authorities to trust.
#[derive(Clone, Debug)]
pub enum Trusted {
    /// Only the CAs in this PEM file. Changes apply if it is [followed](photon_runtime::follow_ca_file).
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
    let tls = tls_config(trusted)?;
    let mut client = Client::builder(TokioExecutor::new());
    client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
    Ok(client.build(https::connector(tls, Some(CONNECT_TIMEOUT))))
}

/// Appends the hint to a connection error if the error is about a certificate.
pub(crate) fn add_certificate_hint(message: &str, hint: &str) -> String {
    let needs_hint = message.contains("certificate") && !hint.is_empty();
    if needs_hint { format!("{message}; {hint}") } else { message.to_owned() }
}

fn tls_config(trusted: &Trusted) -> Result<ClientConfig, OpenError> {
    let fixed =
        |roots| https::client_config(Arc::new(roots)).map_err(|error| OpenError::Tls(error.to_string()));
    let (file, pem) = match trusted {
        Trusted::Ca(file) => (file.clone(), fs::read(file)),
        Trusted::Pem(text) => ("the PEM text".into(), Ok(text.clone().into_bytes())),
        Trusted::System => return fixed(https::system_roots()),
    };
    let ca_error = |reason: &dyn Display| OpenError::Ca { file: file.clone(), why: reason.to_string() };
    let pem = pem.map_err(|error| ca_error(&error))?;
    let roots = https::parse_roots(&pem).map_err(|error| ca_error(&error))?;
    if roots.is_empty() {
        return Err(ca_error(&"it has no certificate"));
    }
    if matches!(trusted, Trusted::Pem(_)) {
        return fixed(roots);
    }
    let builder = https::client_builder(&pem).map_err(|error| ca_error(&error))?;
    Ok(builder.with_no_client_auth())
}
