//! Client configuration: endpoints, credentials and timeouts.

use std::{fmt, time::Duration};

use photon_dial::{Bearer, Dialer, Tls};

use crate::Error;

/// Connection settings for a cluster.
#[derive(Clone)]
pub struct ClientConfig {
    /// Seed nodes, as `http://host:port`, or `https://host:port` with [`ClientConfig::tls`]. One reachable
    /// node is enough, because others are discovered through redirects.
    pub endpoints: Vec<String>,
    /// TLS; without it, everything is sent in plaintext.
    pub tls: Option<Tls>,
    /// The name that the nodes' certificates are checked against, when it is not the endpoint's host.
    pub tls_domain: Option<String>,
    /// A bearer token. Never sent in plaintext to a remote host.
    pub token: Option<String>,
    /// Timeout for a call, including all retries. For a stream it covers only the opening.
    pub request_timeout: Duration,
    /// Timeout for connecting to a node, after which the next node is tried.
    pub connect_timeout: Duration,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            tls: None,
            tls_domain: None,
            token: None,
            request_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(2),
        }
    }
}

/// Redacts secrets.
impl fmt::Debug for ClientConfig {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ClientConfig")
            .field("endpoints", &self.endpoints)
            .field("tls", &self.tls)
            .field("tls_domain", &self.tls_domain)
            .field("token", &self.token.as_ref().map(|_| "hidden"))
            .field("request_timeout", &self.request_timeout)
            .field("connect_timeout", &self.connect_timeout)
            .finish()
    }
}

impl ClientConfig {
    pub(crate) fn dialer(&self) -> Dialer {
        let has_token = self.token.is_some();
        Dialer::new(self.tls.as_ref(), self.tls_domain.as_deref(), has_token, self.connect_timeout)
    }
}

/// Builds the `authorization` header value for a bearer token.
pub(crate) fn authorization(token: &str) -> Result<Bearer, Error> {
    Bearer::new(token).map_err(|_malformed| {
        Error::invalid("token", "bytes that are not a valid header value", "visible ASCII characters")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_redacts_secrets() {
        let tls = Tls { ca: b"ca".to_vec(), identity: Some((b"cert".to_vec(), b"SECRET".to_vec())) };
        let config =
            ClientConfig { tls: Some(tls), token: Some("pct_SECRET".to_owned()), ..ClientConfig::default() };
        assert!(!format!("{config:?}").contains("SECRET"));
    }
}
