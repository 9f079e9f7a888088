//! Serves HTTP/2 clients. Each stream is handled like a separate client connection.
//!
//! When the frontend closes, the client gets a GOAWAY immediately and in-flight requests run to completion.

use std::{
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use fiberlb_http::Forwarded;
use h2::{
    Reason, RecvStream,
    server::{Connection, SendResponse},
};
use http::Request;
use photon_runtime::errors::chain;
use tokio::{
    task::spawn_local,
    time::{Instant, timeout},
};
use uuid::Uuid;

use super::{Client, ConnectionAuth, HEAD_TIMEOUT, LINGER_TIME, Next};
use crate::{
    access_log::Recorder,
    handling::{ClientPermit, Identity},
    metadata::{handling::PassthroughHeaders, tls::CertificateHeader},
    proxy::{
        WorkerContext,
        connection_limit::ConnectionPermit,
        failure::Failure,
        frontend::ConnectionGuard,
        http2::{Budget, ClientStream, Http2Transport, TrailerCounts, grow_windows, server_builder},
        timer::Timer,
        transport::Transport,
    },
};

type AcceptedStream = (Request<RecvStream>, SendResponse<Bytes>);

/// State shared by all streams of a connection.
struct ConnectionContext {
    address: SocketAddr,
    server: SocketAddr,
    proxy: Option<IpAddr>,
    forwarded: Forwarded,
    passed_headers: PassthroughHeaders,
    certificate_headers: Vec<CertificateHeader>,
    identity: Option<Rc<Identity>>,
    guest: ClientPermit,
    worker: Rc<WorkerContext>,
    guard: ConnectionGuard,
    tls_audience: Option<Uuid>,
    /// Each in-flight request holds a clone.
    in_flight: Rc<()>,
    _permits: Option<[ConnectionPermit; 3]>,
}

/// Accepts the streams of a connection, and tracks its idle timeout and shutdown.
struct StreamAcceptor {
    connection: Connection<Http2Transport, Bytes>,
    budget: Rc<Budget>,
    timer: Timer,
    /// A GOAWAY has been sent.
    is_draining: bool,
    has_large_windows: bool,
    /// When the connection is closed unconditionally.
    close_deadline: Option<Instant>,
    /// When the connection became idle. `messages` is the message count at that time.
    idle_since: Instant,
    messages: u64,
}

impl Client {
    /// Detects HTTP/2 from ALPN or, without TLS, from the connection preface (RFC 9113 §3.2 and §3.3).
    pub(super) async fn is_http2(&mut self) -> Result<bool, Next> {
        if self.tls_audience.is_some() {
            return Ok(self.transport.is_http2());
        }
        let read_timeout = self.guard.frontend().route().listener.client_data_timeout;
        let mut first_byte_at = None;
        loop {
            let received = self.transport.input.bytes();
            let (since, read_timeout) = match Http2Transport::starts_with_preface(received) {
                Some(is_http2) => return Ok(is_http2),
                None if received.is_empty() => (Instant::now(), read_timeout),
                None => (*first_byte_at.get_or_insert_with(Instant::now), read_timeout.min(HEAD_TIMEOUT)),
            };
            self.wait_for_data(since, read_timeout).await?;
        }
    }

    /// Serves the connection's streams concurrently. Runs in its own task.
    pub(super) async fn serve_streams(self) {
        self.guard.register_waker().await;
        let Self {
            transport,
            timer,
            address,
            server,
            proxy,
            forwarded,
            passed_headers,
            certificate_headers,
            identity,
            guest,
            worker,
            guard,
            tls_audience,
            login: _,
            log: _,
            _permits,
        } = self;
        let budget = Rc::new(Budget::for_client());
        let read_timeout = client_data_timeout(&guard);
        let trailers = Rc::new(TrailerCounts::default());
        let wire = Http2Transport::for_client(transport, &budget, &trailers);
        let Ok(Ok(connection)) =
            timeout(read_timeout.min(HEAD_TIMEOUT), server_builder().handshake(wire)).await
        else {
            return;
        };
        let mut acceptor = StreamAcceptor {
            connection,
            budget,
            timer,
            is_draining: false,
            has_large_windows: false,
            close_deadline: None,
            idle_since: Instant::now(),
            messages: 0,
        };
        let in_flight = Rc::default();
        let context = ConnectionContext {
            address,
            server,
            proxy,
            forwarded,
            passed_headers,
            certificate_headers,
            identity,
            guest,
            worker,
            guard,
            tls_audience,
            in_flight,
            _permits,
        };
        while let Some((request, respond)) = acceptor.next(&context).await {
            if context.guest.is_over_limit {
                // The client is over its connection limit: it gets an error response and a GOAWAY.
                acceptor.drain();
            }
            let (stream, fault) = ClientStream::new(request, respond, &trailers);
            let mut client = context.client(Transport::from_http2(stream, &context.worker.buffers));
            let in_flight = Rc::clone(&context.in_flight);
            let listener = &context.guard.frontend().route().listener;
            let permit =
                listener.tenant.streams.try_acquire(context.worker.process_limit.project_budget(listener));
            drop(spawn_local(async move {
                client.guard.register_waker().await;
                match fault {
                    None if permit.is_none() => client.refuse(Failure::ProjectBudget).await,
                    None => client.serve_requests().await,
                    Some(fault) => client.refuse(Failure::bad_request(fault)).await,
                }
                drop(in_flight);
            }));
        }
    }

    /// Sends an error response and closes the stream.
    async fn refuse(mut self, failure: Failure) {
        let next = self.fail_request(None, &failure);
        self.close_connection(next).await;
    }
}

fn client_data_timeout(guard: &ConnectionGuard) -> Duration {
    guard.frontend().route().listener.client_data_timeout
}

impl ConnectionContext {
    /// Creates the `Client` for one stream.
    fn client(&self, transport: Transport) -> Client {
        Client {
            transport,
            timer: Timer::new(Instant::now() + client_data_timeout(&self.guard)),
            address: self.address,
            server: self.server,
            proxy: self.proxy,
            forwarded: self.forwarded.clone(),
            passed_headers: self.passed_headers,
            certificate_headers: self.certificate_headers.clone(),
            identity: self.identity.clone(),
            guest: self.guest.for_stream(),
            worker: Rc::clone(&self.worker),
            guard: self.guard.new_sibling(),
            tls_audience: self.tls_audience,
            login: ConnectionAuth::default(),
            log: Recorder::default(),
            _permits: None,
        }
    }

    /// Whether the connection must stop accepting new requests.
    fn is_closed(&self) -> bool {
        self.guard.frontend().is_closed() || Client::is_stale(&self.guard, self.tls_audience)
    }
}

impl StreamAcceptor {
    /// Accepts the next request. Returns `None` once the connection is closed.
    async fn next(&mut self, context: &ConnectionContext) -> Option<AcceptedStream> {
        poll_fn(|cx| {
            loop {
                if context.is_closed() {
                    self.drain();
                }
                if let Poll::Ready(accepted) = self.connection.poll_accept(cx) {
                    let error = match accepted.transpose() {
                        Ok(accepted) => return Poll::Ready(accepted),
                        Err(error) => error,
                    };
                    tracing::debug!(client = %context.address, error = %chain(&error), "HTTP/2 connection failed");
                    return Poll::Ready(None);
                }
                if self.budget.is_exhausted() && self.close_deadline.is_none() {
                    tracing::debug!(client = %context.address, "client sent too many control or empty frames");
                    self.abort(Reason::ENHANCE_YOUR_CALM);
                    continue;
                }
                if self.budget.is_strained() && !self.is_draining {
                    self.drain();
                    continue;
                }
                if !self.has_large_windows && grow_windows(&mut self.connection, &self.budget) {
                    self.has_large_windows = true;
                    continue;
                }
                let deadline = self.close_deadline.unwrap_or_else(|| self.idle_deadline(context));
                if self.timer.poll(deadline, cx).is_pending() {
                    return Poll::Pending;
                }
                if self.close_deadline.is_some() {
                    return Poll::Ready(None);
                }
                self.abort(Reason::NO_ERROR);
            }
        })
        .await
    }

    /// Sends a graceful GOAWAY, so that the client opens no new streams.
    fn drain(&mut self) {
        if !self.is_draining {
            self.is_draining = true;
            self.connection.graceful_shutdown();
        }
    }

    /// Aborts the connection, allowing `LINGER_TIME` for the GOAWAY to be delivered.
    fn abort(&mut self, reason: Reason) {
        self.is_draining = true;
        self.close_deadline = Some(Instant::now() + LINGER_TIME);
        self.connection.abrupt_shutdown(reason);
    }

    /// The deadline for closing the connection if it stays idle. In-flight requests have their own timeouts,
    /// so this covers the buffered end of a response that the client does not read.
    fn idle_deadline(&mut self, context: &ConnectionContext) -> Instant {
        if Rc::strong_count(&context.in_flight) > 1 || self.messages != self.budget.messages() {
            self.idle_since = Instant::now();
            self.messages = self.budget.messages();
        }
        let deadline = self.idle_since + client_data_timeout(&context.guard);
        let drain_deadline = context.guard.frontend().drain_deadline(self.idle_since);
        drain_deadline
            .filter(|_| !self.connection.has_streams())
            .map_or(deadline, |drain| drain.min(deadline))
    }
}
