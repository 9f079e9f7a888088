//! A bounded table of per-client state that keeps the most recently seen addresses.
//!
//! There are two generations. When the young one is full it becomes the old one, and the old one is forgotten. Whoever comes back in time is
//! young again. So nobody has to be looked for who could go, and a flood of addresses costs no more memory than there is for it.

use std::{
    array,
    collections::HashMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    mem,
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

/// Parts of a memory, of which none waits for another.
const PARTS: usize = 32;

#[derive(Debug)]
struct Generations<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    /// How many the young one has at most.
    room: usize,
}

/// What all workers remember together.
#[derive(Debug)]
pub(crate) struct Memory<V>([Mutex<Generations<IpAddr, V>>; PARTS]);

impl<K: Eq + Hash, V: Copy> Generations<K, V> {
    fn new(room: usize) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), room }
    }

    /// Changes what is remembered of somebody; of a stranger, that is `first`.
    fn change<T>(&mut self, key: K, first: V, change: impl FnOnce(&mut V) -> T) -> T {
        if let Some(known) = self.young.get_mut(&key) {
            return change(known);
        }
        let mut value = self.old.remove(&key).unwrap_or(first);
        if self.young.len() >= self.room {
            self.old = mem::take(&mut self.young);
        }
        let outcome = change(&mut value);
        self.young.insert(key, value);
        outcome
    }
}

impl<V: Copy> Memory<V> {
    /// A memory for so many addresses. About half as many, the last ones, are sure to be in it.
    pub(crate) fn new(addresses: usize) -> Self {
        Self(array::from_fn(|_| Mutex::new(Generations::new(addresses / PARTS / 2))))
    }

    /// Changes what is remembered of an address; of a stranger's, that is `first`.
    pub(crate) fn change<T>(&self, address: IpAddr, first: V, change: impl FnOnce(&mut V) -> T) -> T {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        let part = usize::try_from(hash % PARTS as u64).unwrap_or(0);
        self.0[part].lock().unwrap_or_else(PoisonError::into_inner).change(address, first, change)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn last_ones_are_remembered_and_memory_has_an_end() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let room = random.random_range(1..20);
            let mut memory = Generations::new(room);
            // The last ones that were heard of, with what is to be remembered of them.
            let mut last: VecDeque<(u32, u32)> = VecDeque::new();
            for number in 1..2_000 {
                let key = random.random_range(0..60);
                let known = memory.change(key, 0, |value| mem::replace(value, number));
                if let Some(index) = last.iter().position(|(other, _)| *other == key) {
                    assert_eq!(last.remove(index).map(|(_, value)| value), Some(known), "seed {seed}");
                }
                last.push_back((key, number));
                if last.len() > room {
                    last.pop_front();
                }
                assert!(memory.young.len() <= room && memory.old.len() <= room, "seed {seed}");
            }
        }
    }

    #[test]
    fn workers_remember_together() {
        let memory = Memory::new(1_000);
        for last in 0..200 {
            memory.change([10, 0, 0, last].into(), 0, |count| *count += u32::from(last));
        }
        assert_eq!(memory.change([10, 0, 0, 7].into(), 0, |count| *count), 7);
    }
}
