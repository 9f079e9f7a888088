//! Data plane counters, exported to Prometheus without workers sharing a cache line.
//!
//! A worker tallies a batch in plain integers and adds them once to its own padded [`Counters`]; a scrape
//! sums over all workers. A scrape is not an atomic snapshot, but no count is lost.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use flashdns_core::Outcome;
use parking_lot::RwLock;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};

/// Number of response codes that fit in the header (RFC 1035 §4.1.1).
const RCODES: usize = 16;

pub(crate) const RCODE_NAMES: [&str; RCODES] = [
    "NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "YXDOMAIN", "YXRRSET", "NXRRSET",
    "NOTAUTH", "NOTZONE", "RCODE11", "RCODE12", "RCODE13", "RCODE14", "RCODE15",
];

/// Counts of one batch or message.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Tally {
    queries: u64,
    dropped: u64,
    failed: u64,
    limited: u64,
    truncated: u64,
    reply_bytes: u64,
    rcodes: [u64; RCODES],
}

impl Tally {
    /// Counts an outcome, and returns the length of its reply in `buffer`.
    pub(crate) fn record_outcome(&mut self, outcome: Outcome, buffer: &[u8]) -> Option<usize> {
        self.limited += u64::from(matches!(outcome, Outcome::Limited(_)));
        outcome.length().inspect(|&length| self.record_reply(&buffer[..length]))
    }

    /// Counts an outgoing reply.
    pub(crate) fn record_reply(&mut self, reply: &[u8]) {
        if let [_, _, flags, code, ..] = reply {
            self.truncated += u64::from(flags >> 1 & 1);
            self.rcodes[usize::from(code & 0xf)] += 1;
        }
        self.reply_bytes += reply.len() as u64;
    }

    /// Counts received messages. `dropped` of them deliberately got no reply, and `failed` replies could not
    /// be sent.
    pub(crate) fn record_received(&mut self, queries: usize, dropped: usize, failed: usize) {
        self.queries += queries as u64;
        self.dropped += dropped as u64;
        self.failed += failed as u64;
    }
}

/// Running totals of one worker, on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counters {
    queries: AtomicU64,
    dropped: AtomicU64,
    failed: AtomicU64,
    limited: AtomicU64,
    truncated: AtomicU64,
    reply_bytes: AtomicU64,
    rcodes: [AtomicU64; RCODES],
}

impl Counters {
    /// Adds a tally.
    pub(crate) fn add(&self, tally: &Tally) {
        let pairs = [
            (&self.queries, tally.queries),
            (&self.dropped, tally.dropped),
            (&self.failed, tally.failed),
            (&self.limited, tally.limited),
            (&self.truncated, tally.truncated),
            (&self.reply_bytes, tally.reply_bytes),
        ];
        let rcodes = self.rcodes.iter().zip(tally.rcodes);
        for (total, increment) in pairs.into_iter().chain(rcodes).filter(|(_, increment)| *increment > 0) {
            total.fetch_add(increment, Ordering::Relaxed);
        }
    }

    fn read(&self) -> Tally {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Tally {
            queries: load(&self.queries),
            dropped: load(&self.dropped),
            failed: load(&self.failed),
            limited: load(&self.limited),
            truncated: load(&self.truncated),
            reply_bytes: load(&self.reply_bytes),
            rcodes: std::array::from_fn(|code| load(&self.rcodes[code])),
        }
    }
}

/// The counters of all workers of all transports.
#[derive(Debug, Default, Clone)]
pub(crate) struct CounterRegistry(Arc<RwLock<Vec<Worker>>>);

/// A worker's transport and counters.
type Worker = (&'static str, Arc<Counters>);

impl CounterRegistry {
    /// Registers a worker for `transport` (`udp` or `tcp`) and returns its counters.
    pub(crate) fn register_worker(&self, transport: &'static str) -> Arc<Counters> {
        let counters = Arc::new(Counters::default());
        let mut workers = self.0.write();
        workers.push((transport, Arc::clone(&counters)));
        counters
    }

    fn total(&self, transport: &str) -> Tally {
        let workers = self.0.read();
        let mut total = Tally::default();
        for (_, counters) in workers.iter().filter(|(worker_transport, _)| *worker_transport == transport) {
            total.merge(&counters.read());
        }
        total
    }
}

impl Tally {
    fn merge(&mut self, other: &Tally) {
        self.queries += other.queries;
        self.dropped += other.dropped;
        self.failed += other.failed;
        self.limited += other.limited;
        self.truncated += other.truncated;
        self.reply_bytes += other.reply_bytes;
        for (total, increment) in self.rcodes.iter_mut().zip(other.rcodes) {
            *total += increment;
        }
    }
}

const TRANSPORTS: [&str; 2] = ["udp", "tcp"];

/// A counter family: its name without `_total`, its help text, and the accessor for its value.
type Family = (&'static str, &'static str, fn(&Tally) -> u64);

const FAMILIES: [Family; 6] = [
    ("flashdns_dns_rate_limited", "Responses dropped or truncated by rate limiting", |tally| tally.limited),
    ("flashdns_dns_queries", "Messages received", |tally| tally.queries),
    ("flashdns_dns_dropped", "Messages that got no reply", |tally| tally.dropped),
    ("flashdns_dns_send_failures", "Replies that could not be sent", |tally| tally.failed),
    ("flashdns_dns_truncated", "Replies with the TC bit", |tally| tally.truncated),
    ("flashdns_dns_reply_bytes", "Bytes of replies", |tally| tally.reply_bytes),
];

impl Collector for CounterRegistry {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let totals = TRANSPORTS.map(|transport| (transport, self.total(transport)));
        for (name, help, value) in FAMILIES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (transport, total) in &totals {
                let labels = [("transport", *transport)];
                ConstCounter::new(value(total)).encode(family.encode_family(&labels)?)?;
            }
        }
        let mut family = encoder.encode_descriptor(
            "flashdns_dns_replies",
            "Replies by response code",
            None,
            MetricType::Counter,
        )?;
        for (transport, total) in &totals {
            let codes = RCODE_NAMES.iter().zip(total.rcodes).filter(|(_, count)| *count > 0);
            for (code, count) in codes {
                let labels = [("transport", *transport), ("rcode", *code)];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn scrape_sums_over_the_workers_of_a_transport() {
        let counters = CounterRegistry::default();
        for reply in [[0, 0, 0x82, 3], [0, 0, 0x80, 0]] {
            let mut tally = Tally::default();
            tally.record_received(2, 1, 0);
            tally.record_reply(&reply);
            counters.register_worker("udp").add(&tally);
        }
        let mut registry = Registry::default();
        registry.register_collector(Box::new(counters));
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            "flashdns_dns_queries_total{transport=\"udp\"} 4",
            "flashdns_dns_queries_total{transport=\"tcp\"} 0",
            "flashdns_dns_truncated_total{transport=\"udp\"} 1",
            "flashdns_dns_replies_total{transport=\"udp\",rcode=\"NXDOMAIN\"} 1",
        ] {
            assert!(text.contains(line), "{line} not in\n{text}");
        }
    }
}
