//! Listener state shared by all workers, and its metrics.
//!
//! The scoreboard is not on the request path: a worker gets its handles when it starts serving a listener. A
//! scrape sums over the workers, and omits listeners that are no longer served. [`crate::stats`] reads the
//! same counters for the cluster-wide totals.

use std::{array, collections::BTreeMap, fmt, sync::Arc};

use parking_lot::RwLock;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    plan::Plan,
    proxy::{ConnectionLimit, Counters, Failure, STATUS_CLASSES},
    stats::Exports,
};

/// The counters and connection limits of all listeners. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scoreboard {
    listeners: Arc<RwLock<Listeners>>,
    /// The exports of the plan that all workers have applied.
    exports: watch::Sender<Exports>,
}

type Listeners = BTreeMap<Uuid, ListenerState>;

/// The traffic totals of a listener. The field names are part of the stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrafficTotals {
    /// A gauge. All other fields are monotonic counters.
    pub(crate) connections_open: u64,
    pub(crate) connections: u64,
    /// Successfully parsed requests.
    pub(crate) requests: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// Requests without a complete response from a member.
    pub(crate) failures: u64,
    /// Responses, indexed like [`STATUS_CLASSES`].
    pub(crate) answers: [u64; STATUS_CLASSES.len()],
}

#[derive(Debug, Default)]
struct ListenerState {
    connection_limit: Arc<ConnectionLimit>,
    /// Keyed by worker index.
    counters: BTreeMap<usize, Arc<Counters>>,
}

/// A counter with one value per listener: its name without `_total`, help text and getter.
type Family = (&'static str, &'static str, fn(&Counters) -> u64);

const FAMILIES: [Family; 5] = [
    ("fiberlb_connections", "Client connections", |counters| counters.connections.get()),
    ("fiberlb_requests", "Parsed requests", |counters| counters.requests.get()),
    ("fiberlb_retries", "Requests retried on another member", |counters| counters.retries.get()),
    ("fiberlb_received_bytes", "Bytes from clients", |counters| counters.received_bytes.get()),
    ("fiberlb_sent_bytes", "Bytes to clients", |counters| counters.sent_bytes.get()),
];

impl Scoreboard {
    /// Returns a listener's shared connection limit and this worker's counters, creating them if necessary.
    pub(crate) fn listener(&self, id: Uuid, worker: usize) -> (Arc<ConnectionLimit>, Arc<Counters>) {
        let mut listeners = self.listeners.write();
        let state = listeners.entry(id).or_default();
        let counters = state.counters.entry(worker).or_default();
        (Arc::clone(&state.connection_limit), Arc::clone(counters))
    }

    /// The totals of each listener since this process started serving it.
    pub(crate) fn sums(&self) -> BTreeMap<Uuid, TrafficTotals> {
        let listeners = self.listeners.read();
        listeners.iter().map(|(id, state)| (*id, state.sums())).collect()
    }

    /// Subscribes to the exports of the applied plan.
    pub(crate) fn subscribe_exports(&self) -> watch::Receiver<Exports> {
        self.exports.subscribe()
    }

    /// Drops the listeners that are not in `plan`, and publishes its exports.
    pub(super) fn apply_plan(&self, plan: &Plan) {
        let mut served: Vec<Uuid> = plan.listener_ids().collect();
        served.sort_unstable();
        let mut listeners = self.listeners.write();
        // Both are in ascending order.
        let mut served = served.iter().peekable();
        listeners.retain(|id, _| {
            while served.next_if(|other| *other < id).is_some() {}
            served.peek() == Some(&id)
        });
        self.exports.send_replace(plan.exports.clone());
    }
}

impl ListenerState {
    fn sum(&self, value: impl Fn(&Counters) -> u64) -> u64 {
        self.counters.values().map(|counters| value(counters)).sum()
    }

