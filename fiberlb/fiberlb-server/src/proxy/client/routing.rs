//! Routes requests by policy, and adds forwarding headers.

use std::{io, net::IpAddr, rc::Rc, sync::Arc, time::Duration};

use fiberlb_http::{Request, Scheme, Version};
use tokio::time::{Instant, sleep};

use super::{Client, Next, PendingLogins, PendingRequest};
use crate::{
    handling::{
        ANONYMOUS, Handling, LocalResponse, PolicyDecision, forwarded_headers, with_listener_headers,
    },
    metadata::handling::{RewriteRecord, WeightedPoolRecord},
    proxy::{Failure, frontend::Route, upload::Upload},
};

const FIRST_CHECK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A response that the proxy generates instead of forwarding the request.
pub(super) struct LocalReply<R = LocalResponse> {
    pub(super) response: R,
    upload: Upload,
    /// The client may send another request.
    keep_alive: bool,
}

impl<R> LocalReply<R> {
    pub(super) fn new(response: R, upload: Upload, request: &Request<'_>) -> Self {
        let keep_alive = request.persists && request.version == Version::Http11;
        Self { response, upload, keep_alive }
    }
}

/// Adds a route's response headers to a response that no member has sent. `rewrite` is that of a policy, if any.
pub(super) fn with_route_headers(response: &[u8], route: &Route, rewrite: Option<&RewriteRecord>) -> Vec<u8> {
    let listener = &route.listener;
    let hsts = listener.tls.as_ref().map_or("", |tls| &tls.hsts);
    with_listener_headers(response, hsts, rewrite.or(listener.handling.rewrite.as_deref()))
}

/// Reads each weight once, because health checks change them concurrently.
fn choose_by_weight<T>(items: &[T], weight: impl Fn(&T) -> u32) -> Option<&T> {
    let mut total = 0;
    let mut chosen = None;
    for item in items {
        let weight = weight(item);
        total += weight;
        if weight > 0 && (weight == total || rand::random_range(0..total) < weight) {
            chosen = Some(item);
        }
    }
    chosen
}

impl Client {
    /// Rebuilds the forwarding headers if the listener's header settings have changed.
    pub(super) fn refresh_forwarded_headers(&mut self) {
        let frontend = self.guard.frontend();
        let route = self.guard.frontend().route();
        let passed_headers = route.listener.handling.passthrough;
        let tls = route.listener.tls.as_ref();
        let certificate_headers = tls.map(|tls| tls.certificate_headers()).unwrap_or_default();
        if passed_headers != self.passed_headers || certificate_headers != self.certificate_headers {
            let scheme = if self.tls_audience.is_some() { Scheme::Https } else { Scheme::Http };
            let client = self.address.ip();
            let identity = self.identity.as_deref();
            self.forwarded = forwarded_headers(
                client,
                scheme,
                frontend.port,
                passed_headers,
                identity,
                certificate_headers,
            );
            self.passed_headers = passed_headers;
            self.certificate_headers = certificate_headers.to_vec();
        }
    }

    /// Responds with 421, or to a challenge for a host that no listener serves yet. The request may be for
    /// another project, so it stays out of the access log.
    pub(super) fn misdirected(&self, request: &Request<'_>) -> Result<PendingRequest, Failure> {
        let route = self.guard.frontend().route();
        let upload = Upload::new(request, self.transport.input.bytes(), &Handling::default())?;
        let response = route.listener.handling.challenge_response(request);
        let reply = LocalReply::new(response.unwrap_or_else(LocalResponse::misdirected), upload, request);
        Ok(PendingRequest { local_reply: Some(Box::new(reply)), ..PendingRequest::new(route, request) })
    }

