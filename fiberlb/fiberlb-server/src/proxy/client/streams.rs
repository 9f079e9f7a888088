//! A client that speaks HTTP/2: each of its requests is served as if it had come by a connection of its own.
//!
//! When the door closes, the client is told so at once (GOAWAY), and requests that are under way go on to their end.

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

use super::{Client, HEAD_TIME_MAX, LINGER_TIME, Login, Next};
use crate::{
    access_log::Recorder,
    handling::{Guest, Identity},
    metadata::{handling::Passed, tls::CertificateHeader},
    proxy::{
        WorkerContext,
        connection_limit::ConnectionPermit,
        failure::Failure,
        frontend::ConnectionGuard,
        http2::{Budget, Served, Trailers, Wire, for_clients},
        timer::Timer,
        transport::Transport,
    },
};

type Accepted = (Request<RecvStream>, SendResponse<Bytes>);

/// What all requests of a connection have in common.
struct Origin {
    address: SocketAddr,
    server: SocketAddr,
    proxy: Option<IpAddr>,
    forwarded: Forwarded,
    passed: Passed,
    told: Vec<CertificateHeader>,
    identity: Option<Rc<Identity>>,
    guest: Guest,
    worker: Rc<WorkerContext>,
    inside: ConnectionGuard,
    secured_for: Option<Uuid>,
    /// Each request under way has one more of it.
    busy: Rc<()>,
    _places: Option<[ConnectionPermit; 3]>,
}

/// How far a connection is.
struct Streams {
    connection: Connection<Wire, Bytes>,
    budget: Rc<Budget>,
    alarm: Timer,
    /// The client knows that it has to go.
    is_leaving: bool,
    /// When the connection ends whatever the client does.
    until: Option<Instant>,
    /// Since when there is nothing to do, and how many messages had passed then.
    idle_since: Instant,
    messages: u64,
}

impl Client {
    /// Whether the client speaks HTTP/2. It says so in its handshake, or just begins (RFC 9113 §3.2 and §3.3).
    pub(super) async fn is_http2(&mut self) -> Result<bool, Next> {
        if self.secured_for.is_some() {
            return Ok(self.line.is_http2());
        }
        let patience = self.inside.door().route().listener.client_data_timeout;
        let mut begun_at = None;
        loop {
            let begun = self.line.input.bytes();
            let (since, patience) = match Wire::is_begun_by(begun) {
                Some(is_http2) => return Ok(is_http2),
                None if begun.is_empty() => (Instant::now(), patience),
                None => (*begun_at.get_or_insert_with(Instant::now), patience.min(HEAD_TIME_MAX)),
            };
            self.wait(since, patience).await?;
        }
    }

    /// Serves all requests of a connection, many at the same time. It is a task of its own.
    pub(super) async fn serve_streams(self) {
        self.inside.attend().await;
        let Self {
            line,
            alarm,
            address,
            server,
            proxy,
            forwarded,
            passed,
            told,
            identity,
            guest,
            worker,
            inside,
            secured_for,
            login: _,
            log: _,
            _places,
        } = self;
        let (budget, patience) = (Rc::new(Budget::of_client()), patience(&inside));
        let trailers = Rc::new(Trailers::default());
        let wire = Wire::of_client(line, &budget, &trailers);
        let Ok(Ok(connection)) = timeout(patience.min(HEAD_TIME_MAX), for_clients().handshake(wire)).await
        else {
            return;
        };
        let mut streams = Streams {
            connection,
            budget,
            alarm,
            is_leaving: false,
            until: None,
            idle_since: Instant::now(),
            messages: 0,
        };
        let busy = Rc::default();
        let origin = Origin {
            address,
            server,
            proxy,
            forwarded,
            passed,
            told,
            identity,
            guest,
            worker,
            inside,
            secured_for,
            busy,
            _places,
        };
        while let Some((request, respond)) = streams.next(&origin).await {
            if origin.guest.is_surplus {
                // It hears so in the answer, and then has to go.
                streams.leave();
            }
            let (served, fault) = Served::new(request, respond, &trailers);
            let mut client = origin.client(Transport::translated(served, &origin.worker.buffers));
            let busy = Rc::clone(&origin.busy);
            let listener = &origin.inside.door().route().listener;
            let permit = listener.tenant.streams.try_enter(origin.worker.house.share(listener));
            drop(spawn_local(async move {
                client.inside.attend().await;
                match fault {
                    None if permit.is_none() => client.refuse(Failure::ProjectBudget).await,
                    None => client.serve_all().await,
                    Some(fault) => client.refuse(Failure::of_request(fault)).await,
                }
                drop(busy);
            }));
        }
    }

