//! This process's counters, and the part of them that is not stored yet. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use uuid::Uuid;

use super::{StatsRecord, shard_of};
use crate::workers::TrafficTotals;

/// The maximum number of listeners per record, which keeps it below the store's size limit.
const LISTENERS_MAX: usize = 2_000;

/// Counters by listener ID.
pub(super) type ListenerTotals = BTreeMap<Uuid, TrafficTotals>;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The latest sample of the counters.
    last_sample: ListenerTotals,
    /// The deltas that have not been written to the records yet.
    pending: ListenerTotals,
}

impl Ledger {
    /// Records a new sample of the counters.
    pub(super) fn observe(&mut self, sample: ListenerTotals) {
        let previous_sample = mem::replace(&mut self.last_sample, sample);
        for (id, sums) in &self.last_sample {
            let previous = previous_sample.get(id).copied().unwrap_or_default();
            if *sums != previous {
                add(&mut self.pending, *id, sums.delta_since(previous));
            }
        }
        // A listener that is no longer served will soon have no open connections.
        for (id, previous) in previous_sample {
            if previous.connections_open > 0 && !self.last_sample.contains_key(&id) {
                self.clear_open_connections(id);
            }
        }
    }

    /// Schedules a write that sets the listener's open connections to 0.
    pub(super) fn clear_open_connections(&mut self, listener: Uuid) {
        add(&mut self.pending, listener, TrafficTotals::default());
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The shards that have pending deltas.
    pub(super) fn dirty_shards(&self) -> BTreeSet<u8> {
        self.pending.keys().copied().map(shard_of).collect()
    }

    /// Takes the pending deltas in order to write them.
    pub(super) fn take(&mut self) -> ListenerTotals {
        mem::take(&mut self.pending)
    }

    /// Puts back deltas that could not be written, merging them with newer ones.
    pub(super) fn restore(&mut self, deltas: ListenerTotals) {
        for (id, newer) in mem::replace(&mut self.pending, deltas) {
            add(&mut self.pending, id, newer);
        }
    }
}

fn add(deltas: &mut ListenerTotals, listener: Uuid, delta: TrafficTotals) {
    let sums = deltas.entry(listener).or_default();
    *sums = sums.with_delta(delta);
}

impl StatsRecord {
    /// Adds the deltas of the listeners in `shard`. A process that has been taken over leaves the number of
    /// open connections to its successor.
    pub(super) fn add(&mut self, shard: u8, deltas: &ListenerTotals, is_current_process: bool) {
        for (id, delta) in deltas.iter().filter(|(id, _)| shard_of(**id) == shard) {
            if self.listeners.len() >= LISTENERS_MAX && !self.listeners.contains_key(id) {
                continue;
            }
            let sums = self.listeners.entry(*id).or_default();
            let connections_open =
                if is_current_process { delta.connections_open } else { sums.connections_open };
            *sums = sums.with_delta(TrafficTotals { connections_open, ..*delta });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(id: Uuid, connections: u64, connections_open: u64) -> ListenerTotals {
        [(id, TrafficTotals { connections, connections_open, ..TrafficTotals::default() })].into()
    }

    #[test]
    fn deltas_are_taken_once() {
        let id = Uuid::now_v7();
        let mut ledger = Ledger::default();
        ledger.observe(counts(id, 3, 1));
        ledger.observe(counts(id, 5, 0));
        assert_eq!(ledger.dirty_shards(), [shard_of(id)].into());
        assert_eq!(ledger.take(), counts(id, 5, 0));
        ledger.observe(counts(id, 5, 0));
        assert!(!ledger.has_pending());
        // The listener is disabled with an open connection, and enabled again.
        ledger.observe(counts(id, 6, 1));
        ledger.observe(ListenerTotals::new());
        ledger.observe(counts(id, 2, 2));
        assert_eq!(ledger.take(), counts(id, 3, 2));
    }

    #[test]
    fn restored_deltas_merge_with_newer_ones() {
        let id = Uuid::now_v7();
        let mut ledger = Ledger::default();
        ledger.observe(counts(id, 3, 1));
        let deltas = ledger.take();
        ledger.observe(counts(id, 4, 2));
        ledger.restore(deltas);
        assert_eq!(ledger.take(), counts(id, 4, 2));
    }

    #[test]
    fn record_accepts_only_its_shard_up_to_limit() {
        let mut record = StatsRecord::default();
        let id = Uuid::now_v7();
        record.add(shard_of(id), &counts(id, 3, 1), true);
        record.add(shard_of(id), &counts(id, 2, 0), false);
        assert_eq!(record.listeners, counts(id, 5, 1));
        record.add((shard_of(id) + 1) % super::super::SHARDS, &counts(id, 1, 0), true);
        assert_eq!(record.listeners, counts(id, 5, 1));
        let others = (1..=3_000).map(|number| (Uuid::from_u128(number << 8), TrafficTotals::default()));
        record.add(0, &others.collect(), true);
        assert!(record.listeners.len() <= LISTENERS_MAX);
    }
}