    fn sums(&self) -> TrafficTotals {
        TrafficTotals {
            connections_open: self.connection_limit.in_use().into(),
            connections: self.sum(|counters| counters.connections.get()),
            requests: self.sum(|counters| counters.requests.get()),
            received_bytes: self.sum(|counters| counters.received_bytes.get()),
            sent_bytes: self.sum(|counters| counters.sent_bytes.get()),
            failures: self.sum(|counters| counters.failures.iter().map(|count| count.get()).sum()),
            answers: array::from_fn(|class| self.sum(|counters| counters.responses[class].get())),
        }
    }
}

impl Collector for Scoreboard {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let listeners = self.listeners.read();
        let listeners: Vec<(String, &ListenerState)> =
            listeners.iter().map(|(id, state)| (id.to_string(), state)).collect();
        for (name, help, value) in FAMILIES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (id, state) in &listeners {
                let labels = [("listener", id.as_str())];
                ConstCounter::new(state.sum(value)).encode(family.encode_family(&labels)?)?;
            }
        }
        let name = "fiberlb_connections_open";
        let help = "Open client connections";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (id, state) in &listeners {
            let labels = [("listener", id.as_str())];
            ConstGauge::new(state.connection_limit.in_use()).encode(family.encode_family(&labels)?)?;
        }
        encode_labeled(&mut encoder, &listeners, RESPONSES)?;
        encode_labeled(&mut encoder, &listeners, FAILURES)
    }
}

/// A counter with an extra label: its name, help text, label name, label values and getter by index.
type LabeledFamily =
    (&'static str, &'static str, &'static str, &'static [&'static str], fn(&Counters, usize) -> u64);

const RESPONSES: LabeledFamily = (
    "fiberlb_answers",
    "Responses by status class, including locally generated ones",
    "class",
    &STATUS_CLASSES,
    |counters, class| counters.responses[class].get(),
);

const FAILURES: LabeledFamily = (
    "fiberlb_failures",
    "Requests without a complete response from a member",
    "reason",
    &Failure::NAMES,
    |counters, reason| counters.failures[reason].get(),
);

/// Encodes a labeled counter, omitting the series that are 0.
fn encode_labeled(
    encoder: &mut DescriptorEncoder<'_>,
    listeners: &[(String, &ListenerState)],
    (name, help, label, values, get): LabeledFamily,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (id, state) in listeners {
        for (index, value) in values.iter().enumerate() {
            let sum = state.sum(|counters| get(counters, index));
            if sum > 0 {
                let labels = [("listener", id.as_str()), (label, *value)];
                ConstCounter::new(sum).encode(family.encode_family(&labels)?)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn scrape_sums_over_the_workers_of_each_listener() {
        let scoreboard = Scoreboard::default();
        let id = Uuid::now_v7();
        for worker in [0, 1, 1] {
            let (_, counters) = scoreboard.listener(id, worker);
            counters.requests.add(2);
            counters.record_response(204);
            counters.record_failure(&Failure::NoMember);
        }
        let mut registry = Registry::default();
        registry.register_collector(Box::new(scoreboard.clone()));
        let text = |registry: &Registry| {
            let mut text = String::new();
            encode(&mut text, registry).unwrap();
            text
        };
        for line in [
            format!("fiberlb_requests_total{{listener=\"{id}\"}} 6"),
            format!("fiberlb_connections_open{{listener=\"{id}\"}} 0"),
            format!("fiberlb_answers_total{{listener=\"{id}\",class=\"2xx\"}} 3"),
            format!("fiberlb_failures_total{{listener=\"{id}\",reason=\"no_member\"}} 3"),
        ] {
            assert!(text(&registry).contains(&line), "{line} not in\n{}", text(&registry));
        }
        let sums = scoreboard.sums()[&id];
        assert_eq!((sums.requests, sums.failures, sums.answers), (6, 3, [0, 3, 0, 0, 0, 0]));
        scoreboard.apply_plan(&Plan::default());
        assert!(!text(&registry).contains(&id.to_string()));
    }
}
