//! TLS connections for health checks. In a TLS-enabled pool, members are verified as they are for client
//! traffic. Otherwise any certificate is accepted, because a check sends nothing confidential.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use photon_runtime::https::crypto_provider;
use rustls::{
    ClientConfig,
    pki_types::ServerName,
    version::{TLS12, TLS13},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::tls::{MemberTls, NoVerifier, describe_tls_error};

/// Accepts any certificate.
pub(crate) static CONFIG: LazyLock<Result<Arc<ClientConfig>, rustls::Error>> = LazyLock::new(|| {
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoVerifier))
        .with_no_client_auth();
    Ok(Arc::new(config))
});

/// Performs a handshake without verifying the certificate. `host`, if given, is sent as SNI.
pub(super) async fn connect_unverified(
    stream: TcpStream,
    address: SocketAddr,
    host: Option<&str>,
) -> io::Result<TlsStream<TcpStream>> {
    let config = CONFIG.as_ref().map_err(io::Error::other)?;
    let host = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
    let name = host.unwrap_or_else(|| ServerName::from(address.ip()));
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}

/// Performs a handshake with the pool's TLS settings. `is_http2` overrides the HTTP version, because a check
/// may need a different one than client traffic.
pub(super) async fn connect_with_pool_settings(
    stream: TcpStream,
    tls: &MemberTls,
    is_http2: Option<bool>,
) -> io::Result<TlsStream<TcpStream>> {
    let (config, name) = tls.health_check_config(is_http2)?;
    TlsConnector::from(config).connect(name, stream).await.map_err(describe_tls_error)
}
