//! A second port, for a protocol that is older than this cloud and brings its own clients.
//!
//! On it nobody is authenticated by the runtime: no call carries a [`Principal`](crate::Principal), and the service
//! decides by its protocol's own rules, for which it is told the name in the caller's certificate ([`common_name`]). What
//! the runtime still decides is who may connect, and all of its bounds hold.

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

/// Who may connect to an open port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OpenTls {
    /// Whoever reaches it, in plaintext.
    Off,
    /// Whoever reaches it; the server shows its certificate.
    Server,
    /// Who has a certificate of the cloud's CA.
    #[default]
    Mutual,
}

/// The oldest TLS that an open port speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Written")]
pub enum TlsVersion {
    /// TLS 1.2, with forward secrecy and authenticated encryption alone.
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    V1_3,
}

/// A version as people write it; without quotes it is a number.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Written {
    Text(String),
    Number(f64),
}

impl TryFrom<Written> for TlsVersion {
    type Error = String;

    fn try_from(written: Written) -> Result<Self, String> {
        let text = match written {
            Written::Text(text) => text,
            Written::Number(number) => number.to_string(),
        };
        match text.as_str() {
            "1.2" => Ok(Self::V1_2),
            "1.3" => Ok(Self::V1_3),
            _ => Err(format!("found {text:?}, expected \"1.2\" or \"1.3\"")),
        }
    }
}

/// Where a request comes from. It is in the request's extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The other end of the connection. What is IPv4 is told as IPv4, whatever the port is bound to.
    pub address: IpAddr,
    /// The connection's TLS, if it has any.
    pub tls: Option<TlsVersion>,
}

/// An open port that is bound.
#[derive(Debug)]
pub struct OpenPort {
    pub(crate) listener: TcpListener,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) second: Option<Box<Self>>,
    address: SocketAddr,
}

impl OpenPort {
    /// Binds the port that `key` of the configuration names, to be served with this process's certificate and no TLS
    /// older than `least`. If this process takes over from another one, it gets that one's port.
    ///
    /// # Errors
    /// When it cannot be had, or its TLS needs a certificate that the process does not have.
    pub async fn bind(
        key: &'static str,
        address: SocketAddr,
        mode: OpenTls,
        least: TlsVersion,
        context: &Context,
    ) -> Result<Self, StartError> {
        let tls = match (mode, &context.tls) {
            (OpenTls::Off, _) => None,
            (OpenTls::Server, Some(own)) => Some(own.anybodys(least)?),
            (OpenTls::Mutual, Some(own)) => Some(own.members(least)?),
            (OpenTls::Server | OpenTls::Mutual, None) => {
                return Err(ConfigError::invalid(
                    "tls.cert",
                    "nothing",
                    "a certificate, which an open port shows",
                )
                .into());
            }
        };
        Self::listen(key, address, tls, context).await
    }

    /// Binds the port that `key` of the configuration names for callers who know nothing of this cloud but the hash of its CA's
    /// key ([`Introduction`](crate::Introduction)): they are shown the CA's certificate as well.
    ///
    /// # Errors
    /// When it cannot be had, or the process has no certificate.
    pub async fn introduce(
        key: &'static str,
        address: SocketAddr,
        context: &Context,
    ) -> Result<Self, StartError> {
        let Some(own) = &context.tls else {
            return Err(ConfigError::invalid("tls.cert", "nothing", "a certificate, which is shown").into());
        };
        Self::listen(key, address, Some(own.with_authority()?), context).await
    }

    async fn listen(
        key: &'static str,
        address: SocketAddr,
        tls: Option<Arc<ServerConfig>>,
        context: &Context,
    ) -> Result<Self, StartError> {
        let failed = |source: io::Error| BindError { key, address, source };
        let listener = context.takeover.listen(key, address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, tls, second: None, address })
    }

    /// Serves the same by TLS at a second address, if there is one and the first does not cover it.
    ///
    /// # Errors
    /// As [`OpenPort::bind`].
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
            self.second =
                Some(Box::new(Self::bind(key, address, OpenTls::Server, TlsVersion::V1_2, context).await?));
        }
        Ok(self)
    }

    /// The address of [`OpenPort::with_tls_at`].
    pub fn tls_address(&self) -> Option<SocketAddr> {
        self.second.as_deref().map(Self::address)
    }

    /// Where it is, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The common name in a certificate that was verified. Put into every request's extensions on an open port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommonName(Arc<str>);

impl CommonName {
    /// The last one in the subject of the first certificate, which is the holder's own: Go's programs read it so.
    pub(crate) fn of(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(certificates?.first()?).ok()?;
        let name = certificate.subject().iter_common_name().last()?.as_str().ok()?;
        Some(Self(name.into()))
    }
}

/// The common name in the certificate that the caller connected with; `None` where the port asks for no certificate, or
/// the certificate has no such name.
pub fn common_name<T>(request: &tonic::Request<T>) -> Option<&str> {
    request.extensions().get::<CommonName>().map(|CommonName(name)| name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_of_tls_is_read_with_and_without_quotes() {
        for (text, wanted) in
            [("\"1.2\"", Some(TlsVersion::V1_2)), ("1.3", Some(TlsVersion::V1_3)), ("1.1", None)]
        {
            assert_eq!(serde_json::from_str(text).ok(), wanted, "{text}");
        }
        assert_eq!(serde_json::to_string(&TlsVersion::V1_2).unwrap(), "\"1.2\"");
    }
}
