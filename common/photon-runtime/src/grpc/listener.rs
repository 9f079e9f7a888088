//! Accepts connections, each a task that is joined: TLS, the peer's identity once, then HTTP until it ends or drains.
//!
//! A drain closes the port at once, tells every client by GOAWAY to go elsewhere, and waits for the calls in flight;
//! whoever runs this decides how long, by `cut`.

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
    call::Rules,
    linger::LingeringClose,
    metrics::GrpcMetrics,
    opening::{self, Version},
    slots::{Slot, Slots},
};
use crate::{
    auth::Peer,
    open_port::{OpenPort, Origin, TlsVersion},
    pki::Certified,
    roster::Keys,
};

/// A client that takes longer is not there, or does not mean it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A silent connection is asked this often whether its client is still there.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Room for a full round trip of a large message at 10 Gbit/s; a connection's share bounds what its calls may buffer.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
const STREAMS_PER_CONNECTION_MAX: u32 = 1_024;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// HTTP/1.1 cannot ask whether a client is still there. Balancers keep connections that are idle for a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// When the process is out of descriptors, accepting again at once would only spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What stands before the calls.
pub(crate) struct Gates {
    pub(crate) tls: Option<Arc<rustls::ServerConfig>>,
    /// Another socket with its own TLS, which shares all limits.
    pub(crate) second: Option<Box<OpenPort>>,
    /// Without them, every certificate of the CA counts.
    pub(crate) keys: Option<Keys>,
    pub(crate) connections_max: u32,
    pub(crate) rules: Rules,
    pub(crate) metrics: GrpcMetrics,
}

/// How serving ended.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Served {
    /// Connections that had calls in flight when they were cut.
    pub(crate) cut: usize,
}

struct Server {
    keys: Option<Keys>,
    rules: Rules,
    http1: http1::Builder,
    http2: http2::Builder<Tracked>,
    metrics: GrpcMetrics,
}

/// One of the connections that may be open.
struct Place {
    slot: Arc<Slot>,
    open: Gauge,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.open.dec();
    }
}

/// Spawns the tasks of hyper, one for each call.
#[derive(Clone)]
struct Tracked(TaskTracker);

impl<F> Executor<F> for Tracked
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Serves until the rules' `draining`, then until the last call has ended or `cut`.
pub(crate) async fn serve(listener: TcpListener, mut gates: Gates, cut: CancellationToken) -> Served {
    let capacity = usize::try_from(gates.connections_max).unwrap_or(usize::MAX);
    let slots = Slots::new(capacity, gates.rules.authenticator.is_some());
    let (tls, second) = (gates.tls.take(), gates.second.take());
    let server = Arc::new(Server::new(gates));
    let draining = server.rules.draining.clone();
    let mut connections = JoinSet::new();
    loop {
        let at_second = async { Some((second.as_ref()?.listener.accept().await, &second.as_ref()?.tls)) };
        let (accepted, tls) = tokio::select! {
            () = draining.cancelled() => break,
            accepted = listener.accept() => (accepted, &tls),
            Some(accepted) = at_second => accepted,
            Some(_ended) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, address)) => server.take(
                stream,
                tls.clone().map(TlsAcceptor::from),
                address.ip(),
                &slots,
                &mut connections,
            ),
            Err(error) => pause(&error).await,
        }
    }
    drop((listener, second));
    cut.run_until_cancelled(async { while connections.join_next().await.is_some() {} }).await;
    let cut = connections.len();
    connections.shutdown().await;
    Served { cut }
}

/// The client may be gone already (that is its own affair), or the process is out of something.
async fn pause(error: &io::Error) {
    if !matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
        tracing::warn!(%error, "connections cannot be accepted at the moment");
        sleep(ACCEPT_PAUSE).await;
    }
}

impl Server {
    fn new(gates: Gates) -> Self {
        let mut http1 = http1::Builder::new();
        http1
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_header_size(usize::try_from(HEADER_BYTES_MAX).unwrap_or(usize::MAX));
        let mut http2 = http2::Builder::new(Tracked(TaskTracker::new()));
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .max_header_list_size(HEADER_BYTES_MAX);
        Self { keys: gates.keys, rules: gates.rules, http1, http2, metrics: gates.metrics }
    }

