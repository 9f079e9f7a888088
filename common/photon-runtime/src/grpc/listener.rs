//! The accept loop. Each connection runs in a joined task that completes the TLS handshake, identifies the
//! peer, and serves HTTP.
//!
//! A drain closes the port immediately, sends GOAWAY to every client, and waits for in-flight calls. The
//! caller ends that wait by cancelling the `abort` token.

use std::{
    convert::Infallible,
    io,
    net::IpAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use http::Request;
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::metrics::gauge::Gauge;
use rustls::ProtocolVersion;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    call::Dispatcher,
    coalesce::Calls,
    detect::{self, Version},
    linger::LingeringClose,
    metrics::GrpcMetrics,
    slots::{Slot, Slots},
};
use crate::{
    auth::Peer,
    open_port::{OpenPort, Origin, TlsVersion},
    pki::Certified,
    roster::TrustedKeys,
};

/// Limits the TLS handshake, and separately the wait for the client's first bytes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between HTTP/2 pings on an idle connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers a full round trip of a large message at 10 Gbit/s. The connection window limits the total that a
/// connection's calls may buffer.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
const STREAMS_PER_CONNECTION_MAX: u32 = 1_024;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// HTTP/1.1 has no pings, so idle connections time out. This exceeds the minute for which load balancers keep
/// them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Prevents a busy loop when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The TLS settings, limits and request handling of one port.
pub(crate) struct ListenerConfig {
    pub(crate) tls: Option<Arc<rustls::ServerConfig>>,
    /// Another socket with its own TLS, which shares all limits.
    pub(crate) second: Option<Box<OpenPort>>,
    /// The certificate keys that the roster allows. If `None`, every certificate that the CA signed is
    /// accepted.
    pub(crate) keys: Option<TrustedKeys>,
    pub(crate) connections_max: u32,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) metrics: GrpcMetrics,
}

/// The outcome of draining a port.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DrainOutcome {
    /// The number of connections that were aborted with calls in flight.
    pub(crate) aborted: usize,
}

struct Server {
    keys: Option<TrustedKeys>,
    dispatcher: Dispatcher,
    http1: http1::Builder,
    http2: http2::Builder<TrackedExecutor>,
    metrics: GrpcMetrics,
}

/// Holds a connection's slot, and decrements the gauge of open connections when dropped.
struct ConnectionGuard {
    slot: Arc<Slot>,
    open: Gauge,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.open.dec();
    }
}

/// Spawns hyper's tasks, one per call.
#[derive(Clone)]
struct TrackedExecutor(TaskTracker);

impl<F> Executor<F> for TrackedExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Accepts connections until the drain starts, then waits until all calls finish or `abort` is cancelled.
pub(crate) async fn serve(
    listener: TcpListener,
    mut config: ListenerConfig,
    abort: CancellationToken,
) -> DrainOutcome {
    let capacity = usize::try_from(config.connections_max).unwrap_or(usize::MAX);
    let slots = Slots::new(capacity, config.dispatcher.authenticator.is_some());
    let tls = config.tls.take();
    let second = config.second.take();
    let server = Arc::new(Server::new(config));
    let draining = server.dispatcher.draining.clone();
    let mut connections = JoinSet::new();
    loop {
        let accept_second = async { Some((second.as_ref()?.listener.accept().await, &second.as_ref()?.tls)) };
        let (accepted, tls) = tokio::select! {
            () = draining.cancelled() => break,
            accepted = listener.accept() => (accepted, &tls),
            Some(accepted) = accept_second => accepted,
            Some(_result) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, address)) => server.spawn_connection(
                stream,
                tls.clone().map(TlsAcceptor::from),
                address.ip(),
                &slots,
                &mut connections,
            ),
            Err(error) => back_off(&error).await,
        }
    }
    drop((listener, second));
    abort.run_until_cancelled(async { while connections.join_next().await.is_some() {} }).await;
    let aborted = connections.len();
    connections.shutdown().await;
    DrainOutcome { aborted }
}

/// Pauses after an accept error that indicates resource exhaustion. A client that has already disconnected is
/// ignored.
async fn back_off(error: &io::Error) {
    if !matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
        tracing::warn!(%error, "connections cannot be accepted at the moment");
        sleep(ACCEPT_PAUSE).await;
    }
}

impl Server {
    fn new(config: ListenerConfig) -> Self {
        let mut http1 = http1::Builder::new();
        http1
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_header_size(usize::try_from(HEADER_BYTES_MAX).unwrap_or(usize::MAX));
        let mut http2 = http2::Builder::new(TrackedExecutor(TaskTracker::new()));
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .max_header_list_size(HEADER_BYTES_MAX);
        Self { keys: config.keys, dispatcher: config.dispatcher, http1, http2, metrics: config.metrics }
    }

