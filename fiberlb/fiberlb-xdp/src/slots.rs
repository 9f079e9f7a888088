//! Slot allocation in a table. Pure.

use std::collections::{BTreeMap, VecDeque};

/// Assigns the slots of an array map to keys.
#[derive(Debug)]
pub(crate) struct Slots<K> {
    allocated: BTreeMap<K, u32>,
    /// Reused in FIFO order, so that stale references to a slot's previous owner have as long as possible to
    /// expire.
    free: VecDeque<u32>,
}

impl<K: Ord> Slots<K> {
    /// Creates `count` slots, of which those in `allocated` are already in use.
    pub(crate) fn new(count: u32, allocated: BTreeMap<K, u32>) -> Self {
        let mut is_free = vec![true; usize::try_from(count).unwrap_or_default()];
        for slot in allocated.values().filter_map(|slot| usize::try_from(*slot).ok()) {
            if let Some(is_free) = is_free.get_mut(slot) {
                *is_free = false;
            }
        }
        let free = (0..count).zip(is_free).filter(|(_, is_free)| *is_free).map(|(slot, _)| slot).collect();
        Self { allocated, free }
    }

    /// Returns the slot of `key`, allocating one if necessary. Returns `None` if no slot is free.
    pub(crate) fn get_or_allocate(&mut self, key: K) -> Option<u32> {
        if let Some(slot) = self.allocated.get(&key) {
            return Some(*slot);
        }
        let slot = self.free.pop_front()?;
        self.allocated.insert(key, slot);
        Some(slot)
    }

    /// Frees the slots of the keys that fail the predicate, and returns them.
    pub(crate) fn retain(&mut self, should_retain: impl Fn(&K) -> bool) -> Vec<(K, u32)> {
        let freed: Vec<_> = self.allocated.extract_if(.., |key, _| !should_retain(key)).collect();
        self.free.extend(freed.iter().map(|(_, slot)| *slot));
        freed
    }

    pub(crate) fn get(&self, key: &K) -> Option<u32> {
        self.allocated.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_stable_and_reused_in_fifo_order() {
        let mut slots = Slots::new(4, BTreeMap::from([("a", 2)]));
        assert_eq!(["a", "b", "c"].map(|key| slots.get_or_allocate(key)), [Some(2), Some(0), Some(1)]);
        assert_eq!(slots.retain(|key| *key != "b"), [("b", 0)]);
        assert_eq!(["d", "e", "f"].map(|key| slots.get_or_allocate(key)), [Some(3), Some(0), None]);
        assert_eq!((slots.get(&"a"), slots.get(&"b")), (Some(2), None));
    }
}
