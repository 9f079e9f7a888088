//! Routes requests by policy, and adds forwarding headers.

use std::rc::Rc;

use fiberlb_http::{Request, Scheme, Version};

use super::{Client, Next, Trial};
use crate::{
    handling::{LocalResponse, NOBODY, Way, forwarded},
    proxy::{frontend::Route, upload::Upload},
};

/// What a client gets in place of a member's answer.
pub(super) struct ForwardedInfo {
    notice: LocalResponse,
    upload: Upload,
    /// The client may send another request.
    persists: bool,
}

impl ForwardedInfo {
    pub(super) fn new(notice: LocalResponse, upload: Upload, request: &Request<'_>) -> Self {
        let persists = request.persists && request.version == Version::Http11;
        Self { notice, upload, persists }
    }
}

impl Client {
    /// Has members told from now on what the listener wants them to be told.
    pub(super) fn heed_headers(&mut self) {
        let (door, route) = (self.inside.door(), self.inside.door().route());
        let (passed, tls) = (route.listener.handling.passed, route.listener.tls.as_ref());
        let told = tls.map(|tls| tls.told()).unwrap_or_default();
        if passed != self.passed || told != self.told {
            let scheme = if self.secured_for.is_some() { Scheme::Https } else { Scheme::Http };
            let (client, identity) = (self.address.ip(), self.identity.as_deref());
            self.forwarded = forwarded(client, scheme, door.port, passed, identity, told);
            (self.passed, self.told) = (passed, told.to_vec());
        }
    }

    /// Where a request goes that has come by this route.
    ///
    /// # Errors
    /// What the client gets instead.
    pub(super) fn way(&self, request: &Request<'_>, route: &Rc<Route>) -> Result<Rc<Route>, LocalResponse> {
        let (handling, client) = (&route.listener.handling, self.address.ip());
        if let Some(entry) = &handling.entry {
            // The rules may have changed since it has connected.
            if !entry.allows(client) {
                return Err(LocalResponse::forbidden());
            }
            if self.guest.is_surplus || !entry.takes_request(client) {
                return Err(LocalResponse::too_many());
            }
        }
        let Some(policies) = &handling.policies else { return Ok(Rc::clone(route)) };
        let identity = self.identity.as_deref().unwrap_or(&NOBODY);
        match policies.way(request.host, request.target, request.headers(), identity) {
            None => Ok(Rc::clone(route)),
            Some(Way::Pool(pool)) => Ok(Rc::clone(route.others.get(&pool).unwrap_or(route))),
            Some(Way::Notice(notice)) => Err(notice),
        }
    }

    /// Answers in place of a member. The connection goes on if all of the request has arrived.
    pub(super) fn tell(&mut self, trial: &Trial, told: ForwardedInfo) -> Next {
        let ForwardedInfo { notice, upload, persists } = told;
        let counters = &trial.route.counters;
        let keeps_client =
            persists && upload.has_arrived() && !self.guest.is_surplus && !self.inside.door().is_closed();
        counters.answered(notice.status);
        let answer = notice.written(trial.is_head, keeps_client);
        match self.line.reply(notice.status, notice.words(), answer.as_bytes()) {
            Ok(()) if keeps_client && self.line.is_sent() => {
                counters.passed(self.line.take_traffic());
                upload.finish(&mut self.line.input);
                Next::Request
            }
            Ok(()) => Next::Linger,
            Err(_gone) => Next::Close,
        }
    }
}
