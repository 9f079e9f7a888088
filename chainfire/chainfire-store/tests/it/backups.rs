//! Revision gaps after a restore, including backups of stores that were themselves restored.

use bytes::Bytes;
use chainfire_proto::{
    etcdserverpb::{CompactionRequest, RangeRequest},
    mvccpb::KeyValue,
};
use chainfire_store::{
    StoreError,
    backend::{Bucket, RevisionBump},
    internal::{Caller, Leap, command::Request, outcome::Outcome},
    refusal,
};
use flaredb_engine::EventLimits;
use prost::Message as _;

use crate::driver::{Driver, Row, delete, refused, rows};

const LIMITS: EventLimits = EventLimits { revisions_max: 100, bytes_max: 1 << 20 };

fn revision_key(revision: u64, position: u64, end: &str) -> Bytes {
    [&revision.to_be_bytes()[..], b"_", &position.to_be_bytes(), end.as_bytes()].concat().into()
}

/// etcd's row for a put.
fn put_row(revision: u64, position: u64, key: &'static str, created: i64) -> Row {
    let mod_revision = revision.cast_signed();
    let version = if created == mod_revision { 1 } else { 2 };
    let kv =
        KeyValue { key: key.into(), create_revision: created, mod_revision, version, ..Default::default() };
    (Bucket::Key, revision_key(revision, position, ""), kv.encode_to_vec().into())
}

fn tombstone_row(revision: u64, position: u64, key: &'static str) -> Row {
    let kv = KeyValue { key: key.into(), ..KeyValue::default() };
    (Bucket::Key, revision_key(revision, position, "t"), kv.encode_to_vec().into())
}

/// The row that `etcdutl snapshot restore --bump-revision` adds.
fn bump(revision: u64) -> Row {
    (Bucket::Key, revision_key(revision, 0, ""), Bytes::new())
}

fn compacted(revision: u64) -> Row {
    (Bucket::Meta, Bytes::from_static(b"scheduledCompactRev"), revision_key(revision, 0, ""))
}

fn read_at(driver: &Driver, revision: i64) -> Result<i64, StoreError> {
    let range = RangeRequest { key: "a".into(), revision, ..RangeRequest::default() };
    Ok(driver.store.range(&Caller::default(), &range)?.count)
}

/// The revision at which a watch starting at `from` must restart, if it is in the gap.
fn resumes_at(driver: &Driver, from: i64) -> Option<i64> {
    driver.store.gap().unwrap().and_then(|gap| gap.resumes_at(from))
}

fn is_compacted<T>(result: Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Refused(refusal)) if refusal == refusal::COMPACTED)
}

#[test]
fn empty_row_only_advances_revision() {
    let mut marked = Driver::from_rows(
        &[compacted(1_000_003), put_row(3, 0, "a", 3), bump(1_000_003)],
        RevisionBump::Next,
    );
    assert_eq!((marked.store.revision(), marked.store.compacted().unwrap()), (1_000_003, 1_000_003));
    assert_eq!(marked.put("a", "2"), 1_000_004);
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() };
    assert_eq!(marked.store.range(&Caller::default(), &all).unwrap().count, 1);
    // An export of this store can be imported again.
    assert_eq!(marked.copy().store.revision(), 1_000_004);
    let unmarked = Driver::from_rows(
        &[put_row(3, 0, "a", 3), bump(5_000_003), put_row(5_000_004, 0, "b", 5_000_004)],
        RevisionBump::Next,
    );
    assert_eq!(unmarked.store.revision(), 5_000_004);
    assert!(read_at(&unmarked, 3).is_ok() && is_compacted(read_at(&unmarked, 4_000_000)));
}

