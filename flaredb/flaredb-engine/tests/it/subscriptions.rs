//! Which writes wake a subscription, and which revisions its watcher can skip.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use flaredb_engine::{EventLimits, NamespaceId, PrefixSubscription, ReadError, Region};
use flaredb_proto::v1::{CompactHistory, DeleteNamespaceRequest, LeaveRequest, flare_request::Command};
use proptest::prelude::*;

use crate::store::{Store, commit};

const NAMESPACE: NamespaceId = NamespaceId(1);
/// One revision per read, so that `reads` counts the revisions that were scanned.
const LIMITS: EventLimits = EventLimits { revisions_max: 1, bytes_max: 1 << 20 };

struct Watcher {
    region: Region,
    prefix: String,
    subscription: PrefixSubscription,
    wakes: Arc<AtomicU32>,
    next: u64,
    reads: u32,
}

impl Watcher {
    /// Watches from the first revision.
    fn new(store: &Store, prefix: &str) -> Self {
        let wakes = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&wakes);
        let subscription = store.region.subscribe(NAMESPACE, prefix.as_bytes(), move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        Self {
            region: store.region.clone(),
            prefix: prefix.to_owned(),
            subscription,
            wakes,
            next: 1,
            reads: 0,
        }
    }

    /// Returns a watcher that has caught up and waits to be woken.
    fn idle(store: &Store, prefix: &str) -> Self {
        let mut watcher = Self::new(store, prefix);
        watcher.poll().unwrap();
        Self { reads: 0, ..watcher }
    }

    /// Returns the new revisions under the prefix.
    fn poll(&mut self) -> Result<Vec<u64>, ReadError> {
        let mut revisions = Vec::new();
        while self.subscription.advance(&mut self.next) {
            let batch = self.region.events(NAMESPACE, self.prefix.as_bytes(), self.next, LIMITS)?;
            self.reads += 1;
            self.next = batch.next;
            revisions.extend(batch.revisions.iter().map(|revision| revision.revision));
        }
        Ok(revisions)
    }

    fn take_wakes(&self) -> u32 {
        self.wakes.swap(0, Ordering::Relaxed)
    }
}

fn write(key: &str) -> Command {
    commit(&[], &[(key, Some("v"))], "")
}

fn compact(revision: u64) -> Command {
    Command::CompactHistory(CompactHistory { namespace_id: 1, revision, ids_revision: None })
}

#[test]
fn write_wakes_only_its_prefixes() {
    let mut store = Store::strong();
    let watchers = ["", "/a/", "/a/1", "/a/10", "/b/", "/"].map(|prefix| Watcher::idle(&store, prefix));

    store.apply_all(vec![write("/a/1"), write("/a/2")]);

    assert_eq!(watchers.each_ref().map(Watcher::take_wakes), [1, 1, 1, 0, 0, 1]);
}

#[test]
fn sleeping_watcher_skips_compacted_and_unrelated_revisions() {
    let mut store = Store::strong().in_newest_format();
    let mut watcher = Watcher::idle(&store, "/quiet/");
    store.apply_all(vec![write("/busy"); 100]);
    store.apply(compact(50));
    assert_eq!(watcher.take_wakes(), 0);

    store.apply_all(vec![write("/busy"), write("/quiet/1"), write("/busy")]);

    assert_eq!(watcher.poll().unwrap(), [102]);
    assert_eq!((watcher.reads, watcher.next), (1, 104));
}

#[test]
fn compacted_event_is_reported_not_skipped() {
    let mut store = Store::strong().in_newest_format();
    let mut watcher = Watcher::idle(&store, "/quiet/");

    store.apply_all(vec![write("/quiet/1"), write("/busy"), compact(2)]);

    assert!(matches!(watcher.poll(), Err(ReadError::TooOld { requested: 1, .. })));
}

#[test]
fn installed_snapshot_delivers_its_events_or_too_old() {
    let mut source = Store::strong().in_newest_format();
    let target = Store::strong();
    let mut watcher = Watcher::idle(&target, "/quiet/");
    source.apply_all(vec![write("/busy"), write("/quiet/1"), write("/busy")]);
    target.install_from(&source);
    assert_eq!((watcher.take_wakes(), watcher.poll().unwrap()), (1, vec![2]));

    source.apply_all(vec![write("/quiet/2"), write("/busy"), compact(5)]);
    target.install_from(&source);

    assert_eq!(watcher.take_wakes(), 1);
    assert!(matches!(watcher.poll(), Err(ReadError::TooOld { requested: 4, .. })));
}

#[test]
fn move_and_deletion_of_the_namespace_wake_every_watcher() {
    let mut store = Store::strong();
    let mut watcher = Watcher::idle(&store, "/quiet/");
    let leave = LeaveRequest { namespace: "strong".to_owned(), epoch: 1, ..LeaveRequest::default() };
    store.apply_all(vec![write("/quiet/1"), Command::Leave(leave)]);
    assert_eq!((watcher.take_wakes(), watcher.poll().unwrap()), (1, vec![1]));

    store.apply(Command::DeleteNamespace(DeleteNamespaceRequest { name: "strong".to_owned() }));

    assert_eq!(watcher.take_wakes(), 1);
    assert!(matches!(watcher.poll(), Err(ReadError::NoNamespace(1))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(photon_testkit::cases(16, 64)))]

    /// A watcher that polls only when woken, and then possibly late, gets each of its revisions once.
    #[test]
    fn woken_watcher_misses_no_revision(
        prefix in "[ab]{0,2}",
        opened_after in 0..4_usize,
        batches in prop::collection::vec((prop::collection::vec("[ab]{1,3}", 1..4), any::<bool>()), 4..16),
    ) {
        let mut store = Store::strong();
        let mut watcher = None;
        let mut delivered = Vec::new();
        for (index, (keys, polls)) in batches.iter().enumerate() {
            if index == opened_after {
                delivered.extend(watcher.insert(Watcher::new(&store, &prefix)).poll().unwrap());
            }
            store.apply_all(keys.iter().map(|key| write(key)).collect());
            let is_last = index + 1 == batches.len();
            if let Some(watcher) = &mut watcher && (*polls || is_last) && watcher.take_wakes() > 0 {
                delivered.extend(watcher.poll().unwrap());
            }
        }
        let keys = batches.iter().flat_map(|(keys, _)| keys);
        let expected: Vec<u64> = (1..).zip(keys).filter(|(_, key)| key.starts_with(&prefix)).map(|(revision, _)| revision).collect();
        prop_assert_eq!(delivered, expected);
    }
}
