//! Routes requests by policy, and adds forwarding headers.

use std::{net::IpAddr, rc::Rc, sync::Arc};

use fiberlb_http::{Request, Scheme, Version};
use rand::seq::IndexedRandom as _;

use super::{Client, Next, PendingRequest};
use crate::{
    handling::{ANONYMOUS, LocalResponse, PolicyDecision, forwarded_headers},
    metadata::handling::{RewriteRecord, WeightedPoolRecord},
    proxy::{frontend::Route, upload::Upload},
};

/// A response that the proxy generates instead of forwarding the request.
pub(super) struct LocalReply {
    response: LocalResponse,
    upload: Upload,
    /// The client may send another request.
    keep_alive: bool,
}

impl LocalReply {
    pub(super) fn new(response: LocalResponse, upload: Upload, request: &Request<'_>) -> Self {
        let keep_alive = request.persists && request.version == Version::Http11;
        Self { response, upload, keep_alive }
    }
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

    /// Applies access rules and L7 policies. Returns the request's route and rewrite, or the response to send
    /// instead.
    pub(super) fn route_request(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        route: &Rc<Route>,
    ) -> Result<(Rc<Route>, Option<Arc<RewriteRecord>>), LocalResponse> {
        let handling = &route.listener.handling;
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

    /// The pool in which the client has a session, or else a random one by weight.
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
            let share = pools.choose_weighted(&mut rand::rng(), |share| share.weight).ok()?;
            route.policy_routes.get(&share.pool)
        })
    }

    /// Sends a local reply. The connection is kept alive only if the whole request has been received.
    pub(super) fn send_local_reply(&mut self, pending: &PendingRequest, reply: LocalReply) -> Next {
        let LocalReply { response, upload, keep_alive } = reply;
        let counters = &pending.route.counters;
        let keeps_client = keep_alive
            && upload.is_received()
            && !self.guest.is_over_limit
            && !self.guard.frontend().is_closed();
        counters.record_response(response.status);
        self.log.set_status(response.status);
        let encoded = response.to_http1(pending.is_head, keeps_client);
        match self.transport.reply(response.status, response.message(), encoded.as_bytes()) {
            Ok(()) if keeps_client && self.transport.is_flushed() => {
                counters.record_traffic(self.transport.take_traffic());
                upload.finish(&mut self.transport.input);
                Next::Request
            }
            Ok(()) => Next::Linger,
            Err(_disconnected) => Next::Close,
        }
    }
}
