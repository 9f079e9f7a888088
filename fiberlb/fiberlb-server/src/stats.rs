//! Listener statistics, aggregated over all nodes.
//!
//! Each machine adds what it counts to records of its own. [`tell`] decides when, and `ledger` what; [`sums`] puts all machines together.
//! Listeners of metrics are answered from there as well: `exposed` is what a plan has for them, `exporter` who answers.
//!
//! # Invariants
//! - Sums never fall, whichever machine is asked, and whatever process or machine ends. So nobody answers by what is only in memory.
//! - A machine writes every ten seconds at most, and only if something has passed. Thirty machines write three times a second, or less.
//! - What a process had counted in its last seconds is lost if it is killed, and nothing else.

mod exporter;
mod exports;
mod ledger;
mod reporter;

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{Entity, Snapshot};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::{exporter::expose, exports::Exports, reporter::tell};
use crate::{metadata::keys, status::MachineRecords, workers::Sums};

/// A machine has as many records, each for a part of the listeners. So only those are written in which something has changed, and all together
/// have room for tens of thousands of listeners.
const PARTS: u8 = 16;

/// What has passed at a part of the listeners on one machine. A name that is written here is read for ever.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StatsRecord {
    listeners: BTreeMap<Uuid, Sums>,
}

impl Entity for StatsRecord {
    const KIND: &'static str = "Stats";
    const SCHEMA: u32 = 1;
}

/// The part that a listener belongs to, for ever.
fn part(listener: Uuid) -> u8 {
    // The last bits of an id are random.
    listener.as_bytes()[15] % PARTS
}

impl Sums {
    fn with(self, other: Self, each: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            connections_open: each(self.connections_open, other.connections_open),
            connections: each(self.connections, other.connections),
            requests: each(self.requests, other.requests),
            received_bytes: each(self.received_bytes, other.received_bytes),
            sent_bytes: each(self.sent_bytes, other.sent_bytes),
            failures: each(self.failures, other.failures),
            answers: std::array::from_fn(|class| each(self.answers[class], other.answers[class])),
        }
    }

    /// Together with what has passed somewhere else.
    pub(crate) fn plus(self, other: Self) -> Self {
        self.with(other, u64::saturating_add)
    }

    /// The same place after `more` has passed there.
    fn after(self, more: Self) -> Self {
        Self { connections_open: more.connections_open, ..self.plus(more) }
    }

    /// What has passed since `before`. A listener that was turned off and on again is counted from 0.
    fn since(self, before: Self) -> Self {
        let is_less = self.with(before, |now, before| u64::from(now < before));
        if (Self { connections_open: 0, ..is_less }) != Self::default() {
            return self;
        }
        Self { connections_open: self.connections_open, ..self.with(before, u64::saturating_sub) }
    }
}

/// What has passed at these listeners, by what all machines have written.
///
/// Connections are only open on machines that live.
pub(crate) fn sums(
    records: &Snapshot,
    living: &MachineRecords,
    listeners: &BTreeSet<Uuid>,
) -> BTreeMap<Uuid, Sums> {
    let mut sums: BTreeMap<Uuid, Sums> = listeners.iter().map(|id| (*id, Sums::default())).collect();
    for part in listeners.iter().copied().map(part).collect::<BTreeSet<_>>() {
        let prefix = keys::stats(part, "");
        for found in records.under(&prefix) {
            match found.decode() {
                Ok(record) => add(&mut sums, record, living.contains_key(&found.key[prefix.len()..])),
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "skipping a node's unreadable statistics")
                }
            }
        }
    }
    sums
}

fn add(sums: &mut BTreeMap<Uuid, Sums>, StatsRecord { listeners }: StatsRecord, is_living: bool) {
    for (id, passed) in listeners {
        if let Some(sum) = sums.get_mut(&id) {
            let connections_open = if is_living { passed.connections_open } else { 0 };
            *sum = sum.plus(Sums { connections_open, ..passed });
        }
    }
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_written_as_it_was_at_first() {
        let sums =
            Sums { connections_open: 1, connections: 2, answers: [0, 3, 0, 0, 0, 0], ..Sums::default() };
        let record = StatsRecord { listeners: [(Uuid::nil(), sums)].into() };
        let written = metadata_store::encode(&record).unwrap();
        assert_eq!(
            std::str::from_utf8(&written).unwrap(),
            r#"{"kind":"Stats","schema":1,"record":{"listeners":{"00000000-0000-0000-0000-000000000000":{"connections_open":1,"connections":2,"requests":0,"received_bytes":0,"sent_bytes":0,"failures":0,"answers":[0,3,0,0,0,0]}}}}"#
        );
        assert_eq!(metadata_store::decode::<StatsRecord>("/x", &written).unwrap(), record);
    }

    #[test]
    fn machines_that_are_gone_count_but_have_nobody_inside() {
        let (one, other) = (Uuid::now_v7(), Uuid::now_v7());
        let passed = Sums { connections_open: 2, connections: 5, ..Sums::default() };
        let record = || StatsRecord { listeners: [(one, passed), (other, passed)].into() };
        let mut sums = BTreeMap::from([(one, Sums::default())]);
        add(&mut sums, record(), true);
        add(&mut sums, record(), false);
        assert_eq!(sums, [(one, Sums { connections_open: 2, connections: 10, ..Sums::default() })].into());
    }

    #[test]
    fn counters_that_begin_anew_are_noticed() {
        let sums = |connections, received_bytes, connections_open| Sums {
            connections,
            received_bytes,
            connections_open,
            ..Sums::default()
        };
        assert_eq!(sums(5, 100, 1).since(sums(3, 60, 4)), sums(2, 40, 1));
        assert_eq!(sums(5, 10, 1).since(sums(3, 60, 4)), sums(5, 10, 1));
        assert_eq!(sums(5, 100, 1).after(sums(2, 40, 0)), sums(7, 140, 0));
    }
}
