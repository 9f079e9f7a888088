//! Notifies watchers of namespace changes and of this replica's freshness.
//!
//! The engine calls the hub on the apply thread after each apply, so the hub only wakes tasks. It queues no
//! events. Each watcher reads the engine's history at its own pace, so it can neither lose an event nor block
//! other tasks. A watcher of a prefix uses [`flaredb_engine::Region::subscribe`] for changes, and the hub only
//! for freshness.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError, RwLock},
    time::Duration,
};

use flaredb_engine::NamespaceId;
use tokio::{sync::watch, time::Instant};

/// Watchers are woken for a confirmation at most this often. Every new watch and many reads cause one.
const CONTACT_SIGNAL_INTERVAL: Duration = Duration::from_millis(250);

/// The subscriptions of one region.
#[derive(Debug, Default)]
pub struct Hub {
    namespaces: RwLock<BTreeMap<NamespaceId, watch::Sender<()>>>,
    contact: watch::Sender<Option<Instant>>,
    contact_signalled_at: Mutex<Option<Instant>>,
}

/// The receivers held by one watcher.
#[derive(Debug, Clone)]
pub struct Subscription {
    /// Signals each change to the namespace.
    pub changes: watch::Receiver<()>,
    /// The latest instant at which this replica is known to have been up to date. See [`Hub::confirmed`].
    pub contact: watch::Receiver<Option<Instant>>,
}

impl Hub {
    /// Creates a hub with no subscribers.
    pub fn new() -> Self {
        Self::default()
    }

    /// Subscribes to future changes of `namespace`.
    pub fn subscribe(&self, namespace: NamespaceId) -> Subscription {
        let mut namespaces = self.namespaces.write().unwrap_or_else(PoisonError::into_inner);
        // Drop entries without subscribers, so that the map never outgrows the number of open watches.
        namespaces.retain(|_, changes| changes.receiver_count() > 0);
        let changes = namespaces.entry(namespace).or_insert_with(|| watch::Sender::new(())).subscribe();
        Subscription { changes, contact: self.contact.subscribe() }
    }

    /// Subscribes to confirmations only. See [`Subscription::contact`].
    pub fn contact(&self) -> watch::Receiver<Option<Instant>> {
        self.contact.subscribe()
    }

    /// Wakes the subscribers of the `changed` namespaces.
    pub fn wake(&self, changed: &[NamespaceId]) {
        let namespaces = self.namespaces.read().unwrap_or_else(PoisonError::into_inner);
        for changes in changed.iter().filter_map(|namespace| namespaces.get(namespace)) {
            changes.send_replace(());
        }
    }

    /// Records that this replica has applied a read index that it requested at `requested_at`.
    pub fn confirm(&self, requested_at: Instant) {
        self.contact.send_if_modified(|latest| {
            // Confirmations can arrive out of order, so keep the latest.
            *latest = (*latest).max(Some(requested_at));
            let mut signalled_at = self.contact_signalled_at.lock().unwrap_or_else(PoisonError::into_inner);
            let is_due = signalled_at.is_none_or(|time| time.elapsed() >= CONTACT_SIGNAL_INTERVAL);
            if is_due {
                *signalled_at = Some(Instant::now());
            }
            is_due
        });
    }

    /// Returns the latest instant such that this replica holds all writes acknowledged before it. Returns
    /// `None` if the replica has not caught up since startup.
    pub fn confirmed(&self) -> Option<Instant> {
        *self.contact.borrow()
    }

    /// Waits until this replica has caught up once since startup. Until then, even an eventual read could
    /// return older data than this replica served before the restart.
    pub async fn recovered(&self) {
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(self.contact.subscribe().wait_for(Option::is_some).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_waiters_of_a_changed_namespace_wake() {
        let hub = Hub::new();
        let one = NamespaceId(1);
        let two = NamespaceId(2);
        let mut subscription_one = hub.subscribe(one);
        let subscription_two = hub.subscribe(two);
        hub.wake(&[one]);
        subscription_one.changes.changed().await.unwrap();
        assert!(!subscription_two.changes.has_changed().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_confirmations_are_recorded_but_signalled_once() {
        let hub = Hub::new();
        let mut contact = hub.contact();
        hub.confirm(Instant::now());
        contact.changed().await.unwrap();

        tokio::time::advance(CONTACT_SIGNAL_INTERVAL / 2).await;
        hub.confirm(Instant::now());
        assert!(!contact.has_changed().unwrap());
        assert_eq!(hub.confirmed(), Some(Instant::now()));

        tokio::time::advance(CONTACT_SIGNAL_INTERVAL / 2).await;
        hub.confirm(Instant::now());
        assert!(contact.has_changed().unwrap());
    }

    #[test]
    fn dropped_subscriptions_are_removed() {
        let hub = Hub::new();
        (0..100).for_each(|id| drop(hub.subscribe(NamespaceId(id))));
        let subscription = hub.subscribe(NamespaceId(100));
        assert_eq!(hub.namespaces.read().unwrap().len(), 1);
        drop(subscription);
    }
}
