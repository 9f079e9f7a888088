//! Serves one client connection: reads its requests in order and routes each to a member.

mod close;
mod connection_auth;
mod hosts;
mod login;
mod routing;
mod streams;
mod tls;

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use fiberlb_balance::{LoadGuard, Member};
use fiberlb_http::{Forwarded, Request, RequestSummary, Scheme};
use tokio::{
    net::TcpStream,
    task::spawn_local,
    time::{Instant, timeout},
};
use uuid::Uuid;

use self::connection_auth::ConnectionAuth;
use self::{login::PendingLogins, routing::LocalReply};
use super::{
    WorkerContext,
    compression::Acceptance,
    connection_limit::ConnectionPermit,
    exchange::{Download, Exchange, Outcome, WaitState},
    failure::Failure,
    frontend::{ConnectionGuard, Route},
    timer::Timer,
    transport::Transport,
    tunnel,
    upload::Upload,
};
use crate::{
    access_log::Recorder,
    handling::{ClientPermit, Grant, HeadEdits, Identity},
    metadata::{
        handling::{PassthroughHeaders, RewriteRecord},
        tls::CertificateHeader,
    },
    persistence::Session,
    plan::Target,
    proxy_protocol::AddressPair,
};

/// The maximum time from the first to the last byte of a request head, even if the listener's timeout is
/// longer.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of members tried for one request.
const ATTEMPTS_MAX: usize = 4;
/// How long a closing connection keeps discarding the client's data.
const LINGER_TIME: Duration = Duration::from_secs(2);

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Client {
    transport: Transport,
    timer: Timer,
    address: SocketAddr,
    /// The address that the client connected to.
    server: SocketAddr,
    /// The peer that named the client in a PROXY header.
    proxy: Option<IpAddr>,
    forwarded: Forwarded,
    /// The forwarding headers that are passed through from the client, and so omitted from `forwarded`.
    passed_headers: PassthroughHeaders,
    /// The client certificate headers included in `forwarded`.
    certificate_headers: Vec<CertificateHeader>,
    /// `None` if no client certificate was requested.
    identity: Option<Rc<Identity>>,
    guest: ClientPermit,
    worker: Rc<WorkerContext>,
    guard: ConnectionGuard,
    /// The [`Tls::audience`](crate::tls::Tls::audience) for which the client completed its TLS handshake.
    tls_audience: Option<Uuid>,
    login: ConnectionAuth,
    log: Recorder,
    /// Permits of the connection limits. `None` for an HTTP/2 stream, which its connection's permits cover.
    _permits: Option<[ConnectionPermit; 3]>,
}

/// What to do with a client connection after a request.
enum Next {
    Request,
    /// Close, but first drain any data that the client is still sending.
    Linger,
    Close,
}

/// The state of a request across all attempts to forward it.
struct PendingRequest {
    route: Rc<Route>,
    rewrite: Option<Arc<RewriteRecord>>,
    /// Set if the proxy responds itself instead of forwarding the request.
    local_reply: Option<Box<LocalReply>>,
    /// The logins that the request must pass before a member is selected.
    logins: Option<Box<PendingLogins>>,
    grant: Option<Box<Grant>>,
    session: Session,
    summary: RequestSummary,
    /// `None` if the listener does not compress.
    acceptance: Option<Acceptance>,
    is_head: bool,
    is_idempotent: bool,
    /// The method is safe, so the request may be retried while the first member is still processing it. A
    /// mutating request could take effect there much later and overwrite the client's newer changes.
    is_safe: bool,
    expects_continue: bool,
    /// The current attempt, if the request has already been sent.
    upstream: Option<UpstreamRequest>,
    /// The member selected for the next attempt.
    next_member: Option<LoadGuard<Target>>,
    /// The IDs of the members that have failed this request.
    failed_members: Vec<u128>,
    /// Set once a member has received the request without responding.
    unanswered: Option<UnansweredAttempt>,
}

/// The first member that received a request without responding. The request itself may be what breaks
/// members, so only one more is tried.
struct UnansweredAttempt {
    member: u128,
    /// The response timeout for the second member. It is shortened after a timeout, because the client has
    /// already waited long.
    response_timeout: Duration,
}

