//! An additional port for a third-party protocol with its own clients, such as etcd or S3.
//!
//! The runtime does not authenticate calls on this port, so they carry no [`Principal`](crate::Principal).
//! The service applies its protocol's own authentication, for which it can read the client certificate's
//! [`common_name`]. The runtime still enforces the TLS mode and all its limits.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use rustls::ServerConfig;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use x509_parser::parse_x509_certificate;

/// The TLS mode of an open port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OpenTls {
    /// Plaintext. Any client may connect.
    Off,
    /// TLS with a server certificate only. Any client may connect.
    Server,
    /// Mutual TLS. Clients need a certificate signed by the cloud's CA.
    #[default]
    Mutual,
}

/// A TLS version: the minimum that a port accepts, or the one that a connection negotiated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "RawTlsVersion")]
pub enum TlsVersion {
    /// TLS 1.2, restricted to AEAD cipher suites with forward secrecy.
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    V1_3,
}

/// A version in the configuration, where an unquoted value parses as a number.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum RawTlsVersion {
    Text(String),
    Number(f64),
}

impl TryFrom<RawTlsVersion> for TlsVersion {
    type Error = String;

    fn try_from(raw: RawTlsVersion) -> Result<Self, String> {
        let text = match raw {
            RawTlsVersion::Text(text) => text,
            RawTlsVersion::Number(number) => number.to_string(),
        };
        match text.as_str() {
            "1.2" => Ok(Self::V1_2),
            "1.3" => Ok(Self::V1_3),
            _ => Err(format!("found {text:?}, expected \"1.2\" or \"1.3\"")),
        }
    }
}

/// The source of a request, stored in its extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The peer's address. An IPv4-mapped IPv6 address is converted to IPv4.
    pub address: IpAddr,
    /// The negotiated TLS version, or `None` for plaintext.
    pub tls: Option<TlsVersion>,
}

/// The listening socket and TLS settings of an open port.
#[derive(Debug)]
pub struct OpenPort {
    pub(crate) listener: TcpListener,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) second: Option<Box<Self>>,
    pub(crate) address: SocketAddr,
}

impl OpenPort {
    /// Returns the address that [`OpenPort::with_tls_at`] bound, if any.
    pub fn tls_address(&self) -> Option<SocketAddr> {
        self.second.as_deref().map(Self::address)
    }

    /// Returns the bound address, with the actual port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The common name of a verified client certificate. Stored in each request's extensions on an open port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommonName(Arc<str>);

impl CommonName {
    /// Reads the last common name in the leaf certificate's subject, as Go programs do.
    pub(crate) fn from_chain(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(certificates?.first()?).ok()?;
        let name = certificate.subject().iter_common_name().last()?.as_str().ok()?;
        Some(Self(name.into()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns the common name of the caller's certificate, or `None` if the port does not request certificates
/// or the certificate has no common name.
pub fn common_name<T>(request: &tonic::Request<T>) -> Option<&str> {
    request.extensions().get::<CommonName>().map(|CommonName(name)| name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_version_parses_from_string_or_number() {
        for (text, expected) in
            [("\"1.2\"", Some(TlsVersion::V1_2)), ("1.3", Some(TlsVersion::V1_3)), ("1.1", None)]
        {
            assert_eq!(serde_json::from_str(text).ok(), expected, "{text}");
        }
        assert_eq!(serde_json::to_string(&TlsVersion::V1_2).unwrap(), "\"1.2\"");
    }
}
