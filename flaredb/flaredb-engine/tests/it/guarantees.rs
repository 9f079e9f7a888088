//! One example test for each guarantee of the data model.

use bytes::Bytes;
use flaredb_engine::{EventLimits, NamespaceId, ReadError, ScanRange};
use flaredb_proto::v1::{
    CollectTombstones, CompactHistory, CreateNamespaceRequest, DeleteNamespaceRequest, KvDelete, KvPut,
    NamespaceMode, flare_request::Command, flare_response::Outcome, refused::Reason,
};

use crate::store::{Store, commit, delete, put};

const NAMESPACE: NamespaceId = NamespaceId(1);
const LIMITS: EventLimits = EventLimits { revisions_max: 1_000, bytes_max: 1 << 20 };

fn reason(outcome: &Outcome) -> Reason {
    match outcome {
        Outcome::Refused(refused) => refused.reason(),
        other => panic!("{other:?} is not a rejection"),
    }
}

fn keys_at(store: &Store, revision: Option<u64>) -> Vec<(String, u64)> {
    let range = ScanRange { revision, ..ScanRange::default() };
    let page = store.region.scan(NAMESPACE, range).unwrap();
    page.records
        .iter()
        .map(|record| (String::from_utf8_lossy(&record.key).into_owned(), record.version))
        .collect()
}

#[test]
fn recreated_record_does_not_reuse_versions() {
    let mut store = Store::strong();
    assert_eq!(store.apply(put("k", "a", 0)), Outcome::Done(1));
    assert_eq!(store.apply(delete("k", 1)), Outcome::Done(2));
    assert_eq!(store.apply(put("k", "b", 0)), Outcome::Done(3));
    assert!(matches!(store.apply(put("k", "c", 1)), Outcome::Conflicts(_)));
    assert_eq!(store.get("k"), Some(("b".to_owned(), 3)));
}

#[test]
fn get_returns_consistent_revision_during_writes() {
    let mut store = Store::strong();
    let region = store.region.clone();
    std::thread::scope(|threads| {
        // The record exists at odd revisions and is absent at even ones.
        let writer = threads.spawn(move || {
            for revision in (1..4_000).step_by(2) {
                store.apply(put("k", "a", 0));
                store.apply(delete("k", revision));
            }
        });
        while !writer.is_finished() {
            match region.get(NAMESPACE, b"k").unwrap() {
                (Some(record), revision) => assert_eq!(record.version, revision),
                (None, revision) => assert!(revision.is_multiple_of(2), "absent at {revision}"),
            }
        }
    });
}

#[test]
fn failed_compare_reports_current_record_and_changes_nothing() {
    let mut store = Store::strong();
    store.apply(put("k", "a", 0));
    let Outcome::Conflicts(failure) = store.apply(commit(&[("k", 7)], &[("k", Some("b")), ("l", None)], ""))
    else {
        panic!("expected a conflict")
    };
    let conflict = &failure.conflicts[0];
    assert_eq!((conflict.expected, conflict.actual, &conflict.actual_value[..]), (7, 1, &b"a"[..]));
    assert_eq!(store.region.namespace("strong").unwrap().revision, 1);
}

#[test]
fn batch_has_one_revision_and_is_deduplicated_by_id() {
    let mut store = Store::strong();
    let batch = || commit(&[], &[("a", Some("1")), ("b", Some("2"))], "id");
    assert_eq!(store.apply(batch()), Outcome::Done(1));
    assert_eq!(store.apply_all(vec![batch(), put("c", "3", 0), batch()])[2], Outcome::Done(1));
    assert_eq!(store.get("a"), Some(("1".to_owned(), 1)));
    assert_eq!(store.region.namespace("strong").unwrap().revision, 2);
}

#[test]
fn scan_reads_past_revisions() {
    let mut store = Store::strong();
    store.apply(put("a", "1", 0));
    store.apply(put("b", "1", 0));
    store.apply(delete("a", 1));
    store.apply(put("b", "2", 2));
    store.apply(put("a", "2", 0));
    assert_eq!(keys_at(&store, Some(2)), [("a".to_owned(), 1), ("b".to_owned(), 2)]);
    assert_eq!(keys_at(&store, Some(3)), [("b".to_owned(), 2)]);
    assert_eq!(keys_at(&store, None), [("a".to_owned(), 5), ("b".to_owned(), 4)]);
}

