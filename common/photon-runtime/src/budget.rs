//! Per-key limits on concurrent use, such as the requests or connections of each project.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Counts the permits that each key holds. Clones share the counts, and idle keys take no memory.
#[derive(Debug, Clone)]
pub struct Budget<K = String>(Arc<Mutex<Counts<K>>>);

#[derive(Debug)]
struct Counts<K> {
    by_key: HashMap<K, usize>,
    total: usize,
}

/// One unit of a [`Budget`], released on drop.
#[derive(Debug)]
#[must_use]
pub struct BudgetPermit<K: Eq + Hash = String> {
    budget: Budget<K>,
    key: K,
}

impl<K> Default for Budget<K> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Counts { by_key: HashMap::new(), total: 0 })))
    }
}

impl<K> Budget<K> {
    fn counts(&self) -> MutexGuard<'_, Counts<K>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Eq + Hash + Clone> Budget<K> {
    /// Takes a permit, unless the key already holds `limit`.
    pub fn try_acquire(&self, key: K, limit: usize) -> Option<BudgetPermit<K>> {
        self.acquire_below(key, |_total| limit)
    }

    /// Takes one of `capacity` permits, if the key holds fewer than are free.
    ///
    /// One busy key gets half of them and two get a third each, so that some remain for the next key.
    pub fn try_acquire_share(&self, key: K, capacity: usize) -> Option<BudgetPermit<K>> {
        self.acquire_below(key, |total| capacity.saturating_sub(total))
    }

    /// The number of permits that the key holds.
    pub fn used(&self, key: &K) -> usize {
        self.counts().by_key.get(key).copied().unwrap_or(0)
    }

    fn acquire_below(&self, key: K, limit: impl FnOnce(usize) -> usize) -> Option<BudgetPermit<K>> {
        let mut counts = self.counts();
        let used = counts.by_key.get(&key).copied().unwrap_or(0);
        if used >= limit(counts.total) {
            return None;
        }
        counts.by_key.insert(key.clone(), used + 1);
        counts.total += 1;
        Some(BudgetPermit { budget: self.clone(), key })
    }
}

impl<K: Eq + Hash> Drop for BudgetPermit<K> {
    fn drop(&mut self) {
        let mut counts = self.budget.counts();
        counts.total -= 1;
        match counts.by_key.get_mut(&self.key) {
            Some(used) if *used > 1 => *used -= 1,
            _ => {
                counts.by_key.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn limit_applies_per_key_until_release() {
        let budget = Budget::default();
        let permits: Vec<_> = iter::from_fn(|| budget.try_acquire("a", 3)).collect();
        assert_eq!(budget.used(&"a"), 3);
        assert!(budget.try_acquire("b", 3).is_some());
        drop(permits);
        assert!(budget.counts().by_key.is_empty());
        assert_eq!(budget.counts().total, 0);
    }

    #[test]
    fn share_leaves_permits_for_other_keys() {
        let budget = Budget::default();
        let exhaust = |key| iter::from_fn(|| budget.try_acquire_share(key, 16)).collect::<Vec<_>>();
        let permits = ["a", "b", "c"].map(exhaust);
        assert_eq!(permits.map(|permits| permits.len()), [8, 4, 2]);
    }
}
