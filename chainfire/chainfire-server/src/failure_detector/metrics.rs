//! Counters of a failure detector.

use prometheus_client::{metrics::counter::Counter, registry::Registry};

/// Failure detector counters, accumulated over all terms in which this node was the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metrics {
    pub(super) probes: Counter,
    pub(super) verdicts: Counter,
    pub(super) withheld: Counter,
}

impl Metrics {
    /// Registers all counters; the registry adds the service's prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let mut counter = |name: &str, help: &str, value: &Counter| {
            registry.register(format!("court_{name}"), help, value.clone());
        };
        counter(
            "questions",
            "Probes of nodes that gossip reports as failed or that are marked down",
            &self.probes,
        );
        counter("verdicts", "Verdicts committed, including those that clear a failure", &self.verdicts);
        counter(
            "withheld",
            "Verdicts withheld because a service's ejection budget was exhausted",
            &self.withheld,
        );
    }
}
