//! Binds an [`OpenPort`] with the certificate and inherited sockets of a service's [`Context`].

use std::{io, net::SocketAddr, sync::Arc};

use rustls::ServerConfig;

use super::Context;
use crate::{
    config::ConfigError,
    errors::BindError,
    open_port::{OpenPort, OpenTls, TlsVersion},
    start_error::StartError,
};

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
    /// ([`CaPin`](crate::CaPin)). The server includes the CA certificate in its chain.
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
}
