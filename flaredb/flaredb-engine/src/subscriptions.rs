//! Tells each watcher when a key under its prefix changes, and which revisions it can skip.
//!
//! A subscription holds no events, only the bounds of the revisions that may concern it. The watcher reads
//! those from the history. So a write costs nothing for unrelated watchers, and an idle watcher is never
//! behind a history compaction.
//!
//! A change that has no events, such as a snapshot installation, a migration step or the deletion of the
//! namespace, concerns every subscription of the namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound::{Included, Unbounded},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::{NamespaceId, Region, namespace::Table};

/// A key that a revision put or deleted.
#[derive(Debug)]
pub(crate) struct ChangedKey {
    pub(crate) namespace: NamespaceId,
    pub(crate) revision: u64,
    pub(crate) key: Bytes,
}

/// The subscriptions of one region.
#[derive(Default)]
pub(crate) struct Subscriptions(Mutex<State>);

#[derive(Default)]
struct State {
    namespaces: BTreeMap<NamespaceId, Subscribers>,
    last_id: u64,
    /// Whether the last write concerned a subscriber.
    has_woken: bool,
}

/// The subscriptions of one namespace, by prefix and id.
struct Subscribers {
    /// The last revision that was published to the subscriptions.
    revision: u64,
    by_prefix: BTreeMap<Bytes, BTreeMap<u64, Subscriber>>,
}

struct Subscriber {
    /// The first and last revision that may have unread events.
    unread: Option<(u64, u64)>,
    /// Set by a change without events. Only a read shows whether the watch can continue.
    must_read: bool,
    wake: Box<dyn Fn() + Send + Sync>,
}

/// A watcher's interest in the keys under a prefix. Dropping it unsubscribes.
pub struct PrefixSubscription {
    subscriptions: Arc<Subscriptions>,
    namespace: NamespaceId,
    prefix: Bytes,
    id: u64,
}

impl fmt::Debug for PrefixSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("PrefixSubscription");
        debug.field("namespace", &self.namespace).field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl Region {
    /// Subscribes to the keys under `prefix`. `wake` is called on the applying thread whenever
    /// [`PrefixSubscription::advance`] may have news. It must neither block nor use a subscription.
    pub fn subscribe(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        wake: impl Fn() + Send + Sync + 'static,
    ) -> PrefixSubscription {
        let prefix = Bytes::copy_from_slice(prefix);
        let subscriptions = Arc::clone(self.subscriptions());
        let mut state = subscriptions.lock();
        state.last_id += 1;
        let id = state.last_id;
        // The writer replaces the table before it publishes, so all later revisions are still to be published.
        let subscribers = state.namespaces.entry(namespace).or_insert_with(|| Subscribers {
            revision: self.with_namespace(namespace, |info| info.revision).unwrap_or(0),
            by_prefix: BTreeMap::new(),
        });
        let unread = Some((0, subscribers.revision));
        let subscriber = Subscriber { unread, must_read: true, wake: Box::new(wake) };
        subscribers.by_prefix.entry(prefix.clone()).or_default().insert(id, subscriber);
        drop(state);
        PrefixSubscription { subscriptions, namespace, prefix, id }
    }

    /// Whether the last applied batch concerned a subscription.
    pub fn has_woken_subscribers(&self) -> bool {
        self.subscriptions().lock().has_woken
    }
}

impl PrefixSubscription {
    /// Moves `next`, the watcher's first unread revision, past the revisions that have no events under the
    /// prefix. Returns true if the watcher must now read the [events](Region::events) from there, and false
    /// if it can wait to be woken.
    #[must_use]
    pub fn advance(&self, next: &mut u64) -> bool {
        let mut state = self.subscriptions.lock();
        let Some(subscribers) = state.namespaces.get_mut(&self.namespace) else { return true };
        let subscriber =
            subscribers.by_prefix.get_mut(&self.prefix).and_then(|group| group.get_mut(&self.id));
        let Some(subscriber) = subscriber else { return true };
        subscriber.unread = subscriber.unread.filter(|(_, last)| *last >= *next);
        let first_unpublished = subscribers.revision.saturating_add(1);
        let first_unread = subscriber.unread.map_or(first_unpublished, |(first, _)| first);
        *next = first_unread.max(*next);
        std::mem::take(&mut subscriber.must_read) || subscriber.unread.is_some()
    }
}

