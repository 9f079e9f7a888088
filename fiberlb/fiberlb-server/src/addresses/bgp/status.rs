//! Status and metrics of BGP sessions.

use std::net::IpAddr;

use fiberlb_bgp::MissingCapability;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

use super::neighbor::Failure;
use crate::{metadata::addresses::RouterRecord, reports::Reports};

/// A gauge per router: 1 if the session is established, otherwise 0.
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
    reported: Option<RouterRecord>,
    /// The last failure had a specific BGP reason, from either side.
    is_explained: bool,
}

impl SessionStatus {
    pub(super) fn new(router: IpAddr, reports: Reports, sessions: Sessions) -> Self {
        Self { router, reports, sessions, reported: None, is_explained: false }
    }

    /// Reports an established session. `missing` explains why some addresses cannot be advertised.
    pub(super) fn succeed(&mut self, missing: Option<MissingCapability>) {
        let message = missing.map_or_else(|| "up".to_owned(), |missing| format!("up, but {missing}"));
        self.is_explained = false;
        self.report(true, message);
    }

    /// Reports that the session is down.
    pub(super) fn fail(&mut self, failure: Failure) {
        let was_up = self.reported.as_ref().is_some_and(|reported| reported.is_up);
        let (reason, is_explained) = match failure {
            Failure::Ended(end) => (end.to_string(), true),
            Failure::Broken(reason) => (reason, false),
            // Keep the reason. Some routers send one NOTIFICATION, and then close every connection for a
            // minute.
            Failure::Closed if self.is_explained => return,
            Failure::Closed if was_up => ("the peer closed the connection".to_owned(), false),
            Failure::Closed => (
                "the peer keeps closing the connection; is this node configured as its neighbor?".to_owned(),
                false,
            ),
        };
        self.is_explained = is_explained;
        self.report(false, format!("down: {reason}"));
    }

    fn report(&mut self, is_up: bool, message: String) {
        let record = RouterRecord { is_up, message };
        if self.reported.as_ref() == Some(&record) {
            return;
        }
        let router = self.router;
        let state = &record.message;
        match is_up {
            true => tracing::info!(%router, state, "BGP session established"),
            false => tracing::warn!(%router, state, "BGP session is down"),
        }
        self.sessions.0.get_or_create(&[("router", router.to_string())]).set(is_up.into());
        self.reports.set_router_state(router, record.clone());
        self.reported = Some(record);
    }
}

#[cfg(test)]
mod tests {
    use fiberlb_bgp::{Family as Kind, SessionEnd};

    use super::*;

    #[test]
    fn silent_close_keeps_previous_reason() {
        let reports = Reports::default();
        let router = "10.0.0.1".parse().unwrap();
        let node_state = reports.subscribe();
        let mut status = SessionStatus::new(router, reports, Sessions::default());
        let reported = || {
            let record = node_state.borrow().record().routers[&router].clone();
            (record.is_up, record.message)
        };
        status.fail(Failure::Broken("no route to host".to_owned()));
        status.fail(Failure::Closed);
        assert!(reported().1.ends_with("configured as its neighbor?"));
        status.fail(Failure::Ended(SessionEnd::OtherAs { found: 1, expected: 2 }));
        status.fail(Failure::Closed);
        assert_eq!(reported(), (false, "down: the peer is in AS 1, expected 2".to_owned()));
        status.succeed(Some(MissingCapability::Untaken(Kind::V6)));
        assert!(reported().0 && reported().1.starts_with("up, but the peer does not accept IPv6"));
        status.succeed(None);
        assert_eq!(reported(), (true, "up".to_owned()));
        // The reason does not outlive a successful session.
        status.fail(Failure::Closed);
        assert_eq!(reported(), (false, "down: the peer closed the connection".to_owned()));
    }
}
