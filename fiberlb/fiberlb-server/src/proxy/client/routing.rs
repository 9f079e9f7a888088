//! Routes requests by policy, and adds forwarding headers.

use std::{net::IpAddr, rc::Rc, sync::Arc};

use fiberlb_http::{Request, Scheme, Version};
use rand::seq::IndexedRandom as _;

use super::{Client, Next, Trial};
use crate::{
    handling::{LocalResponse, NOBODY, Way, forwarded},
    metadata::handling::{RewriteRecord, WeightedPoolRecord},
    proxy::{frontend::Route, upload::Upload},
};

/// What a client gets in place of a member's answer.
pub(super) struct LocalReply {
    notice: LocalResponse,
    upload: Upload,
    /// The client may send another request.
    persists: bool,
}

impl LocalReply {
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
    pub(super) fn way(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        route: &Rc<Route>,
    ) -> Result<(Rc<Route>, Option<Arc<RewriteRecord>>), LocalResponse> {
        let handling = &route.listener.handling;
        if let Some(entry) = &handling.entry {
            // The rules may have changed since it has connected.
            if !entry.allows(client) {
                return Err(LocalResponse::forbidden());
            }
            if self.guest.is_surplus || !entry.takes_request(client) {
                return Err(LocalResponse::too_many());
            }
        }
        let identity = self.identity.as_deref().unwrap_or(&NOBODY);
        let policies = handling.policies.as_ref();
        match policies
            .and_then(|policies| policies.way(request.host, request.target, request.headers(), identity))
        {
            Some(Way::Notice(notice)) => Err(notice),
            _ if handling.is_ambiguous(request.target) => Err(LocalResponse::ambiguous_path()),
            None => Ok((Rc::clone(route), handling.rewrite.clone())),
            Some(Way::Pool(pool)) => {
                Ok((Rc::clone(route.others.get(&pool).unwrap_or(route)), handling.rewrite.clone()))
            }
            Some(Way::Split(pools, rewrite)) => {
                Ok((Rc::clone(self.split(request, route, pools).unwrap_or(route)), rewrite))
            }
        }
    }

    /// The pool in which the client has a session, or else a random one by weight.
    fn split<'r>(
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
                .is_some_and(|(pool, member)| pool.members.known(member, &[]).is_some())
        };
        let sticky = pools.iter().filter_map(|share| route.others.get(&share.pool)).find(has_session);
        sticky.or_else(|| {
            route.others.get(&pools.choose_weighted(&mut rand::rng(), |share| share.weight).ok()?.pool)
        })
    }

    /// Answers in place of a member. The connection goes on if all of the request has arrived.
    pub(super) fn tell(&mut self, trial: &Trial, told: LocalReply) -> Next {
        let LocalReply { notice, upload, persists } = told;
        let counters = &trial.route.counters;
        let keeps_client =
            persists && upload.has_arrived() && !self.guest.is_surplus && !self.inside.door().is_closed();
        counters.answered(notice.status);
        self.log.status(notice.status);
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