impl Drop for PrefixSubscription {
    fn drop(&mut self) {
        let mut state = self.subscriptions.lock();
        let Some(subscribers) = state.namespaces.get_mut(&self.namespace) else { return };
        if let Some(group) = subscribers.by_prefix.get_mut(&self.prefix) {
            group.remove(&self.id);
            if group.is_empty() {
                subscribers.by_prefix.remove(&self.prefix);
            }
        }
        if subscribers.by_prefix.is_empty() {
            state.namespaces.remove(&self.namespace);
        }
    }
}

impl Subscriptions {
    /// Publishes a write. `keys` are in revision order, `rewritten` are the namespaces that changed without
    /// events, and `table` is the state after the write.
    pub(crate) fn publish(&self, keys: &[ChangedKey], rewritten: &BTreeSet<NamespaceId>, table: &Table) {
        let mut state = self.lock();
        let mut has_woken = false;
        for keys in keys.chunk_by(|left, right| left.namespace == right.namespace) {
            let namespace = keys[0].namespace;
            if let Some(subscribers) = state.namespaces.get_mut(&namespace)
                && !rewritten.contains(&namespace)
            {
                has_woken |= subscribers.publish_keys(keys);
            }
        }
        for namespace in rewritten {
            if let Some(subscribers) = state.namespaces.get_mut(namespace) {
                subscribers.publish_to_all(table.get(*namespace).map(|info| info.revision));
                has_woken = true;
            }
        }
        state.has_woken = has_woken;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subscribers {
    /// Returns whether a subscriber was woken.
    fn publish_keys(&mut self, keys: &[ChangedKey]) -> bool {
        // Collect by prefix first, so that each subscriber is woken once.
        let mut matches: BTreeMap<&[u8], (u64, u64)> = BTreeMap::new();
        for changed in keys {
            for_each_prefix(&self.by_prefix, &changed.key, |prefix| {
                matches.entry(prefix).or_insert((changed.revision, changed.revision)).1 = changed.revision;
            });
            self.revision = self.revision.max(changed.revision);
        }
        for (&prefix, &(first, last)) in &matches {
            for subscriber in self.by_prefix.get_mut(prefix).into_iter().flat_map(BTreeMap::values_mut) {
                subscriber.add_unread(first, last);
            }
        }
        !matches.is_empty()
    }

    /// Marks everything after the last published revision as unread. `revision` is `None` if the namespace is
    /// gone.
    fn publish_to_all(&mut self, revision: Option<u64>) {
        let first = self.revision.saturating_add(1);
        self.revision = revision.unwrap_or(self.revision);
        for subscriber in self.by_prefix.values_mut().flat_map(BTreeMap::values_mut) {
            subscriber.must_read = true;
            subscriber.add_unread(first, self.revision);
        }
    }
}

impl Subscriber {
    /// Adds the revisions `first..=last`, which may be none, and wakes the watcher.
    fn add_unread(&mut self, first: u64, last: u64) {
        if first <= last {
            let (known_first, known_last) = self.unread.unwrap_or((first, last));
            self.unread = Some((known_first.min(first), known_last.max(last)));
        }
        (self.wake)();
    }
}

/// Calls `found` with each prefix of `key` that is in `map`, longest first.
fn for_each_prefix<'k, T>(map: &BTreeMap<Bytes, T>, key: &'k [u8], mut found: impl FnMut(&'k [u8])) {
    let mut probe = key;
    while let Some((candidate, _)) = map.range::<[u8], _>((Unbounded, Included(probe))).next_back() {
        let common_len = candidate.iter().zip(probe).take_while(|(left, right)| left == right).count();
        probe = &probe[..common_len];
        if common_len == candidate.len() {
            found(probe);
            let Some((_, shorter)) = probe.split_last() else { return };
            probe = shorter;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn finds_exactly_the_prefixes_of_a_key(prefixes in vec(vec(0..3_u8, 0..4), 0..12), key in vec(0..3_u8, 0..5)) {
            let map: BTreeMap<Bytes, ()> = prefixes.into_iter().map(|prefix| (prefix.into(), ())).collect();
            let mut found = Vec::new();

            for_each_prefix(&map, &key, |prefix| found.push(prefix));

            let expected: Vec<&[u8]> =
                map.keys().rev().map(|prefix| &prefix[..]).filter(|prefix| key.starts_with(prefix)).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
