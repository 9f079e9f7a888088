//! Status and metrics of BGP sessions.

use std::net::IpAddr;

use fiberlb_bgp::MissingCapability;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

use super::neighbor::Failure;
use crate::{metadata::addresses::RouterRecord, reports::Reports};

/// 1 for each router that listens, and 0 for the others.
#[derive(Debug, Clone, Default)]
pub(super) struct Sessions(Family<[(&'static str, String); 1], Gauge>);

impl Sessions {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Whether the BGP session is established";
        registry.register("router_up", help, self.0.clone());
    }
}

#[derive(Debug)]
pub(super) struct SessionStatus {
    router: IpAddr,
    reports: Reports,
    sessions: Sessions,
    told: Option<RouterRecord>,
    /// The router has said what is wrong, or what it has said was wrong.
    is_explained: bool,
}

impl SessionStatus {
    pub(super) fn new(router: IpAddr, reports: Reports, sessions: Sessions) -> Self {
        Self { router, reports, sessions, told: None, is_explained: false }
    }

    /// The router listens, and knows all addresses but for a gap.
    pub(super) fn succeed(&mut self, gap: Option<MissingCapability>) {
        let message = gap.map_or_else(|| "up".to_owned(), |gap| format!("up, but {gap}"));
        self.tell(true, message);
    }

    /// There is no session.
    pub(super) fn fail(&mut self, failure: Failure) {
        let was_up = self.told.as_ref().is_some_and(|told| told.is_up);
        let (why, is_explained) = match failure {
            Failure::Ended(end) => (end.to_string(), true),
            Failure::Broken(why) => (why, false),
            // Some routers say once what is wrong, and then close each connection for a minute.
            Failure::Closed if self.is_explained => return,
            Failure::Closed if was_up => ("the peer closed the connection".to_owned(), false),
            Failure::Closed => (
                "the peer keeps closing the connection; is this node configured as its neighbor?".to_owned(),
                false,
            ),
        };
        self.is_explained = is_explained;
        self.tell(false, format!("down: {why}"));
    }

    fn tell(&mut self, is_up: bool, message: String) {
        let now = RouterRecord { is_up, message };
        if self.told.as_ref() == Some(&now) {
            return;
        }
        let (router, state) = (self.router, &now.message);
        match is_up {
            true => tracing::info!(%router, state, "BGP session established"),
            false => tracing::warn!(%router, state, "BGP session is down"),
        }
        self.sessions.0.get_or_create(&[("router", router.to_string())]).set(is_up.into());
        self.reports.router(router, now.clone());
        self.told = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use fiberlb_bgp::{Family as Kind, SessionEnd};

    use super::*;

    #[test]
    fn reason_stays_while_the_router_says_nothing() {
        let reports = Reports::default();
        let (router, news) = ("10.0.0.1".parse().unwrap(), reports.subscribe());
        let mut standing = SessionStatus::new(router, reports, Sessions::default());
        let said = || {
            let record = news.borrow().record().routers[&router].clone();
            (record.is_up, record.message)
        };
        standing.fail(Failure::Broken("there is no way to it".to_owned()));
        standing.fail(Failure::Closed);
        assert!(said().1.ends_with("configured as its neighbor?"));
        standing.fail(Failure::Ended(SessionEnd::OtherAs { found: 1, expected: 2 }));
        standing.fail(Failure::Closed);
        assert_eq!(said(), (false, "down: the peer is in AS 1, expected 2".to_owned()));
        standing.succeed(Some(MissingCapability::Untaken(Kind::V6)));
        assert!(said().0 && said().1.starts_with("up, but the peer does not accept IPv6"));
        standing.succeed(None);
        assert_eq!(said(), (true, "up".to_owned()));
    }
}
