//! Counts transfers, updates, NOTIFY messages and TSIG failures, and limits how many refusals are logged.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

/// Any host can cause a refusal, so at most this many are logged in one [`LOG_PERIOD`].
const LOGGED_MAX: u32 = 50;
const LOG_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    /// Not allowed, or not valid.
    Refused,
    Failed,
}

impl Outcome {
    fn labels(self) -> Labels {
        let label = match self {
            Outcome::Ok => "ok",
            Outcome::Refused => "refused",
            Outcome::Failed => "failed",
        };
        [("outcome", label)]
    }
}

type Labels = [(&'static str, &'static str); 1];

/// One counter per [`Outcome`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Outcomes(Family<Labels, Counter>);

impl Outcomes {
    pub(crate) fn count(&self, outcome: Outcome) {
        self.0.get_or_create(&outcome.labels()).inc();
    }

    fn register(&self, registry: &mut Registry, name: &str, help: &str) {
        for outcome in [Outcome::Ok, Outcome::Refused, Outcome::Failed] {
            self.0.get_or_create(&outcome.labels()).inc_by(0);
        }
        registry.register(name, help, self.0.clone());
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Activity {
    pub(crate) transfers: Outcomes,
    pub(crate) updates: Outcomes,
    pub(crate) notifies: Outcomes,
    pub(crate) tsig_failures: Counter,
    /// The start of the current period, and the refusals in it.
    refusals: Arc<Mutex<Option<(Instant, u32)>>>,
}

impl Activity {
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.transfers.register(registry, "flashdns_transfers", "Requests for a zone transfer");
        self.updates.register(registry, "flashdns_updates", "Dynamic updates");
        self.notifies.register(registry, "flashdns_notifies", "NOTIFY messages sent to secondaries");
        let help = "Messages with an unknown TSIG key, a wrong secret or a wrong time";
        registry.register("flashdns_tsig_failures", help, self.tsig_failures.clone());
    }

    /// Whether one more refusal may be logged.
    pub(crate) fn may_log(&self) -> bool {
        let mut refusals = self.refusals.lock();
        refusals.take_if(|(since, _)| since.elapsed() >= LOG_PERIOD);
        let (_, count) = refusals.get_or_insert_with(|| (Instant::now(), 0));
        *count = count.saturating_add(1);
        *count <= LOGGED_MAX
    }
}
