//! Server endpoints and their connection settings.
//!
//! tonic would keep the certificate that a channel was made with, and show it again at each new connection, also when it has
//! expired long ago. So TLS is done here, and tonic is given connections that are ready.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{self, Channel, Error, Uri};
use tower::{Service, ServiceExt as _, service_fn};

use crate::{
    Certificate, CredentialsError, Tls,
    coalescing::{BUFFER_BYTES, CoalescingStream},
};

const HTTP2: &[u8] = b"h2";

type BoxError = Box<dyn StdError + Send + Sync>;
type Secured = TokioIo<Box<dyn Stream>>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// How a caller begins its connections: whom it believes, and what it shows.
#[derive(Debug, Clone)]
pub struct Handshake {
    config: Arc<ClientConfig>,
    domain: Option<String>,
}

impl Handshake {
    /// With these credentials. Servers' certificates are checked against `domain`, or else the endpoint's host.
    ///
    /// # Errors
    /// When a PEM is none, or the key is not the certificate's.
    pub fn new(tls: &Tls, domain: Option<&str>) -> Result<Self, CredentialsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(&tls.ca).collect::<Result<Vec<_>, _>>()?,
        );
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let mut config = match &tls.identity {
            Some((chain, key)) => builder.with_client_cert_resolver(Certificate::of(chain, key)?),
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
    ) -> Result<Secured, BoxError> {
        let host = self.domain.as_deref().or_else(|| server.host()).unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']))?.to_owned();
        let stream = tcp.oneshot(server).await?.into_inner();
        if !has_small_calls {
            return Ok(TokioIo::new(Box::new(self.secure(name, stream).await?)));
        }
        // rustls asks the kernel for 4 KiB at a time.
        let stream = self.secure(name, BufReader::with_capacity(BUFFER_BYTES, stream)).await?;
        Ok(TokioIo::new(Box::new(CoalescingStream::new(stream))))
    }

    async fn secure<S: Stream>(self, name: ServerName<'static>, stream: S) -> Result<TlsStream<S>, BoxError> {
        let stream = TlsConnector::from(self.config).connect(name, stream).await?;
        match stream.get_ref().1.alpn_protocol() {
            Some(HTTP2) => Ok(stream),
            _ => Err("HTTP/2 was not negotiated".into()),
        }
    }
}

/// A server, and the settings of connections to it. Its methods mean what those of tonic's endpoint do.
#[derive(Debug, Clone)]
pub struct Endpoint {
    settings: transport::Endpoint,
    uri: Uri,
    handshake: Option<Handshake>,
    connect_timeout: Option<Duration>,
    has_small_calls: bool,
}

impl Endpoint {
    /// The server at this address. `handshake` is used if that begins with `https`.
    ///
    /// # Errors
    /// When it is no address.
    pub fn new(address: &str, handshake: Option<&Handshake>) -> Result<Self, Error> {
        let plain = transport::Endpoint::from_shared(address.to_owned())?;
        let uri = plain.uri().clone();
        let handshake = handshake.filter(|_| uri.scheme_str() == Some("https")).cloned();
        let settings = match (&handshake, uri.authority()) {
            // tonic would begin a handshake of its own with any `https`. Requests name the origin all the same.
            (Some(_), Some(authority)) => {
                transport::Endpoint::from_shared(format!("http://{authority}"))?.origin(uri.clone())
            }
            _ => plain,
        };
        Ok(Self { settings, uri, handshake, connect_timeout: None, has_small_calls: false })
    }

    /// Its address.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// The longest time until the server takes a connection.
    #[must_use]
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: Some(timeout), ..self }
    }

    /// The longest time that a call takes.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { settings: self.settings.timeout(timeout), ..self }
    }

    /// Asks a silent server so often whether it is there, also without a call, and gives the connection up after `timeout`.
    #[must_use]
    pub fn keep_alive(self, interval: Duration, timeout: Duration) -> Self {
        let settings = self.settings.http2_keep_alive_interval(interval).keep_alive_timeout(timeout);
        Self { settings: settings.keep_alive_while_idle(true), ..self }
    }

    /// How many bytes may be on their way here, of one call and of all.
    #[must_use]
    pub fn windows(self, stream_bytes: u32, connection_bytes: u32) -> Self {
        let settings = self.settings.initial_stream_window_size(stream_bytes);
        Self { settings: settings.initial_connection_window_size(connection_bytes), ..self }
    }

    /// With TLS, a small call is one write and its answer one read. For that, the call lets other tasks go first, which
    /// Raft's heartbeats must not do.
    pub(crate) fn for_small_calls(self) -> Self {
        Self { has_small_calls: true, ..self }
    }

    /// A channel that connects with its first call, and again when the connection is lost.
    pub fn connect_lazy(&self) -> Channel {
        match &self.handshake {
            Some(handshake) => self.settings.connect_with_connector_lazy(self.connector(handshake)),
            None => self.plain().connect_lazy(),
        }
    }

    /// A channel that has connected.
    ///
    /// # Errors
    /// When the server cannot be reached, or is not believed.
    pub async fn connect(&self) -> Result<Channel, Error> {
        match &self.handshake {
            Some(handshake) => self.settings.connect_with_connector(self.connector(handshake)).await,
            None => self.plain().connect().await,
        }
    }

    fn plain(&self) -> transport::Endpoint {
        match self.connect_timeout {
            Some(timeout) => self.settings.clone().connect_timeout(timeout),
            None => self.settings.clone(),
        }
    }

    fn connector(
        &self,
        handshake: &Handshake,
    ) -> impl Service<Uri, Response = Secured, Error = BoxError, Future: Send> + Send + use<> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(self.connect_timeout);
        let (handshake, server, has_small_calls) =
            (handshake.clone(), self.uri.clone(), self.has_small_calls);
        service_fn(move |_plain: Uri| handshake.clone().connect(tcp.clone(), server.clone(), has_small_calls))
    }
}