#[test]
fn last_change_of_key_in_revision_wins() {
    let rows = [
        put_row(2, 0, "a", 2),
        tombstone_row(3, 0, "a"),
        put_row(3, 1, "a", 3),
        put_row(4, 0, "b", 4),
        tombstone_row(4, 1, "b"),
        put_row(5, 0, "c", 5),
    ];
    let driver = Driver::from_rows(&rows, RevisionBump::Next);
    assert_eq!(driver.get("a").unwrap().create_revision, 3);
    assert!(driver.get("b").is_none() && driver.get("c").is_some());
    let events = driver.store.events(2, LIMITS).unwrap().revisions;
    let events: Vec<_> = events.iter().map(|revision| (revision.revision, revision.events.len())).collect();
    assert_eq!(events, [(2, 1), (3, 1), (5, 1)]);
    assert_eq!(driver.store.revision(), 5);
}

#[test]
fn restored_store_reuses_no_rolled_back_revision() {
    let mut old = Driver::new();
    old.put("a", "1");
    old.put("a", "2");
    let backup = rows(&old.store);
    let rolled_back = old.put("a", "3");
    let mut new = Driver::from_rows(&backup, RevisionBump::Behind(1_000));
    assert_eq!(new.store.revision(), rolled_back - 1);
    assert_eq!(read_at(&new, rolled_back - 2).unwrap(), 1);
    let assert_gap = |new: &Driver| {
        assert!(is_compacted(read_at(new, rolled_back)));
        assert_eq!(resumes_at(new, rolled_back), None, "the client saw nothing newer than the backup");
        assert!(resumes_at(new, rolled_back + 1).is_some(), "the client saw a rolled-back revision");
    };
    assert_gap(&new);
    assert!(new.store.needs_revision_bump().unwrap());
    new.apply(Request::Leap(Leap { goes_on_at: 5_000 }));
    new.apply(Request::Leap(Leap { goes_on_at: 4_000 }));
    assert_eq!(resumes_at(&new, rolled_back + 1), Some(5_000));
    assert_eq!(new.put("a", "4"), 5_000);
    assert_gap(&new);
    assert!(!new.store.needs_revision_bump().unwrap() && resumes_at(&new, 5_000).is_none());
    new.apply(Request::Leap(Leap { goes_on_at: 9_000 }));
    assert_eq!(new.put("a", "5"), 5_001);
    let events = new.store.events(rolled_back, LIMITS).unwrap().revisions;
    assert_eq!(events.iter().map(|revision| revision.revision).collect::<Vec<_>>(), [5_000, 5_001]);
    // A backup of the restored store preserves the gap until it is compacted.
    let copy = Driver::from_rows(&rows(&new.store), RevisionBump::Next);
    assert_eq!(copy.store.revision(), 5_001);
    new.apply(Request::Compaction(CompactionRequest { revision: 5_000, physical: false }));
    assert!(is_compacted(read_at(&new, rolled_back - 1)) && resumes_at(&new, 5_000).is_none());
}

#[test]
fn empty_delete_can_be_first_change_after_restore() {
    let mut old = Driver::new();
    let last = old.put("a", "1");
    let mut new = Driver::from_rows(&rows(&old.store), RevisionBump::Behind(1_000));
    new.apply(delete("x", "y"));
    let revision = new.store.revision();
    assert_eq!(revision, last + 1_000);
    assert_eq!((read_at(&new, revision).unwrap(), resumes_at(&new, revision + 1)), (1, None));
    assert_eq!(new.put("a", "2"), revision + 1);
}

#[test]
fn immediate_bump_compacts_history() {
    let mut old = Driver::new();
    old.put("a", "1");
    let last = old.put("a", "2");
    let mut new = Driver::from_rows(&rows(&old.store), RevisionBump::Compacted(1_000));
    assert_eq!((new.store.revision(), new.store.compacted().unwrap()), (last + 1_000, last + 1_000));
    assert!(is_compacted(read_at(&new, last)) && !new.store.has_to_free().unwrap());
    assert_eq!(new.get("a").unwrap().mod_revision, last);
    assert_eq!(new.put("a", "3"), last + 1_001);
    let compaction = Request::Compaction(CompactionRequest { revision: last, physical: false });
    assert_eq!(new.apply(compaction), refused(refusal::COMPACTED));
    assert!(matches!(new.apply(delete("a", "")), Outcome::DeleteRange(_)));
}
