//! Listener state shared by all workers, and its metrics.
//!
//! Nobody looks here for a request: a worker takes what it needs when it begins to serve a listener. A scrape sums over the workers. What is
//! served no more is no longer shown. Who adds up all machines, in [`crate::stats`], looks here as well.

use std::{
    array,
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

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
    proxy::{CLASSES, ConnectionLimit, Counters, Failure},
    stats::Exports,
};

/// Clones are of the same board.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scoreboard {
    listeners: Arc<RwLock<Listeners>>,
    /// Of the plan that all workers work by.
    exposed: watch::Sender<Exports>,
}

type Listeners = BTreeMap<Uuid, Listed>;

/// What has passed at a listener. A name that is written here is read for ever.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sums {
    /// At this moment. All others only rise.
    pub(crate) connections_open: u64,
    pub(crate) connections: u64,
    /// Those that could be read.
    pub(crate) requests: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// Requests that got no answer of a member, or not all of it.
    pub(crate) failures: u64,
    /// By [`CLASSES`].
    pub(crate) answers: [u64; CLASSES.len()],
}

#[derive(Debug, Default)]
struct Listed {
    room: Arc<ConnectionLimit>,
    /// By the numbers of the workers.
    counters: BTreeMap<usize, Arc<Counters>>,
}

/// Numbers that each listener has one of: name without `_total`, help, and where it is.
type Family = (&'static str, &'static str, fn(&Counters) -> u64);

const FAMILIES: [Family; 5] = [
    ("fiberlb_connections", "Client connections", |counters| counters.connections.get()),
    ("fiberlb_requests", "Parsed requests", |counters| counters.requests.get()),
    ("fiberlb_retries", "Requests retried on another member", |counters| counters.retries.get()),
    ("fiberlb_received_bytes", "Bytes from clients", |counters| counters.received_bytes.get()),
    ("fiberlb_sent_bytes", "Bytes to clients", |counters| counters.sent_bytes.get()),
];

impl Scoreboard {
    /// What a worker needs to serve a listener.
    pub(crate) fn listener(&self, id: Uuid, worker: usize) -> (Arc<ConnectionLimit>, Arc<Counters>) {
        let mut listeners = self.listeners.write().unwrap_or_else(PoisonError::into_inner);
        let listed = listeners.entry(id).or_default();
        let counters = listed.counters.entry(worker).or_default();
        (Arc::clone(&listed.room), Arc::clone(counters))
    }

    /// What has passed at each listener since it is served by this process.
    pub(crate) fn sums(&self) -> BTreeMap<Uuid, Sums> {
        let listeners = self.listeners.read().unwrap_or_else(PoisonError::into_inner);
        listeners.iter().map(|(id, listed)| (*id, listed.sums())).collect()
    }

    /// What is to be shown and counted, now and whenever there is a new plan.
    pub(crate) fn exposed(&self) -> watch::Receiver<Exports> {
        self.exposed.subscribe()
    }

    /// Forgets listeners that are not in the plan.
    pub(super) fn follow(&self, plan: &Plan) {
        let mut served: Vec<Uuid> = plan.served().collect();
        served.sort_unstable();
        let mut listeners = self.listeners.write().unwrap_or_else(PoisonError::into_inner);
        listeners.retain(|id, _| served.binary_search(id).is_ok());
        self.exposed.send_replace(plan.exposed.clone());
    }
}

impl Listed {
    fn sum(&self, value: impl Fn(&Counters) -> u64) -> u64 {
        self.counters.values().map(|counters| value(counters)).sum()
    }

    fn sums(&self) -> Sums {
        Sums {
            connections_open: self.room.taken().into(),
            connections: self.sum(|counters| counters.connections.get()),
            requests: self.sum(|counters| counters.requests.get()),
            received_bytes: self.sum(|counters| counters.received_bytes.get()),
            sent_bytes: self.sum(|counters| counters.sent_bytes.get()),
            failures: self.sum(|counters| counters.failures.iter().map(|count| count.get()).sum()),
            answers: array::from_fn(|class| self.sum(|counters| counters.answers[class].get())),
        }
    }
}

impl Collector for Scoreboard {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let listeners = self.listeners.read().unwrap_or_else(PoisonError::into_inner);
        let listeners: Vec<(String, &Listed)> =
            listeners.iter().map(|(id, listed)| (id.to_string(), listed)).collect();
        for (name, help, value) in FAMILIES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (id, listed) in &listeners {
                let labels = [("listener", id.as_str())];
                ConstCounter::new(listed.sum(value)).encode(family.encode_family(&labels)?)?;
            }
        }
        let (name, help) = ("fiberlb_connections_open", "Open client connections");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (id, listed) in &listeners {
            let labels = [("listener", id.as_str())];
            ConstGauge::new(listed.room.taken()).encode(family.encode_family(&labels)?)?;
        }
        encode_each(&mut encoder, &listeners, ANSWERS)?;
        encode_each(&mut encoder, &listeners, FAILURES)
    }
}

/// Numbers that each listener has several of: name, help, what tells them apart, its values, and where the number of each is.
type Families =
    (&'static str, &'static str, &'static str, &'static [&'static str], fn(&Counters, usize) -> u64);

const ANSWERS: Families = (
    "fiberlb_answers",
    "Responses by status class, including locally generated ones",
    "class",
    &CLASSES,
    |counters, class| counters.answers[class].get(),
);

const FAILURES: Families = (
    "fiberlb_failures",
    "Requests without a complete response from a member",
    "reason",
    &Failure::NAMES,
    |counters, reason| counters.failures[reason].get(),
);

/// Leaves out what has not happened.
fn encode_each(
    encoder: &mut DescriptorEncoder<'_>,
    listeners: &[(String, &Listed)],
    (name, help, label, values, number): Families,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (id, listed) in listeners {
        for (index, value) in values.iter().enumerate() {
            let sum = listed.sum(|counters| number(counters, index));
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
        let (board, id) = (Scoreboard::default(), Uuid::now_v7());
        for worker in [0, 1, 1] {
            let (_, counters) = board.listener(id, worker);
            counters.requests.add(2);
            counters.answered(204);
            counters.failed(&Failure::NoMember);
        }
        let mut registry = Registry::default();
        registry.register_collector(Box::new(board.clone()));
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
        let sums = board.sums()[&id];
        assert_eq!((sums.requests, sums.failures, sums.answers), (6, 3, [0, 3, 0, 0, 0, 0]));
        board.follow(&Plan::default());
        assert!(!text(&registry).contains(&id.to_string()));
    }
}
