//! Client connections to PhotonCloud servers: TLS with the cloud's CA, a certificate or token, keepalive and
//! timeouts.
//!
//! A token is sent in plaintext only over loopback.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

pub use photon_dial::Endpoint;
use photon_dial::{Bearer, Handshake};
use tonic::{Request, Status, service::Interceptor};

use crate::{
    errors::BoxError,
    token::{MalformedToken, Token},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A caller's credentials. Certificates and keys stay in PEM form, so that other client libraries can convert
/// them to their own types.
#[derive(Clone, Default)]
pub struct ClientTls {
    /// The CA that server certificates are verified against.
    pub ca_pem: Option<Vec<u8>>,
    /// Certificate chain and private key of the calling service.
    pub identity_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// The calling user's bearer token.
    pub token: Option<Token>,
}

/// Files that hold credentials.
#[derive(Debug, Clone, Default)]
pub struct CredentialFiles {
    /// The CA (PEM).
    pub ca: Option<PathBuf>,
    /// Certificate chain (PEM) and private key (PEM).
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A bearer token.
    pub token: Option<PathBuf>,
}

/// An error from loading credentials or configuring an endpoint.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A credentials file cannot be read.
    #[error("cannot read {}", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The token file does not contain a valid token.
    #[error("{} holds no token", file.display())]
    Token {
        /// The file.
        file: PathBuf,
        /// The parse error.
        #[source]
        source: MalformedToken,
    },
    /// The endpoint is not a URL, or the certificates are invalid.
    #[error("cannot call {endpoint}, expected https://host:port and PEM certificates")]
    Endpoint {
        /// The endpoint.
        endpoint: String,
        /// The underlying URL or TLS error.
        #[source]
        source: BoxError,
    },
    /// The token would be sent in plaintext to a non-loopback address.
    #[error("{0} would get the credentials in plaintext over the network; use https://")]
    Plaintext(String),
}

impl ClientTls {
    /// Reads credentials from their files.
    ///
    /// # Errors
    /// When a file cannot be read, or the token file holds no token.
    pub fn read(files: &CredentialFiles) -> Result<Self, ClientError> {
        let identity = files.identity.as_ref();
        Ok(Self {
            ca_pem: files.ca.as_deref().map(read).transpose()?,
            identity_pem: identity.map(|(cert, key)| Ok((read(cert)?, read(key)?))).transpose()?,
            token: files.token.as_deref().map(read_token).transpose()?,
        })
    }

    /// The CA's PEM.
    pub fn ca_pem(&self) -> Option<&[u8]> {
        self.ca_pem.as_deref()
    }

    /// Certificate chain and key, PEM.
    pub fn identity_pem(&self) -> Option<(&[u8], &[u8])> {
        self.identity_pem.as_ref().map(|(cert, key)| (cert.as_slice(), key.as_slice()))
    }

    /// Returns the token, without the `Bearer ` prefix.
    pub fn token(&self) -> Option<&str> {
        self.token.as_ref().map(Token::expose)
    }

    /// Returns an endpoint with these TLS credentials, keepalive and a connect timeout. Use
    /// [`ClientTls::bearer`] to add the token.
    ///
    /// # Errors
    /// If the URL or the PEM data is malformed, or if the token would cross the network in plaintext.
    pub fn endpoint(&self, endpoint: &str) -> Result<Endpoint, ClientError> {
        let to_error = |source| ClientError::Endpoint { endpoint: endpoint.to_owned(), source };
        let is_https =
            endpoint.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"));
        let handshake = is_https.then(|| Handshake::new(&self.to_dial_tls(), None)).transpose();
        let handshake = handshake.map_err(|error| to_error(error.into()))?;
        let dial_endpoint = Endpoint::new(endpoint, handshake.as_ref())
            .map_err(|error| to_error(error.into()))?
            .connect_timeout(CONNECT_TIMEOUT)
            .keep_alive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT);
        let is_exposed = !is_https && !is_loopback(dial_endpoint.uri().host().unwrap_or_default());
        match is_exposed && self.token.is_some() {
            true => Err(ClientError::Plaintext(endpoint.to_owned())),
            false => Ok(dial_endpoint),
        }
    }

    /// Returns an interceptor that adds the token, if any, to every call.
    pub fn bearer(&self) -> BearerToken {
        // A token has only letters, digits and an underscore, so it is always a valid header value.
        BearerToken(self.token().and_then(|token| Bearer::new(token).ok()))
    }

    /// Describes a failed call for users, with a hint if a client certificate may be missing.
    pub fn explain(&self, status: &Status) -> String {
        let message = photon_dial::describe_status(status);
        let lacks_identity = self.ca_pem.is_some() && self.identity_pem.is_none();
        match lacks_identity && message.contains(photon_dial::CLOSED) {
            true => format!("{message}; it may ask for a certificate, and none was given"),
            false => message,
        }
    }

    pub(crate) fn to_dial_tls(&self) -> photon_dial::Tls {
        photon_dial::Tls { ca: self.ca_pem.clone().unwrap_or_default(), identity: self.identity_pem.clone() }
    }
}

/// Sends `authorization: Bearer <token>` with every call.
#[derive(Clone, Default)]
pub struct BearerToken(Option<Bearer>);

impl Interceptor for BearerToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(bearer) = &self.0 {
            request.metadata_mut().insert("authorization", bearer.header());
        }
        Ok(request)
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

fn read(file: &Path) -> Result<Vec<u8>, ClientError> {
    fs::read(file).map_err(|source| ClientError::Unreadable { file: file.to_owned(), source })
}

fn read_token(file: &Path) -> Result<Token, ClientError> {
    let text = read(file)?;
    let token = String::from_utf8_lossy(&text).parse();
    token.map_err(|source| ClientError::Token { file: file.to_owned(), source })
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientTls")
            .field("ca", &self.ca_pem.is_some())
            .field("identity", &self.identity_pem.is_some())
            .field("token", &self.token.is_some())
            .finish()
    }
}

impl std::fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BearerToken").field(&self.0.is_some()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn plaintext_token_requires_loopback() {
        let credentials = ClientTls { token: Some(Token::generate()), ..ClientTls::default() };
        for endpoint in
            ["http://127.0.0.1:1", "http://localhost:1", "http://[::1]:1", "https://example.org:1"]
        {
            assert!(credentials.endpoint(endpoint).is_ok(), "{endpoint}");
        }
        for endpoint in ["http://10.0.0.1:1", "http://localhost.example.org:1"] {
            assert!(matches!(credentials.endpoint(endpoint), Err(ClientError::Plaintext(_))), "{endpoint}");
        }
    }

    #[test]
    fn closed_connection_hints_at_certificate_only_if_missing() {
        let mut status = Status::unavailable("transport error");
        status.set_source(Arc::new(io::Error::from(io::ErrorKind::BrokenPipe)));
        let ca_only = ClientTls { ca_pem: Some(Vec::new()), ..ClientTls::default() };
        let message = ca_only.explain(&status);
        assert!(message.ends_with("it may ask for a certificate, and none was given"), "{message}");
        let with_identity = ClientTls { identity_pem: Some((Vec::new(), Vec::new())), ..ca_only };
        assert_eq!(with_identity.explain(&status), photon_dial::CLOSED);
    }

    #[test]
    fn credentials_are_not_in_debug_output() {
        let credentials = ClientTls { token: Some(Token::generate()), ..ClientTls::default() };
        let debug_output = format!("{credentials:?} {:?}", credentials.bearer());
        assert!(!debug_output.contains("pct_"), "{debug_output}");
    }
}
