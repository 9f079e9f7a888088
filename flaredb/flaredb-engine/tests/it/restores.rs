//! A cluster restored from a backup never reuses a revision that the old cluster issued.

use flaredb_engine::{EventLimits, NamespaceId, ReadError, Renewal};
use flaredb_proto::v1::{
    DeleteNamespaceRequest, NamespaceMode, RestoreRecords, flare_request::Command, flare_response::Outcome,
};

use crate::store::{Store, commit, delete, put};

const NAMESPACE: NamespaceId = NamespaceId(1);
const EVENT_LIMITS: EventLimits = EventLimits { revisions_max: 1_000, bytes_max: 1 << 20 };
const NOW_MS: u64 = 1_800_000_000_000;

/// Backs up the store in small chunks.
pub(crate) fn backup(store: &Store) -> Vec<Vec<u8>> {
    let snapshot = store.region.snapshot().unwrap();
    let mut cursor = Some(Vec::new());
    let mut chunks = Vec::new();
    while let Some(position) = cursor {
        let chunk = snapshot.read(&position, 100).unwrap();
        chunks.push(chunk.data.to_vec());
        cursor = chunk.next;
    }
    chunks
}

fn renewal(store: &Store, now_ms: u64) -> Renewal {
    Renewal::new(store.region.last_revision().unwrap(), store.region.format(), now_ms)
}

/// Builds the command that restores chunk `number`.
fn restore_command(
    renewal: &mut Renewal,
    chunks: &[Vec<u8>],
    number: usize,
    restore_id: &'static str,
) -> Command {
    Command::RestoreRecords(RestoreRecords {
        rows: renewal.rows(&chunks[number]).unwrap(),
        first: number == 0,
        last: number + 1 == chunks.len(),
        restore_id: restore_id.into(),
    })
}

pub(crate) fn restore(store: &mut Store, chunks: &[Vec<u8>], now_ms: u64) {
    let mut renewal = renewal(store, now_ms);
    for number in 0..chunks.len() {
        let outcome = store.apply(restore_command(&mut renewal, chunks, number, "it"));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
}

fn revision(store: &Store) -> u64 {
    store.region.namespace("strong").unwrap().revision
}

fn old_cluster() -> Store {
    let mut store = Store::strong();
    store.apply(put("a", "1", 0));
    store.apply(put("a", "2", 1));
    store.apply(commit(&[], &[("b", Some("1")), ("c", Some("1"))], "id"));
    store.apply(delete("c", 3));
    store
}

#[test]
fn restore_keeps_record_versions_and_invalidates_old_revisions() {
    for newest_format in [false, true] {
        let mut old = old_cluster();
        let chunks = backup(&old);
        let lost_write = old.apply(put("a", "lost", 2));
        assert_eq!(lost_write, Outcome::Done(5));
        let mut new = Store::new();
        new = if newest_format { new.in_newest_format() } else { new };
        restore(&mut new, &chunks, NOW_MS);
        assert_eq!(new.get("a"), Some(("2".to_owned(), 2)));
        assert_eq!((new.get("b"), new.get("c")), (Some(("1".to_owned(), 3)), None));
        assert!(matches!(new.apply(put("a", "x", 5)), Outcome::Conflicts(_)));
        for old_revision in 1..=6 {
            let events = new.region.events(NAMESPACE, b"", old_revision, EVENT_LIMITS);
            assert!(matches!(events, Err(ReadError::TooOld { .. })), "a watch from {old_revision} must fail");
        }
        let restored_revision = revision(&new);
        assert!(
            new.region
                .events(NAMESPACE, b"", restored_revision + 1, EVENT_LIMITS)
                .unwrap()
                .revisions
                .is_empty()
        );
        assert_eq!(
            new.apply(commit(&[], &[("b", Some("2"))], "id")),
            Outcome::Done(3),
            "a retry returns the original revision"
        );
        assert_eq!(new.apply(put("a", "3", 2)), Outcome::Done(restored_revision + 1));
        assert!(restored_revision > 1 << 40);
    }
}

#[test]
fn repeated_restores_use_disjoint_revisions() {
    let chunks = backup(&old_cluster());
    let mut highest_revision = 0;
    for later_ms in [0, 1, 60_000] {
        let mut store = Store::new();
        restore(&mut store, &chunks, NOW_MS + later_ms);
        assert!(revision(&store) > highest_revision);
        (0..500).for_each(|number| drop(store.apply(put(&format!("new{number}"), "v", 0))));
        highest_revision = revision(&store);
    }
}

#[test]
fn superseded_restore_is_rejected_without_affecting_newer_one() {
    let chunks = backup(&old_cluster());
    let mut store = Store::new().in_newest_format();
    let mut early = renewal(&store, NOW_MS);
    let mut late = renewal(&store, NOW_MS + 1);
    for number in 0..2 {
        store.apply(restore_command(&mut early, &chunks, number, "early"));
    }
    store.apply(restore_command(&mut late, &chunks, 0, "late"));
    for number in 2..chunks.len() {
        let outcome = store.apply(restore_command(&mut early, &chunks, number, "early"));
        assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
    for number in 1..chunks.len() {
        let outcome = store.apply(restore_command(&mut late, &chunks, number, "late"));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!((store.get("a"), store.get("b")), (Some(("2".to_owned(), 2)), Some(("1".to_owned(), 3))));
}

#[test]
fn restore_survives_format_upgrade() {
    let chunks = backup(&old_cluster());
    let mut store = Store::new();
    let mut renewal = renewal(&store, NOW_MS);
    for number in 0..chunks.len() {
        store = if number == 1 { store.in_newest_format() } else { store };
        let outcome = store.apply(restore_command(&mut renewal, &chunks, number, "it"));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!((store.get("a"), store.get("b")), (Some(("2".to_owned(), 2)), Some(("1".to_owned(), 3))));
}

#[test]
fn restores_use_disjoint_revisions_when_clock_is_behind_backup() {
    let mut ahead = Store::new();
    restore(&mut ahead, &backup(&old_cluster()), 2 * NOW_MS);
    let chunks = backup(&ahead);
    let revisions = [NOW_MS, NOW_MS + 1].map(|now_ms| {
        let mut store = Store::new();
        restore(&mut store, &chunks, now_ms);
        revision(&store)
    });
    assert!(revisions[0] > revision(&ahead) && revisions[1] > revisions[0] + 500, "{revisions:?}");
}

#[test]
fn wrong_clock_does_not_decrease_revisions() {
    let mut store = old_cluster();
    let chunks = backup(&store);
    (0..100).for_each(|number| drop(store.apply(put(&format!("lost{number}"), "v", 0))));
    let lost_revision = revision(&store);
    store.apply(Command::DeleteNamespace(DeleteNamespaceRequest { name: "strong".to_owned() }));
    restore(&mut store, &chunks, 0);
    assert!(revision(&store) > lost_revision);
    let mut second_store = Store::new();
    restore(&mut second_store, &backup(&store), u64::MAX);
    assert!(revision(&second_store) > revision(&store));
    // A re-created namespace that only the old cluster had also starts above the old revisions.
    let Outcome::Namespace(namespace) = second_store.create("later", NamespaceMode::Strong, "") else {
        panic!()
    };
    assert!(namespace.revision > lost_revision);
}