    /// Routes a request. Unless it needs a login, also selects a member, and sends the request if a pooled
    /// connection is available.
    pub(super) fn start_request(&self, request: &Request<'_>) -> Result<PendingRequest, Failure> {
        let listener_route = self.route_for(request);
        let handling = &listener_route.listener.handling;
        let upload = match Upload::new(request, self.transport.input.bytes(), handling) {
            Err(failure @ Failure::InvalidRequest(_)) => return Err(failure),
            result => result,
        };
        listener_route.counters.requests.add(1);
        let client = handling.client(self.address, request);
        self.log.begin(&listener_route, client, Some(request));
        // Only now, so that the access log shows which request was too large.
        let upload = upload?;
        let decision = self.route_request(request, client.ip(), &listener_route).and_then(|routing| {
            let logins = handling.check_access_rules(request, client.ip(), routing.1.as_deref())?;
            Ok((routing, logins))
        });
        let ((route, rewrite), logins) = match decision {
            Ok(decision) => decision,
            Err(response) => {
                let local_reply = Some(Box::new(LocalReply::new(response, upload, request)));
                return Ok(PendingRequest { local_reply, ..PendingRequest::new(listener_route, request) });
            }
        };
        self.login.observe(request);
        let mut pending = PendingRequest { rewrite, ..PendingRequest::new(route, request) };
        if logins.is_empty() {
            self.dispatch(request, upload, &mut pending);
        } else {
            let logins = PendingLogins::new(logins, listener_route, request, &self.head_edits(&pending));
            pending.logins = Some(Box::new(logins));
        }
        Ok(pending)
    }

    /// Selects a member for an admitted request, and sends the request if a pooled connection is available.
    pub(super) fn dispatch(&self, request: &Request<'_>, mut upload: Upload, pending: &mut PendingRequest) {
        pending.route.retries.deposit();
        pending.session = pending.route.session(self.address, request.headers());
        let mut pinned_session = pending.session;
        pinned_session.member = self.login.member().or(pinned_session.member);
        let Some(member) = pending.route.select_member(self.address, pinned_session, &[]) else { return };
        self.log.set_member(member.target.address);
        let buffer = self.transport.input.bytes();
        let take_pooled = || self.worker.take_pooled(&member, self.address, pending.is_idempotent);
        if let Some(mut transport) = self.login.take(&member).or_else(take_pooled)
            && upload
                .send_head(request, buffer, &self.forwarded, &self.head_edits(pending), &mut transport)
                .is_ok()
        {
            pending.upstream = Some(pending.new_attempt(member, transport, upload, true));
        } else {
            pending.next_member = Some(member);
        }
    }

    /// Holds a request while the pool's members are new, and it may not use them before their first check.
    pub(super) async fn wait_for_first_check(&self, pending: &mut PendingRequest) {
        let listener = &pending.route.listener;
        let Some(pool) = &listener.pool else { return };
        let deadline = Instant::now() + listener.member_connect_timeout;
        loop {
            let may_get_member = pool.members.awaits_first_check() && Instant::now() < deadline;
            pending.next_member = pending.route.select_member(self.address, pending.session, &[]);
            if pending.next_member.is_some() || !may_get_member {
                return;
            }
            sleep(FIRST_CHECK_POLL_INTERVAL).await;
        }
    }

    /// Parses the pending request again. Its head is complete, since it has been parsed once.
    pub(super) fn buffered_request(&self, route: &Route) -> Result<(Request<'_>, Upload), Failure> {
        let buffer = self.transport.input.bytes();
        let request =
            Request::read(buffer, 0).map_err(Failure::InvalidRequest)?.ok_or(Failure::ClientTimeout)?;
        let upload = Upload::new(&request, buffer, &route.listener.handling)?;
        Ok((request, upload))
    }