#[test]
fn only_compacted_revisions_are_too_old() {
    let mut store = Store::strong();
    for value in 0..5 {
        store.apply(put("a", "x", value));
    }
    store.apply(Command::CompactHistory(CompactHistory { namespace_id: 1, revision: 3, ids_revision: None }));
    let events = store.region.events(NAMESPACE, b"", 3, LIMITS);
    assert!(matches!(events, Err(ReadError::TooOld { requested: 3, oldest: 4 })));
    assert_eq!(store.region.events(NAMESPACE, b"", 4, LIMITS).unwrap().revisions.len(), 2);
    assert_eq!(keys_at(&store, Some(3)), [("a".to_owned(), 3)]);
    let scan = store.region.scan(NAMESPACE, ScanRange { revision: Some(2), ..ScanRange::default() });
    assert!(matches!(scan, Err(ReadError::TooOld { .. })));
}

#[test]
fn events_are_grouped_by_revision_with_historical_values() {
    let mut store = Store::strong();
    store.apply(commit(&[], &[("/a/1", Some("x")), ("/a/2", Some("y")), ("/b/1", Some("z"))], ""));
    store.apply(commit(&[], &[("/a/1", Some("later")), ("/a/2", None)], ""));
    let batch = store.region.events(NAMESPACE, b"/a/", 1, LIMITS).unwrap();
    let mut actual = Vec::new();
    for revision in &batch.revisions {
        let changes = revision.events.iter().map(|event| (event.value.clone(), event.previous_version));
        actual.push(changes.collect::<Vec<_>>());
    }
    let value = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    let expected: [Vec<(Option<Bytes>, u64)>; 2] =
        [vec![(value("x"), 0), (value("y"), 0)], vec![(value("later"), 1), (None, 1)]];
    assert_eq!(actual, expected);
    assert_eq!(batch.next, 3);
}

#[test]
fn prefix_scan_includes_highest_key_and_excludes_neighbours() {
    let mut store = Store::strong();
    for key in ["/fiberlb", "/fiberlb/a", "/fiberlb/\u{10ffff}", "/fiberlb2", "/fiberlb0"] {
        store.apply(put(key, "x", 0));
    }
    let end = flaredb_proto::prefix_end(b"/fiberlb/").map(Bytes::from);
    let range = ScanRange { start: "/fiberlb/".into(), end, limit: 1, ..ScanRange::default() };
    let first = store.region.scan(NAMESPACE, range.clone()).unwrap();
    assert_eq!(&first.records[0].key[..], b"/fiberlb/a");
    let second = store.region.scan(NAMESPACE, ScanRange { start: first.next.unwrap(), ..range }).unwrap();
    assert_eq!((second.records.len(), second.next), (1, None));
}

#[test]
fn wrong_mode_and_wrong_key_prefix_are_rejected() {
    let mut store = Store::strong();
    let raw = KvPut { namespace_id: 1, key: "k".into(), ..Default::default() };
    assert_eq!(reason(&store.apply(Command::KvPut(raw))), Reason::WrongMode);
    assert_eq!(reason(&store.create("strong", NamespaceMode::Eventual, "")), Reason::NamespaceExists);
    let mut store = Store::new();
    store.create("own", NamespaceMode::Strong, "/own/");
    assert_eq!(reason(&store.apply(put("/own2/x", "", 0))), Reason::OutsideKeyPrefix);
    assert_eq!(store.apply(put("/own/x", "", 0)), Outcome::Done(1));
}

#[test]
fn quota_rejects_only_growth() {
    let mut store = Store::new();
    store.apply(Command::CreateNamespace(CreateNamespaceRequest {
        name: "small".to_owned(),
        mode: NamespaceMode::Strong.into(),
        keys_max: 2,
        bytes_max: 10,
        ..Default::default()
    }));
    store.apply(put("a", "1234", 0));
    assert_eq!(reason(&store.apply(put("b", "12345678", 0))), Reason::QuotaExceeded);
    store.apply(put("b", "1234", 0));
    assert_eq!(reason(&store.apply(put("c", "", 0))), Reason::QuotaExceeded);
    assert_eq!(store.apply(put("a", "1", 1)), Outcome::Done(3));
    assert_eq!(store.region.namespace("small").unwrap().bytes, 7);
}

#[test]
fn recreated_namespace_continues_revisions() {
    let mut store = Store::strong();
    store.apply(put("k", "old", 0));
    let delete_namespace = Command::DeleteNamespace(DeleteNamespaceRequest { name: "strong".to_owned() });
    store.apply(delete_namespace);
    let Outcome::Namespace(recreated) = store.create("strong", NamespaceMode::Strong, "") else { panic!() };
    assert_eq!((recreated.id, recreated.revision, recreated.oldest_revision), (2, 1, 2));
    assert!(store.region.get(NamespaceId(2), b"k").unwrap().0.is_none());
    assert_eq!(reason(&store.apply(put("k", "x", 0))), Reason::NoSuchNamespace);
}