    fn spawn_connection(
        self: &Arc<Self>,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
        address: IpAddr,
        slots: &Slots,
        connections: &mut JoinSet<()>,
    ) {
        let Some(slot) = slots.admit(address.to_canonical()) else {
            self.metrics.refused.inc();
            tracing::debug!("connection closed: server.connections_max is reached");
            return;
        };
        let open = self.metrics.connections.clone();
        open.inc();
        let origin = Origin { address: address.to_canonical(), tls: None };
        let evicted = slot.evicted.clone();
        let refused = self.metrics.refused.clone();
        let guard = ConnectionGuard { slot: Arc::new(slot), open };
        let connection = Box::pin(Arc::clone(self).handle_connection(stream, tls, origin, guard));
        connections.spawn(async move {
            if evicted.run_until_cancelled(connection).await.is_none() {
                refused.inc();
                tracing::debug!(%address, "connection evicted: server.connections_max is reached");
            }
        });
    }

    async fn handle_connection(
        self: Arc<Self>,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
        origin: Origin,
        guard: ConnectionGuard,
    ) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY; closing the connection");
            return;
        }
        let Some(tls) = tls else {
            return self.serve_http(stream, origin, Peer::Anonymous, &guard.slot).await;
        };
        match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => {
                let session = stream.get_ref().1;
                let is_tls12 = session.protocol_version() == Some(ProtocolVersion::TLSv1_2);
                let tls = Some(if is_tls12 { TlsVersion::V1_2 } else { TlsVersion::V1_3 });
                let peer = self.dispatcher.peer(session.peer_certificates());
                let certificate =
                    session.peer_certificates().and_then(<[_]>::first).filter(|_| self.keys.is_some());
                // An unparsable certificate gets an empty key, which matches no roster entry.
                let key = certificate
                    .map(|der| Certified::from_der(der).map(|parsed| parsed.key_sha256).unwrap_or_default());
                self.serve_while_trusted(
                    key,
                    origin,
                    self.serve_http(stream, Origin { tls, ..origin }, peer, &guard.slot),
                )
                .await;
            }
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
            Err(_elapsed) => tracing::debug!("TLS handshake timed out"),
        }
    }

    /// Runs `serving` while the roster lists the certificate's key. There is no check without a roster or a
    /// certificate.
    async fn serve_while_trusted(
        &self,
        key: Option<String>,
        origin: Origin,
        serving: impl Future<Output = ()>,
    ) {
        let Some((keys, key)) = self.keys.as_ref().zip(key) else { return serving.await };
        if !keys.run_while_listed(&key, Box::pin(serving)).await {
            let from = origin.address;
            tracing::warn!(%from, key, "connection closed: auth.machines_file does not name the key of its certificate");
        }
    }

    async fn serve_http<I>(self: &Arc<Self>, stream: I, origin: Origin, peer: Peer, slot: &Arc<Slot>)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if matches!(peer, Peer::Known(_) | Peer::Named(_)) {
            slot.identify(None);
        }
        let opening = timeout(HANDSHAKE_TIMEOUT, detect::detect_version(stream));
        let Some(Ok(Ok((version, stream)))) = self.dispatcher.draining.run_until_cancelled(opening).await
        else {
            return tracing::debug!("connection ended without a request");
        };
        let peer = Arc::new(peer);
        let calls = Calls::default();
        let service = service_fn(|mut request: Request<Incoming>| {
            let server = Arc::clone(self);
            let peer = Arc::clone(&peer);
            let slot = Arc::clone(slot);
            request.extensions_mut().insert(origin);
            let call = calls.clone();
            async move {
                let _call = call;
                Ok::<_, Infallible>(server.dispatcher.handle(request, &peer, &slot).await)
            }
        });
        let stream = TokioIo::new(LingeringClose::new(stream));
        let result = match version {
            Version::Http1 => {
                let connection = self.http1.serve_connection(stream, service);
                self.until_drained(connection, |connection| connection.graceful_shutdown()).await
            }
            Version::Http2 => {
                let connection = self.http2.serve_connection(stream, service);
                let serving =
                    pin!(self.until_drained(connection, |connection| connection.graceful_shutdown()));
                calls.drive(serving).await
            }
        };
        if let Err(error) = result {
            tracing::debug!(error = %crate::errors::chain(&error), "connection ended");
        }
    }

    /// Drives a connection to completion, and calls `shutdown` on it when the process starts to drain.
    async fn until_drained<C: Future<Output = hyper::Result<()>>>(
        &self,
        connection: C,
        shutdown: impl FnOnce(Pin<&mut C>),
    ) -> hyper::Result<()> {
        let mut connection = pin!(connection);
        tokio::select! {
            result = connection.as_mut() => result,
            () = self.dispatcher.draining.cancelled() => {
                shutdown(connection.as_mut());
                connection.await
            }
        }
    }
}