    /// Applies the listener's allowlist, limits and L7 policies. Returns the request's route and rewrite, or
    /// the response to send instead.
    fn route_request(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        route: &Rc<Route>,
    ) -> Result<(Rc<Route>, Option<Arc<RewriteRecord>>), LocalResponse> {
        let handling = &route.listener.handling;
        if let Some(response) = handling.challenge_response(request) {
            return Err(response);
        }
        if let Some(entry) = &handling.access {
            // The rules may have changed since the client connected.
            if !entry.allows(client) {
                return Err(LocalResponse::forbidden());
            }
            if self.guest.is_over_limit || !entry.admit_request(client) {
                return Err(LocalResponse::too_many_requests());
            }
        }
        let identity = self.identity.as_deref().unwrap_or(&ANONYMOUS);
        let policies = handling.policies.as_ref();
        match policies
            .and_then(|policies| policies.evaluate(request.host, request.target, request.headers(), identity))
        {
            Some(PolicyDecision::Respond(response)) => Err(response),
            _ if handling.is_ambiguous(request.target) => Err(LocalResponse::ambiguous_path()),
            None => Ok((Rc::clone(route), handling.rewrite.clone())),
            Some(PolicyDecision::Pool(pool)) => {
                Ok((Rc::clone(route.policy_routes.get(&pool).unwrap_or(route)), handling.rewrite.clone()))
            }
            Some(PolicyDecision::Split(pools, rewrite)) => {
                Ok((Rc::clone(self.select_weighted_pool(request, route, pools).unwrap_or(route)), rewrite))
            }
        }
    }

    /// The pool in which the client has a session, or else a random one by weight. Pools without an eligible
    /// member are skipped, unless all are.
    fn select_weighted_pool<'r>(
        &self,
        request: &Request<'_>,
        route: &'r Route,
        pools: &[WeightedPoolRecord],
    ) -> Option<&'r Rc<Route>> {
        let has_session = |route: &&Rc<Route>| {
            let member =
                self.login.member().or_else(|| route.session(self.address, request.headers()).member);
            route
                .listener
                .pool
                .as_ref()
                .zip(member)
                .is_some_and(|(pool, member)| pool.members.sticky_member(member, &[]).is_some())
        };
        let sticky = pools.iter().filter_map(|share| route.policy_routes.get(&share.pool)).find(has_session);
        sticky.or_else(|| {
            let weight = |share: &WeightedPoolRecord| {
                let pool =
                    route.policy_routes.get(&share.pool).and_then(|route| route.listener.pool.as_ref());
                if pool.is_some_and(|pool| pool.members.has_eligible_members()) { share.weight } else { 0 }
            };
            let share = match pools {
                [only] => only,
                _ => choose_by_weight(pools, weight).or_else(|| pools.first())?,
            };
            route.policy_routes.get(&share.pool)
        })
    }

    /// Sends a local reply. The connection is kept alive only if the whole request has been received.
    pub(super) fn send_local_reply(&mut self, pending: &PendingRequest, reply: LocalReply) -> Next {
        let response = &reply.response;
        let keeps_client = self.keeps_client(&reply);
        pending.route.counters.record_response(response.status);
        self.log.set_status(response.status);
        let encoded = response.to_http1(pending.is_head, keeps_client);
        let encoded = with_route_headers(encoded.as_bytes(), &pending.route, pending.rewrite.as_deref());
        let written = self.transport.reply(response.status, response.message(), &encoded);
        self.finish_reply(pending, reply, keeps_client, written)
    }

    /// Whether the connection stays open after this reply.
    pub(super) fn keeps_client<R>(&self, reply: &LocalReply<R>) -> bool {
        reply.keep_alive
            && reply.upload.is_received()
            && !self.guest.is_over_limit
            && !self.guard.frontend().is_closed()
    }

    /// Decides what follows a reply that has been written.
    pub(super) fn finish_reply<R>(
        &mut self,
        pending: &PendingRequest,
        reply: LocalReply<R>,
        keeps_client: bool,
        written: io::Result<()>,
    ) -> Next {
        match written {
            Ok(()) if keeps_client && self.transport.is_flushed() => {
                pending.route.counters.record_traffic(self.transport.take_traffic());
                reply.upload.finish(&mut self.transport.input);
                Next::Request
            }
            Ok(()) => Next::Linger,
            Err(_disconnected) => Next::Close,
        }
    }
}
