//! Server endpoints and their connection settings.
//!
//! tonic would present the certificate that a channel was created with on every reconnect, even after it has
//! expired. This module therefore performs the TLS handshake itself and passes the established connection to
//! tonic.

use std::{error::Error as StdError, io, sync::Arc, time::Duration};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{self, Channel, Error, Uri};
use tower::{Service, ServiceExt as _, service_fn};

use crate::{
    CredentialsError, Tls,
    certificate::client_resolver,
    client_builder,
    coalescing::{BUFFER_BYTES, CoalescingStream},
};

const HTTP2: &[u8] = b"h2";
/// The time that the TLS handshake adds to a connect timeout. The kernel of a frozen server still accepts
/// connections, and neither keepalive nor a call's timeout applies until the handshake is complete.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

type BoxError = Box<dyn StdError + Send + Sync>;
type TlsIo = TokioIo<Box<dyn Stream>>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The client's TLS configuration: the trusted CA and the client certificate.
#[derive(Debug, Clone)]
pub struct Handshake {
    config: Arc<ClientConfig>,
    domain: Option<String>,
}

impl Handshake {
    /// Builds the configuration from PEM credentials. Server certificates are verified against `domain`, or
    /// else the endpoint's host.
    ///
    /// # Errors
    /// If the PEM data is malformed, or the key does not match the certificate.
    pub fn new(tls: &Tls, domain: Option<&str>) -> Result<Self, CredentialsError> {
        let builder = client_builder(&tls.ca)?;
        let mut config = match &tls.identity {
            Some((chain, key)) => builder.with_client_cert_resolver(client_resolver(chain, key)?),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Self { config: Arc::new(config), domain: domain.map(str::to_owned) })
    }

    async fn connect(
        self,
        tcp: HttpConnector,
        server: Uri,
        has_small_calls: bool,
    ) -> Result<TlsIo, BoxError> {
        let host = self.domain.as_deref().or_else(|| server.host()).unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']))?.to_owned();
        let stream = tcp.oneshot(server).await?.into_inner();
        if !has_small_calls {
            return Ok(TokioIo::new(Box::new(self.start_tls(name, stream).await?)));
        }
        // Buffer reads, because rustls reads only 4 KiB per system call.
        let stream = self.start_tls(name, BufReader::with_capacity(BUFFER_BYTES, stream)).await?;
        Ok(TokioIo::new(Box::new(CoalescingStream::new(stream))))
    }

    async fn start_tls<S: Stream>(
        self,
        name: ServerName<'static>,
        stream: S,
    ) -> Result<TlsStream<S>, BoxError> {
        let stream = TlsConnector::from(self.config).connect(name, stream).await?;
        match stream.get_ref().1.alpn_protocol() {
            Some(HTTP2) => Ok(stream),
            _ => Err("HTTP/2 was not negotiated".into()),
        }
    }
}

/// A server's address and connection settings. The methods mirror those of tonic's `Endpoint`.
#[derive(Debug, Clone)]
pub struct Endpoint {
    settings: transport::Endpoint,
    uri: Uri,
    handshake: Option<Handshake>,
    connect_timeout: Option<Duration>,
    has_small_calls: bool,
}

impl Endpoint {
    /// Creates an endpoint. `handshake` is used only if the address has the `https` scheme.
    ///
    /// # Errors
    /// If the address is not a valid URI.
    pub fn new(address: &str, handshake: Option<&Handshake>) -> Result<Self, Error> {
        let plain = transport::Endpoint::from_shared(address.to_owned())?;
        let uri = plain.uri().clone();
        let handshake = handshake.filter(|_| uri.scheme_str() == Some("https")).cloned();
        let settings = match (&handshake, uri.authority()) {
            // With an `https` URI, tonic would start its own handshake. Requests still carry the real origin.
            (Some(_), Some(authority)) => {
                transport::Endpoint::from_shared(format!("http://{authority}"))?.origin(uri.clone())
            }
            _ => plain,
        };
        Ok(Self { settings, uri, handshake, connect_timeout: None, has_small_calls: false })
    }

