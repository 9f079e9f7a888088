//! Slot allocation in a table. Pure.

use std::collections::{BTreeMap, VecDeque};

/// The slots of a table, and who has them.
#[derive(Debug)]
pub(crate) struct Slots<K> {
    taken: BTreeMap<K, u32>,
    /// The one that was free for the longest comes first: what refers to the last owner is gone by then, as far as it can be.
    free: VecDeque<u32>,
}

impl<K: Ord> Slots<K> {
    /// So many slots, of which some are taken.
    pub(crate) fn new(count: u32, taken: BTreeMap<K, u32>) -> Self {
        let mut is_free = vec![true; usize::try_from(count).unwrap_or_default()];
        for slot in taken.values().filter_map(|slot| usize::try_from(*slot).ok()) {
            if let Some(is_free) = is_free.get_mut(slot) {
                *is_free = false;
            }
        }
        let free = (0..count).zip(is_free).filter(|(_, is_free)| *is_free).map(|(slot, _)| slot).collect();
        Self { taken, free }
    }

    /// The slot that somebody has, or gets now. `None`: all are taken.
    pub(crate) fn take(&mut self, key: K) -> Option<u32> {
        if let Some(slot) = self.taken.get(&key) {
            return Some(*slot);
        }
        let slot = self.free.pop_front()?;
        self.taken.insert(key, slot);
        Some(slot)
    }

    /// Takes away the slots of all for whom this is not true, and returns them.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) -> Vec<(K, u32)> {
        let gone: Vec<_> = self.taken.extract_if(.., |key, _| !is_kept(key)).collect();
        self.free.extend(gone.iter().map(|(_, slot)| *slot));
        gone
    }

    /// The slot that somebody has.
    pub(crate) fn get(&self, key: &K) -> Option<u32> {
        self.taken.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_stays_whose_it_is_and_is_used_again_as_late_as_possible() {
        let mut slots = Slots::new(4, BTreeMap::from([("a", 2)]));
        assert_eq!(["a", "b", "c"].map(|key| slots.take(key)), [Some(2), Some(0), Some(1)]);
        assert_eq!(slots.retain(|key| *key != "b"), [("b", 0)]);
        assert_eq!(["d", "e", "f"].map(|key| slots.take(key)), [Some(3), Some(0), None]);
        assert_eq!((slots.get(&"a"), slots.get(&"b")), (Some(2), None));
    }
}
