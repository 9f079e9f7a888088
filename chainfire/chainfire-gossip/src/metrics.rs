//! Gossip metrics.
//!
//! These are plain `prometheus_client` values. The owner of the registry calls [`Metrics::register`] once.

use std::sync::Arc;

use prometheus_client::{
    metrics::{
        counter::Counter,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

/// One node's gossip metrics. Clones share the same values.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Values>);

/// The individual metric values.
#[derive(Debug)]
pub struct Values {
    /// Packets sent, by UDP and TCP.
    pub sent: Counter,
    /// Bytes sent.
    pub sent_bytes: Counter,
    /// Packets received and accepted.
    pub received: Counter,
    /// Packets that no key in the keyring decrypts.
    pub foreign: Counter,
    /// Packets rejected as replays.
    pub replayed: Counter,
    /// Packets from unverified sessions that triggered an anti-replay challenge.
    pub challenged: Counter,
    /// Packets that were oversized, or authentic but undecodable.
    pub malformed: Counter,
    /// Packets from an earlier generation of a node.
    pub outdated: Counter,
    /// Errors returned by the SWIM state machine.
    pub swim_errors: Counter,
    /// Packets, connections and events dropped because a queue was full.
    pub dropped: Counter,
    /// Probe round-trip time in seconds.
    pub probe_seconds: Histogram,
    /// Probes that timed out.
    pub probes_failed: Counter,
    /// Probes retried over TCP after a UDP timeout.
    pub fallbacks: Counter,
    /// Probe acks received over TCP.
    pub fallbacks_answered: Counter,
    /// Detected stalls of this process.
    pub stalls: Counter,
    /// Local health score, from 0 (healthy) to 4.
    pub unwellness: Gauge,
    /// Active members, including this node.
    pub members: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        Self(Arc::new(Values {
            sent: Counter::default(),
            sent_bytes: Counter::default(),
            received: Counter::default(),
            foreign: Counter::default(),
            replayed: Counter::default(),
            challenged: Counter::default(),
            malformed: Counter::default(),
            outdated: Counter::default(),
            swim_errors: Counter::default(),
            dropped: Counter::default(),
            probe_seconds: Histogram::new(exponential_buckets(0.000_1, 2.0, 14)),
            probes_failed: Counter::default(),
            fallbacks: Counter::default(),
            fallbacks_answered: Counter::default(),
            stalls: Counter::default(),
            unwellness: Gauge::default(),
            members: Gauge::default(),
        }))
    }
}

impl std::ops::Deref for Metrics {
    type Target = Values;

    fn deref(&self) -> &Values {
        &self.0
    }
}

impl Metrics {
    /// Registers all metrics as `gossip_…`. The registry should already have the service's prefix.
    pub fn register(&self, registry: &mut Registry) {
        let mut counter = |name: &str, help: &str, value: &Counter| {
            registry.register(format!("gossip_{name}"), help, value.clone());
        };
        counter("sent_packets", "Packets sent, by UDP and TCP", &self.sent);
        counter("sent_bytes", "Bytes of packets sent", &self.sent_bytes);
        counter("received_packets", "Packets received and accepted", &self.received);
        counter("foreign_packets", "Packets that no key in the keyring decrypts", &self.foreign);
        counter("replayed_packets", "Packets rejected as replays", &self.replayed);
        counter("challenged_packets", "Packets that triggered an anti-replay challenge", &self.challenged);
        counter("malformed_packets", "Oversized or undecodable packets", &self.malformed);
        counter("outdated_packets", "Packets from an earlier generation of a node", &self.outdated);
        counter("swim_errors", "Errors from the SWIM state machine", &self.swim_errors);
        counter("dropped", "Packets, connections and events dropped because a queue was full", &self.dropped);
        counter("failed_probes", "Probes that timed out", &self.probes_failed);
        counter("fallback_probes", "Probes retried over TCP after a UDP timeout", &self.fallbacks);
        counter("fallback_answers", "Probe acks received over TCP", &self.fallbacks_answered);
        counter("stalls", "Detected stalls of this process", &self.stalls);
        registry.register("gossip_probe_seconds", "Probe round-trip time", self.probe_seconds.clone());
        registry.register(
            "gossip_unwellness",
            "Local health score, from 0 (healthy) to 4",
            self.unwellness.clone(),
        );
        registry.register("gossip_members", "Active members, including this node", self.members.clone());
    }
}