#[test]
fn caught_up_watcher_detects_recreated_namespace() {
    let mut store = Store::strong().in_newest_format();
    store.apply(put("k", "old", 0));
    store.apply(Command::DeleteNamespace(DeleteNamespaceRequest { name: "strong".to_owned() }));
    store.create("strong", NamespaceMode::Strong, "");
    let events = store.region.events(NamespaceId(2), b"", 2, LIMITS);
    assert!(matches!(events, Err(ReadError::TooOld { requested: 2, oldest: 3 })), "{events:?}");
}

#[test]
fn eventual_writes_commute_and_respect_tombstones() {
    let write = |ts, origin, value: Option<&'static str>| match value {
        Some(value) => {
            Command::KvPut(KvPut { namespace_id: 1, key: "k".into(), value: value.into(), ts, origin })
        }
        None => Command::KvDelete(KvDelete { namespace_id: 1, key: "k".into(), ts, origin }),
    };
    let writes = [(5, 1, Some("a")), (5, 2, Some("b")), (7, 1, None), (6, 9, Some("late"))];
    let mut hashes = Vec::new();
    for rotation in 0..writes.len() {
        let mut store = Store::eventual();
        for (ts, origin, value) in writes.iter().cycle().skip(rotation).take(writes.len()) {
            store.apply(write(*ts, *origin, *value));
        }
        assert_eq!(store.region.raw_get(NAMESPACE, b"k").unwrap(), None);
        assert_eq!(store.region.namespace("eventual").unwrap().keys, 0);
        hashes.push(store.region.state_hash().unwrap());
    }
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]));
}

fn tombstone(key: &str, ts: u64) -> Command {
    Command::KvDelete(KvDelete { namespace_id: 1, key: key.to_owned().into(), ts, origin: 0 })
}

fn raw_put(key: &str, ts: u64) -> Command {
    let key = key.to_owned().into();
    let value = Bytes::from_static(b"v");
    Command::KvPut(KvPut { namespace_id: 1, key, value, ts, origin: 0 })
}

#[test]
fn only_old_tombstones_are_collected() {
    let mut store = Store::eventual();
    store.apply_all(vec![tombstone("a", 1), tombstone("b", 9), raw_put("c", 2)]);
    let page = store.region.old_tombstones(NAMESPACE, 5, b"").unwrap();
    assert_eq!((page.keys, page.next), (vec![Bytes::from_static(b"a")], None));
    let keys = ["a", "b", "c", "d"].map(|key| Bytes::from_static(key.as_bytes())).to_vec();
    let collect = Command::CollectTombstones(CollectTombstones { namespace_id: 1, before_ts: 5, keys });
    assert_eq!(store.apply(collect), Outcome::Done(1));
    assert!(store.region.raw_get(NAMESPACE, b"c").unwrap().is_some());
}

#[test]
fn write_older_than_collected_tombstone_is_rejected() {
    let mut store = Store::eventual();
    store.apply(tombstone("a", 3));
    let keys = vec![Bytes::from_static(b"a")];
    store.apply(Command::CollectTombstones(CollectTombstones { namespace_id: 1, before_ts: 5, keys }));
    assert_eq!(reason(&store.apply(raw_put("a", 2))), Reason::StaleTs);
    assert_eq!(store.region.raw_get(NAMESPACE, b"a").unwrap(), None);
    assert_eq!(store.apply(raw_put("a", 5)), Outcome::Done(5));
}

#[test]
fn collection_with_fast_clock_accepts_current_writes() {
    let now = 1_000;
    let future_ts = 5_000;
    let mut store = Store::eventual().in_newest_format();
    store.apply(tombstone("a", now));
    let keys = vec![Bytes::from_static(b"a")];
    store.apply(Command::CollectTombstones(CollectTombstones {
        namespace_id: 1,
        before_ts: future_ts,
        keys,
    }));
    assert_eq!(store.apply(raw_put("b", now + 1)), Outcome::Done(now + 1));
    assert_eq!(
        reason(&store.apply(raw_put("a", now))),
        Reason::StaleTs,
        "the write would resurrect the record"
    );
}

#[test]
fn scans_over_many_tombstones_are_bounded_and_resumable() {
    let mut store = Store::eventual();
    store.apply_all((0..10_500).map(|number| tombstone(&format!("a{number:05}"), 1)).collect());
    store.apply(raw_put("b", 1));
    let first = store.region.raw_scan(NAMESPACE, b"", None, 0).unwrap();
    assert!(first.records.is_empty());
    let second = store.region.raw_scan(NAMESPACE, &first.next.unwrap(), None, 0).unwrap();
    assert_eq!((second.records.len(), second.next), (1, None));
    let tombstones = store.region.old_tombstones(NAMESPACE, 2, b"").unwrap();
    assert_eq!((tombstones.keys.len(), tombstones.next), (1_000, Some(Bytes::from_static(b"a01000"))));
}
