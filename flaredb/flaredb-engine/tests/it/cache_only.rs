//! Reads that must not touch the disk.

use flaredb_engine::{Entry, NamespaceId, ScanRange, cache_only};

use crate::store::{Store, encode, open, put};

const NAMESPACE: NamespaceId = NamespaceId(1);

/// A store whose only record is in a table, with an empty block cache.
fn flushed_store() -> Store {
    let mut store = Store::strong();
    store.apply(put("key", "value", 0));
    store.region.flush().unwrap();
    store
}

fn reopen(store: Store) -> Store {
    let Store { region, dir, .. } = store;
    drop(region);
    let region = open(&dir);
    Store::from_region(dir, region)
}

#[test]
fn uncached_record_is_a_miss_until_it_was_read() {
    // The first store finds the version among its recent writes, and the second has to seek.
    for store in [flushed_store(), reopen(flushed_store())] {
        assert!(cache_only(|| store.region.get(NAMESPACE, b"key")).is_none());
        assert_eq!(store.get("key"), Some(("value".to_owned(), 1)));
        assert_eq!(cache_only(|| store.get("key")), Some(store.get("key")));
    }
}

#[test]
fn scan_is_always_a_miss() {
    let store = Store::strong();
    let scan = || store.region.scan(NAMESPACE, ScanRange::default()).is_ok();
    assert_eq!(cache_only(scan), None);
    assert!(scan());
}

#[test]
fn prefetch_caches_the_record_and_writes_nothing() {
    let store = reopen(flushed_store());
    let command = encode(put("key", "other", 1));

    store.region.prefetch(&[Entry { index: 3, command: Some(&command) }]);

    assert_eq!(cache_only(|| store.get("key")), Some(Some(("value".to_owned(), 1))));
}

#[test]
fn get_many_matches_single_gets_and_stops_after_enough_bytes() {
    let mut store = reopen(flushed_store());
    store.apply(put("recent", "other", 0));
    let keys = ["absent", "key", "recent", "key"].map(Into::into);

    let reads = store.region.get_many(NAMESPACE, &keys, usize::MAX).unwrap();

    assert_eq!(reads, keys.each_ref().map(|key| store.region.get(NAMESPACE, key).unwrap()));
    assert_eq!(store.region.get_many(NAMESPACE, &keys, 5).unwrap(), reads[..2]);
}
