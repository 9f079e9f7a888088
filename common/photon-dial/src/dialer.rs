//! Makes connections to nodes, and the rule of which node may be sent what.

use std::{fmt, time::Duration};

use tonic::transport::Uri;

use crate::{CredentialsError, Endpoint, Handshake, words_of};

/// A dead peer behind a silent network is found within interval and timeout together.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Room for a whole page or batch in flight; the default of 64 KiB would make each large answer wait for its windows.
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
    /// These credentials, unless every endpoint is plain: a cluster without TLS is no worse for a CA that other servers of the
    /// same cloud are checked against.
    #[must_use]
    pub fn for_endpoints(self, endpoints: &[String]) -> Option<Tls> {
        let is_plain = endpoints.iter().all(|endpoint| endpoint.starts_with("http://"));
        (!is_plain).then_some(self)
    }
}

/// A setting that can never work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub struct BadSetting {
    /// Which.
    pub field: &'static str,
    /// What it held.
    pub found: String,
    /// What it may hold.
    pub accepted: String,
}

impl BadSetting {
    /// One of these words.
    pub fn new(field: &'static str, found: impl Into<String>, accepted: impl Into<String>) -> Self {
        Self { field, found: found.into(), accepted: accepted.into() }
    }
}

/// Shows no secrets.
impl fmt::Debug for Tls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Tls").field("identity", &self.identity.is_some()).finish_non_exhaustive()
    }
}

/// Makes connections to nodes, all with the same credentials.
#[derive(Debug)]
pub struct Dialer {
    tls: Option<Result<Handshake, BadSetting>>,
    /// Whether calls carry a secret.
    secret: bool,
    connect_timeout: Duration,
}

impl Dialer {
    /// A dialer with these credentials. Certificates are checked against `domain`, or else the endpoint's host; with
    /// `secret`, calls carry what must not be read on the way.
    pub fn new(tls: Option<&Tls>, domain: Option<&str>, secret: bool, connect_timeout: Duration) -> Self {
        let tls = tls.map(|tls| Handshake::new(tls, domain).map_err(|error| unusable(&error)));
        Self { tls, secret, connect_timeout }
    }

    /// How to connect to a node, whose address may also have come from a redirect.
    ///
    /// # Errors
    /// When it is no address, when its scheme does not fit the credentials, or when it would get
    /// a secret in plaintext over the network.
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, BadSetting> {
        self.checked(address)?;
        let handshake = self.tls.clone().transpose()?;
        let endpoint = Endpoint::new(address, handshake.as_ref())
            .map_err(|error| BadSetting::new("endpoints", format!("{address:?}"), words_of(&error)))?;
        Ok(endpoint
            .connect_timeout(self.connect_timeout)
            .keep_alive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
            .windows(STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES)
            .for_small_calls())
    }

    fn checked(&self, address: &str) -> Result<(), BadSetting> {
        let (scheme, other) = if self.tls.is_some() { ("https", "http") } else { ("http", "https") };
        let refused = |accepted: String| BadSetting::new("endpoints", format!("{address:?}"), accepted);
        let uri: Uri = address.parse().map_err(|_malformed| refused(format!("{scheme}://host:port")))?;
        if uri.scheme_str() == Some(other) {
            return Err(self.other_scheme(address));
        }
        if uri.scheme_str() != Some(scheme) || uri.host().is_none() || !matches!(uri.path(), "" | "/") {
            return Err(refused(format!("{scheme}://host:port")));
        }
        if self.secret && self.tls.is_none() && !uri.host().is_some_and(is_loopback) {
            return Err(refused(
                "https, or this machine: a secret is not sent in plaintext over the network".to_owned(),
            ));
        }
        Ok(())
    }

    /// TLS needs a CA, and a CA needs TLS.
    fn other_scheme(&self, address: &str) -> BadSetting {
        let (with, accepted) = match self.tls {
            Some(_) => ("with a CA", "https://host:port; or no CA, where the nodes have no TLS"),
            None => ("without a CA", "the CA that signed its certificate beside it, as a PEM file"),
        };
        BadSetting::new("endpoints", format!("{address:?} {with}"), accepted)
    }
}

fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    bare == "localhost" || bare.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

fn unusable(error: &CredentialsError) -> BadSetting {
    let words = words_of(error);
    BadSetting::new("tls", words, "a CA certificate, and a certificate chain with its private key, as PEM")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dialer(tls: bool, secret: bool) -> Dialer {
        let tls = tls.then(|| Tls { ca: Vec::new(), identity: None });
        Dialer::new(tls.as_ref(), None, secret, Duration::from_secs(1))
    }

    #[test]
    fn credentials_are_for_clusters_with_tls() {
        let tls = || Tls { ca: Vec::new(), identity: None };
        let used = |endpoints: &[&str]| {
            tls().for_endpoints(&endpoints.iter().copied().map(str::to_owned).collect::<Vec<_>>()).is_some()
        };
        assert!(!used(&["http://a:1", "http://b:1"]));
        assert!(
            used(&["https://a:1"]) && used(&["http://a:1", "https://b:1"]),
            "one of them is refused by name"
        );
    }

    #[test]
    fn scheme_must_fit_the_credentials() {
        assert!(dialer(false, false).checked("http://db:7401").is_ok());
        assert!(dialer(true, false).checked("https://db:7401/").is_ok());
        for (tls, address) in
            [(false, "https://db:7401"), (true, "http://db:7401"), (false, "db"), (false, "http://")]
        {
            assert!(dialer(tls, false).checked(address).is_err(), "{address}");
        }
    }

    #[test]
    fn secret_does_not_leave_this_machine_in_plaintext() {
        for address in ["http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1"] {
            assert!(dialer(false, true).checked(address).is_ok(), "{address}");
        }
        for address in ["http://db:1", "http://10.0.0.1:1", "http://localhost.example:1"] {
            assert!(dialer(false, true).checked(address).is_err(), "{address}");
        }
        assert!(dialer(true, true).checked("https://db:1").is_ok());
    }
}
