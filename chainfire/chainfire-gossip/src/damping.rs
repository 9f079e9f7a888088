//! Flap damping: a node that fails repeatedly stays marked down longer (modelled on RFC 2439).

use std::{collections::BTreeMap, time::Duration};

use crate::identity::NodeId;

/// Maximum number of failures counted beyond the allowed ones. This bounds the suppression time.
const EXCESS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug)]
struct Record {
    failures: u32,
    since: Duration,
}

/// Recent failure counts per node.
#[derive(Debug)]
pub(crate) struct Damping {
    allowed: u32,
    forgive_after: Duration,
    records: BTreeMap<NodeId, Record>,
}

impl Damping {
    pub(crate) fn new(allowed: u32, forgive_after: Duration) -> Self {
        Self { allowed, forgive_after, records: BTreeMap::new() }
    }

    pub(crate) fn record_failure(&mut self, now: Duration, node: NodeId) {
        self.decay(now);
        let record = self.records.entry(node).or_insert(Record { failures: 0, since: now });
        record.failures = (record.failures + 1).min(self.allowed + EXCESS_MAX);
    }

    /// Whether the node must stay marked down even though it responds.
    pub(crate) fn is_suppressed(&mut self, now: Duration, node: NodeId) -> bool {
        self.decay(now);
        self.records.get(&node).is_some_and(|record| record.failures > self.allowed)
    }

    /// Decrements each node's failure count once per elapsed period.
    fn decay(&mut self, now: Duration) {
        let period = self.forgive_after;
        self.records.retain(|_, record| {
            while record.failures > 0 && now.saturating_sub(record.since) >= period {
                record.failures -= 1;
                record.since += period;
            }
            record.failures > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flapping_node_is_suppressed_for_bounded_time() {
        let minute = Duration::from_secs(60);
        let mut damping = Damping::new(2, minute);
        let node = NodeId(1);
        for _ in 0..2 {
            damping.record_failure(Duration::ZERO, node);
        }
        assert!(!damping.is_suppressed(Duration::ZERO, node));
        for _ in 0..100 {
            damping.record_failure(Duration::ZERO, node);
        }
        assert!(damping.is_suppressed(minute * 2, node));
        assert!(!damping.is_suppressed(minute * 3, node));
        assert!(!damping.is_suppressed(minute * 9, node) && damping.records.is_empty());
    }
}