/// A request that has been sent to a member.
struct UpstreamRequest {
    member: LoadGuard<Target>,
    transport: Transport,
    upload: Upload,
    download: Download,
    waits: WaitState,
    /// The connection had served another request before.
    is_reused: bool,
}

impl Client {
    /// Wraps a connection that a frontend has accepted.
    pub(crate) fn new(
        stream: TcpStream,
        AddressPair { client: address, server }: AddressPair,
        guard: ConnectionGuard,
        guest: ClientPermit,
        permits: [ConnectionPermit; 3],
        worker: Rc<WorkerContext>,
    ) -> Self {
        let route = guard.frontend().route();
        route.counters.connections.add(1);
        Self {
            transport: Transport::new(stream, &worker.buffers),
            timer: Timer::new(Instant::now() + route.listener.client_data_timeout),
            address,
            server,
            proxy: None,
            forwarded: Forwarded::new(address.ip(), Scheme::Http, guard.frontend().port),
            passed_headers: PassthroughHeaders::default(),
            certificate_headers: Vec::new(),
            identity: None,
            guest,
            worker,
            guard,
            tls_audience: None,
            login: ConnectionAuth::default(),
            log: Recorder::default(),
            _permits: Some(permits),
        }
    }

    /// Serves the client until its connection ends.
    pub(crate) async fn run(mut self, proxy: Option<IpAddr>) {
        self.proxy = proxy;
        self.guard.register_waker().await;
        let Some(mut client) = self.accept_tls().await else { return };
        match client.is_http2().await {
            // Use a new task, because this one would hold the memory for HTTP/1.1 state until the connection
            // closes.
            Ok(true) => drop(spawn_local(client.serve_streams())),
            Ok(false) => client.serve_requests().await,
            Err(next) => client.close_connection(next).await,
        }
    }

    async fn serve_requests(&mut self) {
        loop {
            let next = match self.receive().await {
                Ok(pending) => self.serve(pending).await,
                Err(next) => next,
            };
            if !matches!(next, Next::Request) {
                return self.close_connection(next).await;
            }
            self.log.finish(self.transport.total_traffic());
        }
    }

    async fn close_connection(&mut self, next: Next) {
        self.log.finish(self.transport.total_traffic());
        match next {
            Next::Linger => self.linger().await,
            Next::Close if self.transport.needs_close_notify() => self.send_close_notify().await,
            Next::Request | Next::Close => {}
        }
    }

    /// Reads the next request, and sends it to a member immediately if a pooled connection is available.
    async fn receive(&mut self) -> Result<PendingRequest, Next> {
        let read_timeout = self.guard.frontend().route().listener.client_data_timeout;
        if self.transport.input.is_empty() {
            self.wait_for_data(Instant::now(), read_timeout).await?;
        }
        let mut scanned_bytes = 0;
        let mut since = None;
        loop {
            if Self::is_stale(&self.guard, self.tls_audience) {
                return Err(Next::Linger);
            }
            self.refresh_forwarded_headers();
            let result = match Request::read(self.transport.input.bytes(), scanned_bytes) {
                Ok(Some(request)) if self.guard.frontend().serves(request.host) => {
                    self.start_request(&request)
                }
                Ok(Some(request)) => match self.frontend_for(&request) {
                    Some(frontend) => {
                        self.move_to(&frontend).map_err(|failure| self.fail_request(None, &failure))?;
                        self.guard.register_waker().await;
                        continue;
                    }
                    None => self.misdirected(&request),
                },
                Ok(None) => {
                    scanned_bytes = self.transport.input.bytes().len();
                    let since = *since.get_or_insert_with(Instant::now);
                    self.wait_for_data(since, read_timeout.min(HEAD_TIMEOUT)).await?;
                    continue;
                }
                Err(error) => Err(Failure::InvalidRequest(error)),
            };
            return result.map_err(|failure| self.fail_request(None, &failure));
        }
    }

