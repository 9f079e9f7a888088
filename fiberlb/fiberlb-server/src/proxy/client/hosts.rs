//! Requests whose `Host` belongs to another listener than their connection.
//!
//! A plaintext connection moves to that listener, because proxies reuse connections across hosts. A TLS
//! connection was authenticated for one listener, so the client gets 421 and opens a new one (RFC 9110
//! section 15.5.20).

use std::rc::Rc;

use super::{Client, Login};
use crate::{
    handling::Guest,
    proxy::{Failure, Frontend},
};

impl Client {
    /// The frontend to which this connection can move for a host.
    pub(super) fn frontend_for(&self, host: &str) -> Option<Rc<Frontend>> {
        let listener = self.inside.door().router.borrow().as_ref()?.select(host)?;
        let frontend = self.worker.frontend(listener)?;
        let listener = &frontend.route().listener;
        let is_plaintext = self.secured_for.is_none() && listener.tls.is_none() && !listener.is_tcp;
        // An address from a PROXY header holds only where that proxy is trusted.
        let accepts_peer = match self.proxy {
            Some(proxy) => listener.is_proxy(proxy),
            None => !listener.is_proxy(self.address.ip()),
        };
        let is_reachable = !listener.tenant.is_foreign(self.server.ip());
        (is_plaintext && accepts_peer && is_reachable && frontend.serves(host)).then_some(frontend)
    }

    /// Moves the connection, with the checks and charges of a new one.
    pub(super) fn move_to(&mut self, frontend: &Rc<Frontend>) -> Result<(), Failure> {
        self.inside = frontend.enter();
        self.login = Login::default();
        self._places = None;
        let route = frontend.route();
        let listener = &route.listener;
        let limits = &self.worker.house;
        self.guest = listener.handling.enter(self.address.ip()).unwrap_or_else(Guest::refused);
        self._places = Some([
            route.room.try_enter(frontend.places()).ok_or(Failure::ConnectionLimit)?,
            listener.tenant.room.try_enter(limits.share(listener)).ok_or(Failure::ProjectBudget)?,
            limits.try_enter().ok_or(Failure::ConnectionLimit)?,
        ]);
        route.counters.connections.add(1);
        Ok(())
    }
}
