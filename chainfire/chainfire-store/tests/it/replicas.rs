//! Replication: replayed entries and snapshot installation.

use chainfire_proto::etcdserverpb::AuthUserAddRequest;
use chainfire_store::{
    Store,
    internal::{BeginTerm, Caller, command::Request},
};
use flaredb_engine::{Applied, Entry};

use crate::driver::{Driver, encode, put, put_with_lease};

/// A store with keys, history, a lease and a user.
fn filled() -> Driver {
    let mut driver = Driver::new();
    driver.apply(Request::BeginTerm(BeginTerm { term: 3 }));
    driver.grant(7);
    driver.apply(put_with_lease("a", "1", 7));
    driver.put("b", "1");
    driver.put("b", "2");
    driver.apply(Request::UserAdd(AuthUserAddRequest { name: "alice".to_owned(), ..Default::default() }));
    driver
}

fn assert_same_state(left: &Store, right: &Store) {
    assert_eq!(left.region().state_hash().unwrap(), right.region().state_hash().unwrap());
    assert_eq!(left.region().applied(), right.region().applied());
    assert_eq!(left.hash_kv(0).unwrap(), right.hash_kv(0).unwrap());
    assert_eq!(left.revision(), right.revision());
    assert_eq!(left.lease(7).unwrap(), right.lease(7).unwrap());
    assert!(left.auth().unwrap().users().eq(right.auth().unwrap().users()));
}

/// Installs a snapshot of `source` into `target`.
fn install(source: &Store, target: &Store) {
    let snapshot = source.region().snapshot().unwrap();
    let mut install = target.region().install().unwrap();
    let mut cursor = Some(Vec::new());
    while let Some(position) = cursor {
        let chunk = snapshot.read(&position, 64).unwrap();
        install.write(&chunk.data).unwrap();
        cursor = chunk.next;
    }
    install.finish(snapshot.applied().clone()).unwrap();
}

#[test]
fn snapshot_replaces_all_state() {
    let source = filled();
    let mut target = Driver::new();
    target.put("other", "1");
    target.apply(Request::UserAdd(AuthUserAddRequest { name: "bob".to_owned(), ..Default::default() }));
    assert!(target.store.auth().unwrap().users().eq(["bob"]));
    install(&source.store, &target.store);
    assert_same_state(&source.store, &target.store);
    assert!(target.get("other").is_none());
    let target = target.restart();
    assert_same_state(&source.store, &target.store);
}

#[test]
fn replicas_stay_identical_after_snapshot_install() {
    let mut source = filled();
    let mut target = Driver::new();
    install(&source.store, &target.store);
    target.index = source.index;
    for driver in [&mut source, &mut target] {
        driver.put("b", "3");
        driver.apply(put_with_lease("c", "1", 7));
    }
    assert_same_state(&source.store, &target.store);
}

#[test]
fn replayed_entries_are_applied_once() {
    let mut driver = filled();
    driver.store.region().flush().unwrap();
    let flushed = driver.index;
    driver.put("b", "3");
    driver.grant(8);
    let revision = driver.store.revision();
    let hash = driver.store.region().state_hash().unwrap();
    // Unflushed entries are lost, and are replayed together with some that were flushed.
    drop(driver.store);
    driver.store = crate::driver::open(driver.dir.path());
    let recovered_index = driver.store.region().applied().index;
    assert!(recovered_index >= flushed, "{recovered_index}");
    let commands = [
        encode(&Caller::default(), put("b", "2")),
        encode(
            &Caller::default(),
            Request::UserAdd(AuthUserAddRequest { name: "alice".to_owned(), ..Default::default() }),
        ),
        encode(&Caller::default(), put("b", "3")),
        encode(
            &Caller::default(),
            Request::LeaseGrant(chainfire_proto::etcdserverpb::LeaseGrantRequest { id: 8, ttl: 10 }),
        ),
    ];
    let entries: Vec<_> =
        (5..).zip(&commands).map(|(index, command)| Entry { index, command: Some(command) }).collect();
    let applied = Applied { index: driver.index, host: "host".into() };
    let outcomes = driver.store.apply(&entries, applied).unwrap();
    let was_applied: Vec<bool> = outcomes.iter().map(|outcome| !outcome.is_empty()).collect();
    assert_eq!(was_applied, (5..9).map(|index| index > recovered_index).collect::<Vec<_>>());
    assert_eq!((driver.store.revision(), driver.store.region().state_hash().unwrap()), (revision, hash));
}

#[test]
fn listener_fires_on_apply_and_install() {
    use std::sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    };
    let source = filled();
    let mut target = Driver::new();
    let notifications = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&notifications);
    target.store.set_listener(Box::new(move || {
        count.fetch_add(1, Ordering::Relaxed);
    }));
    target.put("a", "1");
    assert_eq!(notifications.load(Ordering::Relaxed), 1);
    install(&source.store, &target.store);
    assert_eq!(notifications.load(Ordering::Relaxed), 2);
}