    /// Answers a request that cannot be served.
    async fn refuse(mut self, failure: Failure) {
        let next = self.give_up(None, &failure);
        self.leave(next).await;
    }
}

/// How long the client may be silent.
fn patience(inside: &ConnectionGuard) -> Duration {
    inside.door().route().listener.client_data_timeout
}

impl Origin {
    /// A client that has just this request.
    fn client(&self, line: Transport) -> Client {
        Client {
            line,
            alarm: Timer::new(Instant::now() + patience(&self.inside)),
            address: self.address,
            server: self.server,
            proxy: self.proxy,
            forwarded: self.forwarded.clone(),
            passed: self.passed,
            told: self.told.clone(),
            identity: self.identity.clone(),
            guest: self.guest.beside(),
            worker: Rc::clone(&self.worker),
            inside: self.inside.beside(),
            secured_for: self.secured_for,
            login: Login::default(),
            log: Recorder::default(),
            _places: None,
        }
    }

    /// Whether new requests are to go elsewhere.
    fn is_closed(&self) -> bool {
        self.inside.door().is_closed() || Client::is_astray(&self.inside, self.secured_for)
    }
}

impl Streams {
    /// The next request; `None` when the connection has ended.
    async fn next(&mut self, origin: &Origin) -> Option<Accepted> {
        poll_fn(|cx| {
            loop {
                if origin.is_closed() {
                    self.leave();
                }
                if let Poll::Ready(accepted) = self.connection.poll_accept(cx) {
                    let error = match accepted.transpose() {
                        Ok(accepted) => return Poll::Ready(accepted),
                        Err(error) => error,
                    };
                    tracing::debug!(client = %origin.address, error = %chain(&error), "a connection has ended");
                    return Poll::Ready(None);
                }
                if self.budget.is_spent() && self.until.is_none() {
                    tracing::debug!(client = %origin.address, "a client sends too many frames without content");
                    self.end(Reason::ENHANCE_YOUR_CALM);
                    continue;
                }
                let until = self.until.unwrap_or_else(|| self.idle_until(origin));
                if self.alarm.poll(until, cx).is_pending() {
                    return Poll::Pending;
                }
                if self.until.is_some() {
                    return Poll::Ready(None);
                }
                self.end(Reason::NO_ERROR);
            }
        })
        .await
    }

    /// Has the client send new requests elsewhere.
    fn leave(&mut self) {
        if !self.is_leaving {
            self.is_leaving = true;
            self.connection.graceful_shutdown();
        }
    }

    /// Ends the connection, and leaves the client some time to hear of it.
    fn end(&mut self, reason: Reason) {
        self.is_leaving = true;
        self.until = Some(Instant::now() + LINGER_TIME);
        self.connection.abrupt_shutdown(reason);
    }

    /// Until when the connection may stay if nothing happens. Requests under way have time-outs of their own, but not what they leave behind:
    /// the end of an answer that the client does not take.
    fn idle_until(&mut self, origin: &Origin) -> Instant {
        if Rc::strong_count(&origin.busy) > 1 || self.messages != self.budget.messages() {
            (self.idle_since, self.messages) = (Instant::now(), self.budget.messages());
        }
        let until = self.idle_since + patience(&origin.inside);
        let closed_until = origin.inside.door().idle_until(self.idle_since);
        closed_until.filter(|_| !self.connection.has_streams()).map_or(until, |closed| closed.min(until))
    }
}
