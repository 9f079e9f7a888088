//! Configures connections to nodes, and checks that each address is safe for the credentials in use.

use std::{fmt, time::Duration};

use tonic::transport::Uri;

use crate::{CredentialsError, Endpoint, Handshake, describe_error};

/// A peer that disappears silently is detected within this interval plus `KEEPALIVE_TIMEOUT`.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Fits a whole page or batch. With the default of 64 KiB, every large response would stall on flow control.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Credentials for TLS, all PEM.
#[derive(Clone)]
pub struct Tls {
    /// The CA that signed the nodes' certificates.
    pub ca: Vec<u8>,
    /// The caller's certificate chain and private key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Tls {
    /// Returns these credentials, or `None` if every endpoint is plaintext. A CA configured for the cloud's
    /// other servers must not prevent connecting to a cluster without TLS.
    #[must_use]
    pub fn for_endpoints(self, endpoints: &[String]) -> Option<Tls> {
        let is_plain = endpoints.iter().all(|endpoint| endpoint.starts_with("http://"));
        (!is_plain).then_some(self)
    }
}

/// An invalid client setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub struct BadSetting {
    /// The setting's name.
    pub field: &'static str,
    /// The invalid value.
    pub found: String,
    /// A description of the accepted values.
    pub accepted: String,
}

impl BadSetting {
    /// Creates the error from its fields.
    pub fn new(field: &'static str, found: impl Into<String>, accepted: impl Into<String>) -> Self {
        Self { field, found: found.into(), accepted: accepted.into() }
    }
}

/// Omits secrets.
impl fmt::Debug for Tls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Tls").field("identity", &self.identity.is_some()).finish_non_exhaustive()
    }
}

/// Creates connections to nodes, all with the same credentials.
#[derive(Debug)]
pub struct Dialer {
    tls: Option<Result<Handshake, BadSetting>>,
    sends_secret: bool,
    connect_timeout: Duration,
}

impl Dialer {
    /// Creates a dialer. Server certificates are verified against `domain`, or else the endpoint's host. Set
    /// `sends_secret` if calls carry data that must not cross the network in plaintext.
    pub fn new(
        tls: Option<&Tls>,
        domain: Option<&str>,
        sends_secret: bool,
        connect_timeout: Duration,
    ) -> Self {
        let tls = tls.map(|tls| Handshake::new(tls, domain).map_err(|error| invalid_credentials(&error)));
        Self { tls, sends_secret, connect_timeout }
    }

    /// Returns the endpoint for a node. The address is validated because it may come from a redirect.
    ///
    /// # Errors
    /// If the address is malformed, if its scheme does not match the credentials, or if a secret would cross
    /// the network in plaintext.
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, BadSetting> {
        self.validate_address(address)?;
        let handshake = self.tls.clone().transpose()?;
        let endpoint = Endpoint::new(address, handshake.as_ref())
            .map_err(|error| BadSetting::new("endpoints", format!("{address:?}"), describe_error(&error)))?;
        Ok(endpoint
            .connect_timeout(self.connect_timeout)
            .keep_alive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
            .windows(STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES)
            .for_small_calls())
    }

    fn validate_address(&self, address: &str) -> Result<(), BadSetting> {
        let (scheme, wrong_scheme) = if self.tls.is_some() { ("https", "http") } else { ("http", "https") };
        let invalid = |accepted: String| BadSetting::new("endpoints", format!("{address:?}"), accepted);
        let uri: Uri = address.parse().map_err(|_malformed| invalid(format!("{scheme}://host:port")))?;
        if uri.scheme_str() == Some(wrong_scheme) {
            return Err(self.scheme_mismatch(address));
        }
        if uri.scheme_str() != Some(scheme) || uri.host().is_none() || !matches!(uri.path(), "" | "/") {
            return Err(invalid(format!("{scheme}://host:port")));
        }
        if self.sends_secret && self.tls.is_none() && !uri.host().is_some_and(is_loopback) {
            return Err(invalid(
                "https, or a loopback address: a secret is not sent in plaintext over the network".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the error for `https` without a CA, or `http` with one.
    fn scheme_mismatch(&self, address: &str) -> BadSetting {
        let (qualifier, accepted) = match self.tls {
            Some(_) => ("with a CA", "https://host:port; or no CA, where the nodes have no TLS"),
            None => (
                "without a CA",
                "https:// only with the CA that signed the server's certificate, as a PEM file",
            ),
        };
        BadSetting::new("endpoints", format!("{address:?} {qualifier}"), accepted)
    }
}

fn is_loopback(host: &str) -> bool {
    let unbracketed = host.trim_start_matches('[').trim_end_matches(']');
    unbracketed == "localhost"
        || unbracketed.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

fn invalid_credentials(error: &CredentialsError) -> BadSetting {
    let message = describe_error(error);
    BadSetting::new("tls", message, "a CA certificate, and a certificate chain with its private key, as PEM")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dialer(tls: bool, sends_secret: bool) -> Dialer {
        let tls = tls.then(|| Tls { ca: Vec::new(), identity: None });
        Dialer::new(tls.as_ref(), None, sends_secret, Duration::from_secs(1))
    }

    #[test]
    fn credentials_are_dropped_if_all_endpoints_are_plaintext() {
        let tls = || Tls { ca: Vec::new(), identity: None };
        let uses_tls = |endpoints: &[&str]| {
            tls().for_endpoints(&endpoints.iter().copied().map(str::to_owned).collect::<Vec<_>>()).is_some()
        };
        assert!(!uses_tls(&["http://a:1", "http://b:1"]));
        assert!(
            uses_tls(&["https://a:1"]) && uses_tls(&["http://a:1", "https://b:1"]),
            "a mixed list keeps TLS, so that the plaintext endpoint is rejected later"
        );
    }

    #[test]
    fn scheme_must_match_credentials() {
        assert!(dialer(false, false).validate_address("http://db:7401").is_ok());
        assert!(dialer(true, false).validate_address("https://db:7401/").is_ok());
        for (tls, address) in
            [(false, "https://db:7401"), (true, "http://db:7401"), (false, "db"), (false, "http://")]
        {
            assert!(dialer(tls, false).validate_address(address).is_err(), "{address}");
        }
    }

    #[test]
    fn plaintext_secret_requires_loopback() {
        for address in ["http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1"] {
            assert!(dialer(false, true).validate_address(address).is_ok(), "{address}");
        }
        for address in ["http://db:1", "http://10.0.0.1:1", "http://localhost.example:1"] {
            assert!(dialer(false, true).validate_address(address).is_err(), "{address}");
        }
        assert!(dialer(true, true).validate_address("https://db:1").is_ok());
    }
}