    /// Waits for more data from the client, until `read_timeout` after `since`.
    async fn wait_for_data(&mut self, since: Instant, read_timeout: Duration) -> Result<(), Next> {
        let transport = &mut self.transport;
        let timer = &mut self.timer;
        let frontend = self.guard.frontend();
        let is_idle = transport.input.is_empty();
        let read = poll_fn(|cx| {
            if let Poll::Ready(read) = transport.poll_fill(cx) {
                return Poll::Ready(read.map_err(Failure::from_client_error));
            }
            let deadline = since + read_timeout;
            let idle_deadline = frontend.drain_deadline(since).filter(|_| is_idle);
            let earliest = idle_deadline.map_or(deadline, |idle_deadline| idle_deadline.min(deadline));
            timer.poll(earliest, cx).map(|()| Err(Failure::ClientTimeout))
        });
        match read.await {
            Ok(0) | Err(_) if is_idle => Err(Next::Close),
            Ok(0) => Err(self.fail_request(None, &Failure::ClientGone(io::ErrorKind::UnexpectedEof.into()))),
            Ok(_) => Ok(()),
            Err(failure) => Err(self.fail_request(None, &failure)),
        }
    }

    /// Serves a request, retrying on other members where allowed.
    async fn serve(&mut self, mut pending: PendingRequest) -> Next {
        if let Some(local_reply) = pending.local_reply.take() {
            return self.send_local_reply(&pending, *local_reply);
        }
        if let Some(logins) = pending.logins.take()
            && let Err(next) = Box::pin(self.log_in(&mut pending, logins)).await
        {
            return next;
        }
        if pending.upstream.is_none() && pending.next_member.is_none() {
            Box::pin(self.wait_for_first_check(&mut pending)).await;
        }
        loop {
            let mut upstream = match self.send(&mut pending).await {
                Ok(upstream) => upstream,
                Err(failure) => return self.fail_request(Some(&pending), &failure),
            };
            let response_timeout = pending.route.listener.member_data_timeout;
            let exchange = Exchange {
                client: &mut self.transport,
                member: &mut upstream.transport,
                upload: &mut upstream.upload,
                download: &mut upstream.download,
                frontend: self.guard.frontend(),
                route: &pending.route,
                rewrite: pending.rewrite.as_deref(),
                set_cookies: pending.grant.as_ref().map_or("", |grant| &grant.set_cookies),
                log: &self.log,
                session: pending.session,
                pool_member: &upstream.member,
                summary: pending.summary,
                acceptance: pending.acceptance,
                expects_continue: &mut pending.expects_continue,
                response_timeout: pending
                    .unanswered
                    .as_ref()
                    .map_or(response_timeout, |unanswered| unanswered.response_timeout),
                waits: &mut upstream.waits,
            };
            let failure = match exchange.run(&mut self.timer).await {
                Ok(Outcome::Completed) => return self.finish(&pending.route, upstream).await,
                Ok(Outcome::MemberDown) => {
                    self.fail_over(&mut pending, upstream);
                    continue;
                }
                Err(failure) => failure,
            };
            if upstream.download.is_head_forwarded() {
                self.record_member_failure(&pending.route, &upstream.member, &failure);
                return self.abort_response(&pending.route, &failure);
            }
            if let Err(failure) = self.prepare_retry(&mut pending, upstream, failure) {
                return self.fail_request(Some(&pending), &failure);
            }
        }
    }

    /// Sends a request to the selected member, failing over to others if it is unreachable.
    async fn send(&mut self, pending: &mut PendingRequest) -> Result<UpstreamRequest, Failure> {
        if let Some(upstream) = pending.upstream.take() {
            return Ok(upstream);
        }
        loop {
            let member = pending.next_member.take().ok_or(Failure::NoMember)?;
            self.log.set_member(member.target.address);
            match self.connect_and_send(pending, &member).await {
                Ok((transport, upload)) => return Ok(pending.new_attempt(member, transport, upload, false)),
                Err(failure) => {
                    self.record_member_failure(&pending.route, &member, &failure);
                    self.select_next_member(pending, &member, failure)?;
                }
            }
        }
    }

