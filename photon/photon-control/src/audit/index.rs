//! The entries in memory, and the rules that bound them. Does no I/O.
//!
//! Changes, refusals and unauthenticated attempts have separate pools, so a flood of one kind displaces no other.
//! A full pool drops the oldest entry of the project that takes the most space in it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::{Bound, Range},
};

use photon_runtime::audit::Outcome;

use super::record::{Field, Key, Record};

pub(super) const RETENTION_S: u64 = 400 * 24 * 3_600;
/// The shares of the pools, in 24ths.
const POOL_SHARES: [usize; 3] = [19, 4, 1];

#[derive(Debug)]
pub(super) struct Index {
    /// Distinguishes this index's sequence numbers from those before a restart.
    pub(super) epoch: u64,
    /// Each record with its sequence number.
    records: BTreeMap<Key, (u64, Record)>,
    /// The keys in the order of insertion.
    sequence: BTreeMap<u64, Key>,
    last_sequence: u64,
    pools: [Pool; 3],
    /// Records that were stored before this time have expired.
    expired_before_unix_s: u64,
}

#[derive(Debug, Default)]
struct Pool {
    bytes: usize,
    bytes_max: usize,
    projects: HashMap<String, Share>,
}

#[derive(Debug, Default)]
struct Share {
    bytes: usize,
    keys: BTreeSet<Key>,
}

fn pool_number(record: &Record) -> usize {
    let is_anonymous = || !record.is_operator && record.field(Field::UserId).is_empty() && record.is_in("");
    match record.outcome {
        Outcome::Ok => 0,
        _ if is_anonymous() => 2,
        outcome => usize::from(outcome.is_refusal()),
    }
}

/// Dynamic DNS updates have a share of their own, because a DHCP server sends them all day.
fn share_name(record: &Record) -> String {
    let suffix = if record.field(Field::Api) == "dns" { " dns" } else { "" };
    [record.field(Field::Project), suffix].concat()
}

impl Index {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            epoch: rand::random(),
            records: BTreeMap::new(),
            sequence: BTreeMap::new(),
            last_sequence: 0,
            pools: POOL_SHARES.map(|share| Pool { bytes_max: bytes_max / 24 * share, ..Pool::default() }),
            expired_before_unix_s: 0,
        }
    }

    /// Adds a record. It replaces a stored one only if it has the outcome that the stored one lacks.
    pub(super) fn insert(&mut self, record: Record) {
        let key = record.key;
        let is_known =
            self.records.get(&key).is_some_and(|(_, old)| old.is_finished() || !record.is_finished());
        if is_known || record.stored_unix_s < self.expired_before_unix_s {
            return;
        }
        self.remove(key);
        let number = pool_number(&record);
        let pool = &mut self.pools[number];
        let share = pool.projects.entry(share_name(&record)).or_default();
        share.keys.insert(key);
        share.bytes += record.bytes();
        pool.bytes += record.bytes();
        self.last_sequence += 1;
        self.sequence.insert(self.last_sequence, key);
        self.records.insert(key, (self.last_sequence, record));
        while let Some(key) = self.pools[number].next_eviction() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        let Some((sequence, record)) = self.records.remove(&key) else { return };
        self.sequence.remove(&sequence);
        let pool = &mut self.pools[pool_number(&record)];
        pool.bytes -= record.bytes();
        let project = &share_name(&record);
        if let Some(share) = pool.projects.get_mut(project) {
            share.bytes -= record.bytes();
            share.keys.remove(&key);
            if share.keys.is_empty() {
                pool.projects.remove(project);
            }
        }
    }

    /// Removes the records that are past their retention period. Returns whether there were any.
    pub(super) fn expire(&mut self, now_unix_s: u64) -> bool {
        self.expired_before_unix_s = now_unix_s.saturating_sub(RETENTION_S);
        let records = self.records.values().map(|(_, record)| record);
        let expired = records.filter(|record| record.stored_unix_s < self.expired_before_unix_s);
        let keys: Vec<_> = expired.map(|record| record.key).collect();
        keys.iter().for_each(|key| self.remove(*key));
        !keys.is_empty()
    }

    /// The records in a range of keys, newest first.
    pub(super) fn newest_first(&self, keys: Range<Key>) -> impl Iterator<Item = &Record> {
        self.records.range(keys.start..keys.end.max(keys.start)).rev().map(|(_, (_, record))| record)
    }

    /// The records that were inserted after a sequence number, with their own.
    pub(super) fn inserted_after(&self, sequence: u64) -> impl Iterator<Item = (u64, &Record)> {
        let keys = self.sequence.range((Bound::Excluded(sequence), Bound::Unbounded));
        keys.filter_map(|(sequence, key)| Some((*sequence, &self.records.get(key)?.1)))
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    pub(super) fn bytes(&self) -> usize {
        self.pools.iter().map(|pool| pool.bytes).sum()
    }
}

impl Pool {
    fn next_eviction(&self) -> Option<Key> {
        if self.bytes <= self.bytes_max {
            return None;
        }
        self.projects.values().max_by_key(|share| share.bytes)?.keys.first().copied()
    }
}
