//! Handles requests whose `Host` belongs to a different listener than their connection.
//!
//! A plaintext connection moves to that listener, because proxies reuse connections across hosts. Browsers reuse a
//! TLS connection for all names of its certificate. It moves if the listener has the same project and TLS
//! settings. Otherwise the client gets 421 and opens a new one (RFC 9110 section 15.5.20).

use std::rc::Rc;

use fiberlb_http::Request;

use super::{Client, ConnectionAuth};
use crate::{
    handling::ClientPermit,
    proxy::{Failure, Frontend, Route},
};

impl Client {
    /// The frontend to which this connection can move for a request.
    pub(super) fn frontend_for(&self, request: &Request<'_>) -> Option<Rc<Frontend>> {
        if self.guard.frontend().route().listener.handling.challenge_response(request).is_some() {
            return None;
        }
        let host = request.host;
        // A PROXY header could name any address.
        let at_address =
            self.worker.routers.borrow().get(&self.server).filter(|_| self.proxy.is_none()).cloned();
        let listener = at_address.or_else(|| self.guard.frontend().router().clone())?.select(host)?;
        let frontend = self.worker.frontend(listener)?;
        let listener = &frontend.route().listener;
        let is_plaintext = self.tls_audience.is_none() && listener.tls.is_none() && !listener.is_tcp;
        let current = &self.guard.frontend().route().listener;
        let shares_tls = current.tenant.project == listener.tenant.project
            && current
                .tls
                .as_ref()
                .zip(listener.tls.as_ref())
                .is_some_and(|(own, other)| own.can_serve(other, host));
        // An address from a PROXY header is valid only for listeners that trust that proxy.
        let accepts_peer = match self.proxy {
            Some(proxy) => listener.is_proxy(proxy),
            None => !listener.is_proxy(self.address.ip()),
        };
        let is_reachable = !listener.tenant.is_foreign(self.server.ip());
        ((is_plaintext || shares_tls) && accepts_peer && is_reachable && frontend.serves(host))
            .then_some(frontend)
    }

    /// The route of the connection's listener. If that would redirect a request which a trusted proxy has received
    /// over HTTPS, the route of the HTTPS listener, with its rules and policies.
    pub(super) fn route_for(&self, request: &Request<'_>) -> Rc<Route> {
        let route = self.guard.frontend().route();
        let handling = &route.listener.handling;
        let peer = self.address.ip();
        let https_route = handling
            .https_listener
            .filter(|_| {
                handling.is_forwarded_https(peer, request) && handling.challenge_response(request).is_none()
            })
            .and_then(|listener| self.worker.frontend(listener))
            .filter(|frontend| frontend.serves(request.host))
            .map(|frontend| frontend.route())
            .filter(|https| https.listener.handling.is_forwarded_https(peer, request));
        https_route.unwrap_or(route)
    }

    /// Moves the connection to `frontend`, applying the same access rules and limits as for a new connection.
    pub(super) fn move_to(&mut self, frontend: &Rc<Frontend>) -> Result<(), Failure> {
        self.guard = frontend.register_connection();
        self.login = ConnectionAuth::default();
        self._permits = None;
        let route = frontend.route();
        let listener = &route.listener;
        self.tls_audience = listener.tls.as_ref().map(|tls| tls.audience);
        let limits = &self.worker.process_limit;
        self.guest = listener.handling.admit(self.address.ip()).unwrap_or_else(ClientPermit::refused);
        self._permits = Some([
            route.connection_limit.try_acquire(frontend.connections_max()).ok_or(Failure::ConnectionLimit)?,
            listener
                .tenant
                .connections
                .try_acquire(limits.project_budget(listener))
                .ok_or(Failure::ProjectBudget)?,
            limits.try_acquire().ok_or(Failure::ConnectionLimit)?,
        ]);
        route.counters.connections.add(1);
        Ok(())
    }
}