    /// Connects to a member and sends the buffered request, unless the client cancels it first.
    async fn connect_and_send(
        &mut self,
        pending: &PendingRequest,
        member: &Member<Target>,
    ) -> Result<(Transport, Upload), Failure> {
        let client = &mut self.transport;
        let connect_timeout = pending.route.listener.member_connect_timeout;
        let addresses = AddressPair { client: self.address, server: self.server };
        let mut connecting = pin!(timeout(connect_timeout, self.worker.connect(member, addresses)));
        let connected = poll_fn(|cx| {
            if let Poll::Ready(Err(error)) = client.poll_write(&[], cx) {
                return Poll::Ready(Err(Failure::from_client_error(error)));
            }
            connecting.as_mut().poll(cx).map(|connected| match connected {
                Ok(connected) => connected.map_err(Failure::from_connect_error),
                Err(_elapsed) => Err(Failure::ConnectTimeout),
            })
        });
        let mut transport = connected.await?;
        let buffer = self.transport.input.bytes();
        let (request, mut upload) = self.buffered_request(&pending.route)?;
        upload
            .send_head(&request, buffer, &self.forwarded, &self.head_edits(pending), &mut transport)
            .map_err(Failure::from_connect_error)?;
        Ok((transport, upload))
    }

    /// Moves a request to a healthy member after its member was marked down without responding. If that is
    /// not possible, the request keeps waiting.
    fn fail_over(&self, pending: &mut PendingRequest, mut upstream: UpstreamRequest) {
        pending.failed_members.push(upstream.member.id);
        let replacement = pending.route.select_member(self.address, pending.session, &pending.failed_members);
        match replacement.filter(|replacement| !replacement.is_down() && pending.route.retries.try_withdraw())
        {
            Some(replacement) => {
                pending.route.counters.retries.add(1);
                pending.record_unanswered(upstream.member.id, false);
                pending.next_member = Some(replacement);
            }
            None => {
                pending.failed_members.pop();
                upstream.waits.disable_failover();
                pending.upstream = Some(upstream);
            }
        }
    }

    /// Prepares to retry a request that failed before any response reached the client. Returns the failure if
    /// a retry is not allowed.
    fn prepare_retry(
        &self,
        pending: &mut PendingRequest,
        upstream: UpstreamRequest,
        failure: Failure,
    ) -> Result<(), Failure> {
        let has_no_response = !upstream.download.has_started;
        let has_timed_out = matches!(failure, Failure::MemberTimeout);
        let may_fail_over = pending.may_fail_over(upstream.member.id) && (pending.is_safe || !has_timed_out);
        let is_harmless = failure.is_unprocessed() || may_fail_over;
        let may_retry = has_no_response && upstream.upload.is_replayable() && is_harmless;
        if !failure.is_unprocessed() {
            pending.record_unanswered(upstream.member.id, has_timed_out);
        }
        if upstream.is_reused && has_no_response && matches!(failure, Failure::MemberGone(_)) {
            // The member closed an idle connection just as it was reused. This does not count against its
            // health.
            pending.next_member = may_retry.then_some(upstream.member);
            return if may_retry { Ok(()) } else { Err(failure) };
        }
        self.record_member_failure(&pending.route, &upstream.member, &failure);
        if may_retry { self.select_next_member(pending, &upstream.member, failure) } else { Err(failure) }
    }

    /// Selects another member after `member` failed. Returns the failure, without spending retry budget, if a
    /// retry is not allowed or no member is left.
    fn select_next_member(
        &self,
        pending: &mut PendingRequest,
        member: &Member<Target>,
        failure: Failure,
    ) -> Result<(), Failure> {
        pending.failed_members.push(member.id);
        if !failure.is_member_fault() || pending.failed_members.len() >= ATTEMPTS_MAX {
            return Err(failure);
        }
        let replacement = pending.route.select_member(self.address, pending.session, &pending.failed_members);
        pending.next_member = replacement.filter(|_member| pending.route.retries.try_withdraw());
        if pending.next_member.is_none() {
            return Err(failure);
        }
        pending.route.counters.retries.add(1);
        Ok(())
    }

