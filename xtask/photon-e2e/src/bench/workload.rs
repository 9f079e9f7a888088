//! The workload shared by the database benchmarks: operations, keys, connections and resource accounting.

use std::{cell::RefCell, collections::HashMap, path::Path};

use anyhow::Result;
use bytes::Bytes;
use rand::{Rng as _, rngs::SmallRng};

use super::{Usage, load::KEYS};
use crate::process;

const VALUE_BYTES: usize = 256;
const KEY_BYTES: usize = 64;
/// The maximum number of connections that a product's clients share.
pub(super) const CONNECTIONS: u32 = 16;
/// Keys that each client swaps.
const OWN_KEYS: u64 = 64;
/// The number of concurrent batch writes while the keys are preloaded.
pub(super) const FILL_CONCURRENCY: usize = 64;
/// Writes per batch.
const BATCH: u64 = 32;
/// The distance between a batch's keys. It is coprime to [`KEYS`], so they are distinct.
const BATCH_STRIDE: u64 = 61_803;
/// In the mixed workload, one in this many operations is a write.
const WRITES_ONE_IN: u64 = 10;

thread_local! {
    static VALUES: RefCell<SmallRng> = RefCell::new(rand::make_rng());
}

/// One operation of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Writes a key unconditionally.
    Put,
    /// Reads a key, linearizably.
    Get,
    /// Nine reads for each write.
    Mix,
    /// Compares and swaps a key that is private to the client.
    Swap,
    /// Writes several keys atomically.
    Batch,
    /// Reads and swaps a private key in one transaction.
    ReadAndSwap,
}

/// Returns the workload key with this number, padded to 64 bytes.
pub(super) fn key(number: u64) -> Vec<u8> {
    padded(format!("/load/{number:016x}"))
}

fn padded(key: String) -> Vec<u8> {
    let mut key = key.into_bytes();
    key.resize(KEY_BYTES, b'k');
    key
}

/// Returns a new random value, which does not compress.
pub(super) fn value() -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    VALUES.with_borrow_mut(|rng| rng.fill_bytes(&mut value));
    value.into()
}

/// Returns the key numbers of a batch, scattered over the whole key space.
pub(super) fn batch(first: u64) -> impl Iterator<Item = u64> {
    (first..first + BATCH).map(|number| number * BATCH_STRIDE % KEYS)
}

/// Returns the first numbers of the batches that together write every key.
pub(super) fn all_batches() -> impl Iterator<Item = u64> {
    (0..KEYS.div_ceil(BATCH)).map(|index| index * BATCH)
}

/// Whether the mixed workload writes, rather than reads, this key number.
pub(super) fn is_write(number: u64) -> bool {
    number.is_multiple_of(WRITES_ONE_IN)
}

/// Keys that only one client writes, with their latest versions.
#[derive(Debug)]
pub(super) struct OwnKeys {
    owner: String,
    versions: HashMap<Vec<u8>, u64>,
}

impl OwnKeys {
    pub(super) fn new(owner: String) -> Self {
        Self { owner, versions: HashMap::new() }
    }

    /// Maps `number` to a private key and its version, which is 0 if the key was never written.
    pub(super) fn pick(&self, number: u64) -> (Vec<u8>, u64) {
        let key = padded(format!("/cas/{}/{:x}", self.owner, number % OWN_KEYS));
        let version = self.versions.get(&key).copied().unwrap_or(0);
        (key, version)
    }

    pub(super) fn set_version(&mut self, key: Vec<u8>, version: u64) {
        self.versions.insert(key, version);
    }
}

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub(super) operation: Operation,
    pub(super) clients: u32,
    /// The round's index.
    pub(super) number: u32,
}

/// Returns the servers' cumulative usage. Disk writes are counted per device, which works because the
/// products run one at a time.
pub(super) fn usage(data_dir: &Path, pids: &[u32]) -> Result<Usage> {
    let mut usage = Usage { written_bytes: process::written_bytes(data_dir)?, ..Usage::default() };
    for pid in pids {
        usage.cpu_s += process::cpu_s([*pid])?;
        usage.resident_bytes = usage.resident_bytes.max(process::resident_bytes(*pid)?);
    }
    Ok(usage)
}

/// Assigns each client a connection, round-robin, and a set of private keys.
pub(super) fn assign_connections<C: Clone>(
    connections: &[C],
    round: Round,
) -> impl Iterator<Item = (C, OwnKeys)> {
    let Round { clients, number, .. } = round;
    let keys = (0..clients).map(move |client| OwnKeys::new(format!("{clients}-{number}-{client}")));
    connections.iter().cloned().cycle().zip(keys)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn batches_are_scattered_and_cover_every_key() {
        let mut numbers: Vec<u64> = batch(KEYS - 1).collect();
        numbers.sort_unstable();
        assert!(numbers.windows(2).all(|pair| pair[1] - pair[0] > 1_000), "{numbers:?}");

        let written: BTreeSet<u64> = all_batches().flat_map(batch).collect();
        assert!(written.into_iter().eq(0..KEYS));
    }
}
