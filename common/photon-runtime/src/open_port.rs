//! An additional port for a third-party protocol with its own clients, such as etcd or S3.
//!
//! The runtime does not authenticate calls on this port, so they carry no [`Principal`](crate::Principal).
//! The service applies its protocol's own authentication, for which it can read the client certificate's
//! [`common_name`]. The runtime still enforces the TLS mode and all its limits.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use rustls::ServerConfig;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use x509_parser::parse_x509_certificate;

use crate::{
    config::ConfigError,
    process::BindError,
    service::{Context, StartError},
};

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
    address: SocketAddr,
}

impl OpenPort {
    /// Binds the port configured under `key`. With TLS, it uses this process's certificate and requires at
    /// least `min_version`. During a takeover, the socket is inherited from the old process.
    ///
    /// # Errors
    /// If the address cannot be bound, or `mode` needs a certificate and the process has none.
    pub async fn bind(
        key: &'static str,
        address: SocketAddr,
        mode: OpenTls,
        min_version: TlsVersion,
        context: &Context,
    ) -> Result<Self, StartError> {
        let tls = match (mode, &context.tls) {
            (OpenTls::Off, _) => None,
            (OpenTls::Server, Some(process_tls)) => Some(process_tls.server_only_config(min_version)?),
            (OpenTls::Mutual, Some(process_tls)) => Some(process_tls.mutual_config(min_version)?),
            (OpenTls::Server | OpenTls::Mutual, None) => {
                return Err(ConfigError::invalid(
                    "tls.cert",
                    "nothing",
                    "a certificate, which TLS on an open port requires",
                )
                .into());
            }
        };
        Self::listen(key, address, tls, context).await
    }

    /// Binds the port configured under `key` for clients that know only the hash of the CA's key
    /// ([`CaPin`](crate::Introduction)). The server includes the CA certificate in its chain.
    ///
    /// # Errors
    /// If the address cannot be bound, or the process has no certificate.
    pub async fn bind_with_ca_certificate(
        key: &'static str,
        address: SocketAddr,
        context: &Context,
    ) -> Result<Self, StartError> {
        let Some(process_tls) = &context.tls else {
            return Err(
                ConfigError::invalid("tls.cert", "nothing", "a certificate to present to clients").into()
            );
        };
        Self::listen(key, address, Some(process_tls.config_with_ca()?), context).await
    }

    async fn listen(
        key: &'static str,
        address: SocketAddr,
        tls: Option<Arc<ServerConfig>>,
        context: &Context,
    ) -> Result<Self, StartError> {
        let bind_error = |source: io::Error| BindError { key, address, source };
        let listener = context.takeover.listen(key, address).await.map_err(bind_error)?;
        let address = listener.local_addr().map_err(bind_error)?;
        Ok(Self { listener, tls, second: None, address })
    }

    /// Also serves the port over TLS at `address`, unless that is `None` or the first socket already covers
    /// it.
    ///
    /// # Errors
    /// See [`OpenPort::bind`].
    pub async fn with_tls_at(
        mut self,
        key: &'static str,
        address: Option<SocketAddr>,
        context: &Context,
    ) -> Result<Self, StartError> {
        let first = self.address;
        let is_covered = |second: &SocketAddr| {
            *second == first || (first.ip().is_unspecified() && second.port() == first.port())
        };
        if let Some(address) = address.filter(|address| !is_covered(address)) {
            let second = Self::bind(key, address, OpenTls::Server, TlsVersion::V1_2, context).await?;
            self.second = Some(Box::new(second));
        }
        Ok(self)
    }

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
