//! A bounded table of per-client state that keeps the most recently seen addresses.
//!
//! It has two generations. When the young one is full, it replaces the old one, which is dropped. Accessing
//! an old entry moves it back to the young generation. Eviction therefore needs no search, and a flood of
//! addresses cannot exceed the memory bound.

use std::{
    array,
    collections::HashMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    mem,
    net::IpAddr,
};

use parking_lot::Mutex;

/// The number of independently locked shards.
const SHARDS: usize = 32;

#[derive(Debug)]
struct Generations<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    /// The most entries in the young generation.
    capacity: usize,
}

/// Per-client state, shared by all workers.
#[derive(Debug)]
pub(crate) struct ClientTable<V>([Mutex<Generations<IpAddr, V>>; SHARDS]);

impl<K: Eq + Hash, V: Copy> Generations<K, V> {
    fn new(capacity: usize) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), capacity }
    }

    /// Updates the value for `key`, starting from `default` if the key is absent.
    fn update<T>(&mut self, key: K, default: V, change: impl FnOnce(&mut V) -> T) -> T {
        if let Some(existing) = self.young.get_mut(&key) {
            return change(existing);
        }
        let mut value = self.old.remove(&key).unwrap_or(default);
        if self.young.len() >= self.capacity {
            self.old = mem::take(&mut self.young);
        }
        let outcome = change(&mut value);
        self.young.insert(key, value);
        outcome
    }
}

impl<V: Copy> ClientTable<V> {
    /// Creates a table for up to `capacity` addresses. About the most recent half are guaranteed to be
    /// retained.
    pub(crate) fn new(capacity: usize) -> Self {
        Self(array::from_fn(|_| Mutex::new(Generations::new(capacity / SHARDS / 2))))
    }

    /// Updates the value for `address`, starting from `default` if the address is absent.
    pub(crate) fn update<T>(&self, address: IpAddr, default: V, change: impl FnOnce(&mut V) -> T) -> T {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        let shard = usize::try_from(hash % SHARDS as u64).unwrap_or(0);
        self.0[shard].lock().update(address, default, change)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn recent_keys_are_retained_and_size_is_bounded() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let capacity = random.random_range(1..20);
            let mut table = Generations::new(capacity);
            // The model: the most recently used keys, with their expected values.
            let mut recent: VecDeque<(u32, u32)> = VecDeque::new();
            for number in 1..2_000 {
                let key = random.random_range(0..60);
                let existing = table.update(key, 0, |value| mem::replace(value, number));
                if let Some(index) = recent.iter().position(|(other, _)| *other == key) {
                    assert_eq!(recent.remove(index).map(|(_, value)| value), Some(existing), "seed {seed}");
                }
                recent.push_back((key, number));
                if recent.len() > capacity {
                    recent.pop_front();
                }
                assert!(table.young.len() <= capacity && table.old.len() <= capacity, "seed {seed}");
            }
        }
    }

    #[test]
    fn sharded_table_keeps_values_per_address() {
        let table = ClientTable::new(1_000);
        for last_octet in 0..200 {
            table.update([10, 0, 0, last_octet].into(), 0, |count| *count += u32::from(last_octet));
        }
        assert_eq!(table.update([10, 0, 0, 7].into(), 0, |count| *count), 7);
    }
}
