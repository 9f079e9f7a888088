//! Listener statistics, aggregated over all nodes.
//!
//! Each node adds its counters to its own records: `ledger` tracks the unsaved deltas, and [`spawn_reporter`]
//! starts the task that writes them. [`sums`] totals the records of all nodes. Metrics listeners serve the
//! same totals: `exports` holds their part of the plan, and `exporter` handles their requests. `history`
//! keeps rates over time on each node's own disk.
//!
//! # Invariants
//! - Totals never decrease, whichever node is queried and whichever process or node exits. They are therefore
//!   computed only from stored records.
//! - A node writes at most every ten seconds, and only after traffic. Thirty nodes cause at most three writes
//!   per second.
//! - A killed process loses only the counts of its last few seconds.

mod exporter;
mod exports;
mod history;
mod ledger;
mod reporter;

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{Entity, Snapshot};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::{
    exporter::spawn_exporter,
    exports::Exports,
    history::{NodeHistory, figures},
    reporter::spawn_reporter,
};
use crate::{metadata::keys, status::NodeRecords, workers::TrafficTotals};

/// The number of records per node. Sharding by listener means that only changed records are rewritten, and
/// allows tens of thousands of listeners.
const SHARDS: u8 = 16;

/// One node's counters for one shard of the listeners. The field names are part of the stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StatsRecord {
    listeners: BTreeMap<Uuid, TrafficTotals>,
}

impl Entity for StatsRecord {
    const KIND: &'static str = "Stats";
    const SCHEMA: u32 = 1;
}

/// The shard of a listener. Stored records depend on this mapping, so it must not change.
fn shard_of(listener: Uuid) -> u8 {
    // The last bits of an id are random.
    listener.as_bytes()[15] % SHARDS
}

impl TrafficTotals {
    fn zip_with(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            connections_open: combine(self.connections_open, other.connections_open),
            connections: combine(self.connections, other.connections),
            requests: combine(self.requests, other.requests),
            received_bytes: combine(self.received_bytes, other.received_bytes),
            sent_bytes: combine(self.sent_bytes, other.sent_bytes),
            failures: combine(self.failures, other.failures),
            answers: std::array::from_fn(|class| combine(self.answers[class], other.answers[class])),
        }
    }

    /// Adds the counters of another node or listener.
    pub(crate) fn plus(self, other: Self) -> Self {
        self.zip_with(other, u64::saturating_add)
    }

    /// Adds `delta` to the counters, and takes the number of open connections from it.
    fn with_delta(self, delta: Self) -> Self {
        Self { connections_open: delta.connections_open, ..self.plus(delta) }
    }

    /// The delta since `previous`. If a counter has decreased, the listener was disabled and enabled again,
    /// so the delta counts from 0.
    fn delta_since(self, previous: Self) -> Self {
        let decreased = self.zip_with(previous, |current, previous| u64::from(current < previous));
        if (Self { connections_open: 0, ..decreased }) != Self::default() {
            return self;
        }
        Self { connections_open: self.connections_open, ..self.zip_with(previous, u64::saturating_sub) }
    }
}

/// Totals the stored counters of all nodes for `listeners`.
///
/// Open connections are counted only for live nodes.
pub(crate) fn sums(
    records: &Snapshot,
    live_nodes: &NodeRecords,
    listeners: &BTreeSet<Uuid>,
) -> BTreeMap<Uuid, TrafficTotals> {
    let mut sums: BTreeMap<Uuid, TrafficTotals> =
        listeners.iter().map(|id| (*id, TrafficTotals::default())).collect();
    for shard in listeners.iter().copied().map(shard_of).collect::<BTreeSet<_>>() {
        let prefix = keys::stats(shard, "");
        for entry in records.under(&prefix) {
            match entry.decode() {
                Ok(record) => {
                    add_record(&mut sums, record, live_nodes.contains_key(&entry.key[prefix.len()..]))
                }
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "skipping a node's unreadable statistics")
                }
            }
        }
    }
    sums
}

/// Returns the nodes that have counted traffic for any of `listeners`.
pub(crate) fn contributors(records: &Snapshot, listeners: &BTreeSet<Uuid>) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    for shard in listeners.iter().copied().map(shard_of).collect::<BTreeSet<_>>() {
        let prefix = keys::stats(shard, "");
        for entry in records.under(&prefix) {
            let record: StatsRecord = entry.decode().unwrap_or_default();
            if listeners.iter().any(|id| record.listeners.contains_key(id)) {
                nodes.insert(entry.key[prefix.len()..].to_owned());
            }
        }
    }
    nodes
}

fn add_record(
    sums: &mut BTreeMap<Uuid, TrafficTotals>,
    StatsRecord { listeners }: StatsRecord,
    is_live: bool,
) {
    for (id, counts) in listeners {
        if let Some(sum) = sums.get_mut(&id) {
            let connections_open = if is_live { counts.connections_open } else { 0 };
            *sum = sum.plus(TrafficTotals { connections_open, ..counts });
        }
    }
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_stable() {
        let sums = TrafficTotals {
            connections_open: 1,
            connections: 2,
            answers: [0, 3, 0, 0, 0, 0],
            ..TrafficTotals::default()
        };
        let record = StatsRecord { listeners: [(Uuid::nil(), sums)].into() };
        let encoded = metadata_store::encode(&record).unwrap();
        assert_eq!(
            std::str::from_utf8(&encoded).unwrap(),
            r#"{"kind":"Stats","schema":1,"record":{"listeners":{"00000000-0000-0000-0000-000000000000":{"connections_open":1,"connections":2,"requests":0,"received_bytes":0,"sent_bytes":0,"failures":0,"answers":[0,3,0,0,0,0]}}}}"#
        );
        assert_eq!(metadata_store::decode::<StatsRecord>("/x", &encoded).unwrap(), record);
    }

    #[test]
    fn dead_nodes_contribute_totals_but_no_open_connections() {
        let one = Uuid::now_v7();
        let other = Uuid::now_v7();
        let counts = TrafficTotals { connections_open: 2, connections: 5, ..TrafficTotals::default() };
        let record = || StatsRecord { listeners: [(one, counts), (other, counts)].into() };
        let mut sums = BTreeMap::from([(one, TrafficTotals::default())]);
        add_record(&mut sums, record(), true);
        add_record(&mut sums, record(), false);
        assert_eq!(
            sums,
            [(one, TrafficTotals { connections_open: 2, connections: 10, ..TrafficTotals::default() })]
                .into()
        );
    }

    #[test]
    fn delta_detects_counter_reset() {
        let sums = |connections, received_bytes, connections_open| TrafficTotals {
            connections,
            received_bytes,
            connections_open,
            ..TrafficTotals::default()
        };
        assert_eq!(sums(5, 100, 1).delta_since(sums(3, 60, 4)), sums(2, 40, 1));
        assert_eq!(sums(5, 10, 1).delta_since(sums(3, 60, 4)), sums(5, 10, 1));
        assert_eq!(sums(5, 100, 1).with_delta(sums(2, 40, 0)), sums(7, 140, 0));
    }
}