    fn head_edits<'a>(&self, pending: &'a PendingRequest) -> HeadEdits<'a> {
        HeadEdits {
            handling: &pending.route.listener.handling,
            rewrite: pending.rewrite.as_deref(),
            grant: pending.grant.as_deref(),
            peer: self.address,
            is_tls: self.tls_audience.is_some(),
            port: self.guard.frontend().port,
        }
    }

    fn record_member_failure(&self, route: &Route, member: &Member<Target>, failure: &Failure) {
        if failure.is_member_fault() {
            self.worker.record_member_failure(route, member, failure);
        }
    }

    /// Decides whether to reuse the client and member connections once the response has been forwarded.
    async fn finish(&mut self, route: &Route, upstream: UpstreamRequest) -> Next {
        let UpstreamRequest { member, transport: mut member_transport, mut upload, download, .. } = upstream;
        if let Some(pool) = &route.listener.pool {
            pool.members.answered(&member);
        }
        if download.is_tunnel {
            // Data that is already buffered goes through the tunnel first.
            upload.discard_forwarded(&mut self.transport.input);
            tunnel::run(&mut self.transport, &mut member_transport, &member, route, &mut self.timer).await;
            return Next::Close;
        }
        let is_received = upload.is_received();
        let is_forwarded = upload.is_forwarded();
        upload.finish(&mut self.transport.input);
        if download.keeps_member
            && is_forwarded
            && member_transport.is_flushed()
            && member_transport.input.is_empty()
        {
            match self.login.has_started() && !member.target.is_http2 {
                true => self.login.pin_connection(&member, member_transport),
                false => self.worker.return_to_pool(&member, self.address, member_transport),
            }
        } else if member_transport.is_idle() {
            // Reset the connection: closing first would hold an ephemeral port in `TIME_WAIT` for a minute.
            member_transport.abort();
        }
        match (is_received, download.keeps_client) {
            (true, true) => Next::Request,
            // Closing with unread data makes the kernel send a reset, and the client could lose the end of
            // the response.
            (true, false) if self.transport.is_idle() => Next::Close,
            _ => Next::Linger,
        }
    }
}

impl PendingRequest {
    fn new(route: Rc<Route>, request: &Request<'_>) -> Self {
        Self {
            acceptance: route.listener.handling.compresses.then(|| Acceptance::of(request)),
            route,
            local_reply: None,
            logins: None,
            grant: None,
            rewrite: None,
            session: Session::default(),
            summary: request.summary(),
            is_head: request.method == "HEAD",
            is_idempotent: request.is_idempotent(),
            is_safe: request.is_safe(),
            expects_continue: request.expects_continue,
            upstream: None,
            next_member: None,
            failed_members: Vec::new(),
            unanswered: None,
        }
    }

    /// Creates the state of an attempt that has been written to `member`.
    fn new_attempt(
        &self,
        member: LoadGuard<Target>,
        transport: Transport,
        upload: Upload,
        is_reused: bool,
    ) -> UpstreamRequest {
        // If too few members are up, requests also go to members that are marked down.
        let may_move = self.is_safe && self.may_fail_over(member.id) && !member.is_down();
        let waits = WaitState::new(may_move);
        UpstreamRequest { member, transport, upload, download: Download::default(), waits, is_reused }
    }

    /// Whether another member may be tried if `member` received the request and does not respond.
    fn may_fail_over(&self, member: u128) -> bool {
        self.is_idempotent && self.unanswered.as_ref().is_none_or(|unanswered| unanswered.member == member)
    }

    /// Records that `member` did not respond, and sets the timeout for the next attempt.
    fn record_unanswered(&mut self, member: u128, has_timed_out: bool) {
        let listener = &self.route.listener;
        let data_timeout = listener.member_data_timeout;
        let response_timeout =
            if has_timed_out { data_timeout.min(listener.member_connect_timeout) } else { data_timeout };
        let unanswered = self.unanswered.get_or_insert(UnansweredAttempt { member, response_timeout });
        unanswered.response_timeout = unanswered.response_timeout.min(response_timeout);
    }
}