    fn take(
        self: &Arc<Self>,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
        address: IpAddr,
        slots: &Slots,
        connections: &mut JoinSet<()>,
    ) {
        let Some(slot) = slots.admit(address.to_canonical()) else {
            self.metrics.refused.inc();
            tracing::debug!("connection closed: as many as server.connections_max are open");
            return;
        };
        let open = self.metrics.connections.clone();
        open.inc();
        let origin = Origin { address: address.to_canonical(), tls: None };
        let evicted = slot.evicted.clone();
        let refused = self.metrics.refused.clone();
        let place = Place { slot: Arc::new(slot), open };
        let connection = Box::pin(Arc::clone(self).connection(stream, tls, origin, place));
        connections.spawn(async move {
            if evicted.run_until_cancelled(connection).await.is_none() {
                refused.inc();
                tracing::debug!(%address, "connection evicted: as many as server.connections_max are open");
            }
        });
    }

    async fn connection(
        self: Arc<Self>,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
        origin: Origin,
        place: Place,
    ) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "connection ended before it began");
            return;
        }
        let Some(tls) = tls else {
            return self.calls(stream, origin, Peer::Anonymous, &place.slot).await;
        };
        match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => {
                let session = stream.get_ref().1;
                let is_older = session.protocol_version() == Some(ProtocolVersion::TLSv1_2);
                let tls = Some(if is_older { TlsVersion::V1_2 } else { TlsVersion::V1_3 });
                let peer = self.rules.peer(session.peer_certificates());
                let shown =
                    session.peer_certificates().and_then(<[_]>::first).filter(|_| self.keys.is_some());
                // One that cannot be read has a key that nobody names.
                let key = shown.map(|der| Certified::of_der(der).map(|it| it.key_sha256).unwrap_or_default());
                self.while_it_counts(
                    key,
                    origin,
                    self.calls(stream, Origin { tls, ..origin }, peer, &place.slot),
                )
                .await;
            }
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
            Err(_elapsed) => tracing::debug!("TLS handshake timed out"),
        }
    }

    /// Serves a connection for as long as the key of its certificate counts, if that is looked at.
    async fn while_it_counts(&self, key: Option<String>, origin: Origin, calls: impl Future<Output = ()>) {
        let Some((keys, key)) = self.keys.as_ref().zip(key) else { return calls.await };
        if !keys.while_named(&key, Box::pin(calls)).await {
            let from = origin.address;
            tracing::warn!(%from, key, "connection closed: auth.machines_file does not name the key of its certificate");
        }
    }

    async fn calls<I>(self: &Arc<Self>, stream: I, origin: Origin, peer: Peer, slot: &Arc<Slot>)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if matches!(peer, Peer::Known(_) | Peer::Named(_)) {
            slot.identify(None);
        }
        let opening = timeout(HANDSHAKE_TIMEOUT, opening::open(stream));
        let Some(Ok(Ok((version, stream)))) = self.rules.draining.run_until_cancelled(opening).await else {
            return tracing::debug!("connection ended without a request");
        };
        let peer = Arc::new(peer);
        let answer = service_fn(|mut request: Request<Incoming>| {
            let (server, peer) = (Arc::clone(self), Arc::clone(&peer));
            let slot = Arc::clone(slot);
            request.extensions_mut().insert(origin);
            async move { Ok::<_, Infallible>(server.rules.answer(request, &peer, &slot).await) }
        });
        let stream = TokioIo::new(LingeringClose::new(stream));
        let ended = match version {
            Version::One => {
                let connection = self.http1.serve_connection(stream, answer);
                self.until_drained(connection, |connection| connection.graceful_shutdown()).await
            }
            Version::Two => {
                let connection = self.http2.serve_connection(stream, answer);
                self.until_drained(connection, |connection| connection.graceful_shutdown()).await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(error = %crate::errors::chain(&error), "connection ended");
        }
    }

    /// Serves a connection until it ends by itself, or by `end` when the process drains.
    async fn until_drained<C: Future<Output = hyper::Result<()>>>(
        &self,
        connection: C,
        end: impl FnOnce(Pin<&mut C>),
    ) -> hyper::Result<()> {
        let mut connection = pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = self.rules.draining.cancelled() => {
                end(connection.as_mut());
                connection.await
            }
        }
    }
}