    /// Returns the server's address.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Sets the timeout for establishing a TCP connection. The TLS handshake may take another 15 seconds.
    #[must_use]
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: Some(timeout), ..self }
    }

    /// Sets the timeout for each call.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { settings: self.settings.timeout(timeout), ..self }
    }

    /// Sends HTTP/2 pings every `interval`, even when idle, and closes the connection if one is not
    /// acknowledged within `timeout`.
    #[must_use]
    pub fn keep_alive(self, interval: Duration, timeout: Duration) -> Self {
        let settings = self.settings.http2_keep_alive_interval(interval).keep_alive_timeout(timeout);
        Self { settings: settings.keep_alive_while_idle(true), ..self }
    }

    /// Sets the HTTP/2 receive windows for each stream and for the whole connection.
    #[must_use]
    pub fn windows(self, stream_bytes: u32, connection_bytes: u32) -> Self {
        let settings = self.settings.initial_stream_window_size(stream_bytes);
        Self { settings: settings.initial_connection_window_size(connection_bytes), ..self }
    }

    /// Buffers TLS connections so that a small call takes one write and its response one read. Calls then
    /// yield to other tasks before flushing, so Raft heartbeats must not use this.
    pub(crate) fn for_small_calls(self) -> Self {
        Self { has_small_calls: true, ..self }
    }

    /// Returns a channel that connects on first use and reconnects when the connection is lost.
    pub fn connect_lazy(&self) -> Channel {
        match &self.handshake {
            Some(handshake) => self.settings.connect_with_connector_lazy(self.connector(handshake)),
            None => self.plaintext_endpoint().connect_lazy(),
        }
    }

    /// Connects and returns the channel.
    ///
    /// # Errors
    /// If the server is unreachable or its certificate is not trusted.
    pub async fn connect(&self) -> Result<Channel, Error> {
        match &self.handshake {
            Some(handshake) => self.settings.connect_with_connector(self.connector(handshake)).await,
            None => self.plaintext_endpoint().connect().await,
        }
    }

    fn plaintext_endpoint(&self) -> transport::Endpoint {
        match self.connect_timeout {
            Some(timeout) => self.settings.clone().connect_timeout(timeout),
            None => self.settings.clone(),
        }
    }

    fn connector(
        &self,
        handshake: &Handshake,
    ) -> impl Service<Uri, Response = TlsIo, Error = BoxError, Future: Send> + Send + use<> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(self.connect_timeout);
        let handshake = handshake.clone();
        let server = self.uri.clone();
        let has_small_calls = self.has_small_calls;
        let time_limit = self.connect_timeout.map(|limit| limit.saturating_add(HANDSHAKE_TIMEOUT));
        service_fn(move |_plain: Uri| {
            let connection = handshake.clone().connect(tcp.clone(), server.clone(), has_small_calls);
            async move {
                match time_limit {
                    Some(limit) => timeout(limit, connection).await.map_err(io::Error::from)?,
                    None => connection.await,
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use rustls::RootCertStore;
    use tokio::{io::AsyncReadExt as _, net::TcpListener, task::JoinSet, time};

    use super::*;
    use crate::diagnosis::diagnose;

    #[tokio::test]
    async fn connecting_to_a_frozen_server_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("https://{}", listener.local_addr().unwrap());
        let builder = ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let handshake = Handshake { config: Arc::new(config), domain: None };
        let endpoint =
            Endpoint::new(&address, Some(&handshake)).unwrap().connect_timeout(Duration::from_secs(60));
        let mut client = JoinSet::new();
        client.spawn(async move { endpoint.connect().await });
        let (mut stream, _) = listener.accept().await.unwrap();
        // The client has started its handshake.
        stream.read_u8().await.unwrap();
        time::pause();

        let results = timeout(Duration::from_secs(80), client.join_all()).await.unwrap();
        let error = results[0].as_ref().unwrap_err();
        let causes = successors(Some(error as &dyn StdError), |&cause| cause.source());
        assert_eq!(diagnose(causes).unwrap(), "it does not answer (connecting timed out)");
    }
}
