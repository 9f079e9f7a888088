//! Helpers for persistent maps, whose clones share their unchanged entries. Pure.

use std::borrow::Borrow;

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};

/// The keys that were added, changed or removed. Parts that the maps share are skipped.
pub(crate) fn changed_keys<K: Ord + Clone, V: PartialEq>(old: &OrdMap<K, V>, new: &OrdMap<K, V>) -> Vec<K> {
    let keys = old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => {
            key.clone()
        }
    });
    keys.collect()
}

/// Sets an entry, or with `None` removes it.
pub(crate) fn set_entry<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// A persistent map from keys to sets. A key exists only while it has a value.
#[derive(Debug, Clone)]
pub(crate) struct MultiMap<K: Ord, V: Ord>(OrdMap<K, OrdSet<V>>);

impl<K: Ord, V: Ord> Default for MultiMap<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone, V: Ord + Clone> MultiMap<K, V> {
    /// Adds or removes one value of a key.
    pub(crate) fn set(&mut self, key: K, value: V, is_present: bool) {
        if is_present {
            self.0.entry(key).or_default().insert(value);
        } else if let Some(values) = self.0.get_mut(&key) {
            values.remove(&value);
            if values.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    /// The values of a key, in order.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> impl Iterator<Item = &V> + use<'_, K, V, Q>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).into_iter().flatten()
    }

    /// The number of values of a key.
    pub(crate) fn count<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map_or(0, OrdSet::len)
    }

    /// The keys whose values differ from those in `previous`.
    pub(crate) fn changed_since(&self, previous: &Self) -> Vec<K> {
        changed_keys(&previous.0, &self.0)
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.0.keys()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().flat_map(|(key, values)| values.iter().map(move |value| (key, value)))
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    /// A missed key would leave a listener with its old rules, so this checks the library on deep trees.
    #[test]
    fn changed_keys_match_full_comparison() {
        const KEYS: u32 = 3_000;
        let mut random = StdRng::seed_from_u64(1);
        let mut map: OrdMap<u32, u8> = (0..KEYS).map(|key| (key, 0_u8)).collect();
        for _ in 0..photon_testkit::cases(100, 5_000) {
            let previous = map.clone();
            for _ in 0..random.random_range(1..4) {
                let first = random.random_range(0..KEYS);
                let length = 1 << random.random_range(0..8);
                let value = random.random_bool(0.6).then(|| random.random_range(0..3));
                (first..KEYS).take(length).for_each(|key| set_entry(&mut map, key, value));
            }

            let expected: Vec<u32> = (0..KEYS).filter(|key| previous.get(key) != map.get(key)).collect();
            assert_eq!(changed_keys(&previous, &map), expected);
        }
    }
}
