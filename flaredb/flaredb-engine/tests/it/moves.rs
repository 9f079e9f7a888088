//! Tests of migrating records from another store, with their versions preserved, and back.

use flaredb_engine::{EventLimits, NamespaceId, ReadError, ScanRange};
use flaredb_proto::v1::{
    BeginImportRequest, EndImportRequest, ImportRequest, ImportedRevision, LeaveRequest, Namespace, Record,
    Write, flare_request::Command, flare_response::Outcome, r#move::State, refused::Reason, write::Op,
};

use crate::store::{Store, commit, put};

const NAMESPACE: NamespaceId = NamespaceId(1);
const LIMITS: EventLimits = EventLimits { revisions_max: 1_000, bytes_max: 1 << 20 };

fn begin(epoch: u64, restart: bool) -> Command {
    begin_after(epoch, restart, 0)
}

/// Starts an import after the records of the namespace opened at `opened_at` have migrated back.
fn begin_after(epoch: u64, restart: bool, opened_at: u64) -> Command {
    Command::BeginImport(BeginImportRequest {
        namespace: "moving".to_owned(),
        key_prefix: "/m/".into(),
        epoch,
        revision: 90,
        endpoints: vec!["https://cf1:2379".to_owned()],
        anew: restart,
        opened_at,
    })
}

fn records(epoch: u64, records: &[(&str, u64)], copied: bool) -> Command {
    let record = |&(key, version): &(&str, u64)| Record {
        key: key.to_owned().into(),
        value: format!("{version}").into(),
        version,
    };
    let records = records.iter().map(record).collect();
    Command::Import(ImportRequest {
        namespace: "moving".to_owned(),
        epoch,
        records,
        copied,
        ..Default::default()
    })
}

fn revisions(epoch: u64, revisions: &[(u64, &str, Option<&str>)]) -> Command {
    let revision = |&(revision, key, value): &(u64, &str, Option<&str>)| {
        let op = value.map_or(Op::Delete(true), |value| Op::Put(value.to_owned().into()));
        ImportedRevision { revision, writes: vec![Write { key: key.to_owned().into(), op: Some(op) }] }
    };
    let revisions = revisions.iter().map(revision).collect();
    Command::Import(ImportRequest { namespace: "moving".to_owned(), epoch, revisions, ..Default::default() })
}

fn end(epoch: u64) -> Command {
    Command::EndImport(EndImportRequest { namespace: "moving".to_owned(), epoch, revision: 120 })
}

fn leave(epoch: u64) -> Command {
    Command::Leave(LeaveRequest { namespace: "moving".to_owned(), epoch, endpoints: Vec::new() })
}

fn expect_namespace(outcome: Outcome) -> Namespace {
    match outcome {
        Outcome::Namespace(namespace) => namespace,
        other => panic!("{other:?}"),
    }
}

fn reason(outcome: &Outcome) -> Reason {
    match outcome {
        Outcome::Refused(refused) => refused.reason(),
        other => panic!("{other:?} is not a rejection"),
    }
}

/// A store in the middle of importing two records, of which one was then updated and the other deleted.
fn importing_store() -> Store {
    let mut store = Store::new();
    expect_namespace(store.apply(begin(7, false)));
    expect_namespace(store.apply(records(7, &[("/m/a", 40), ("/m/b", 12)], true)));
    expect_namespace(store.apply(revisions(7, &[(95, "/m/a", Some("new")), (101, "/m/b", None)])));
    store
}

#[test]
fn import_preserves_versions_and_revisions() {
    let mut store = importing_store();
    assert_eq!(store.get("/m/a"), Some(("new".to_owned(), 95)));
    assert_eq!(store.get("/m/b"), None);
    let initial =
        store.region.scan(NAMESPACE, ScanRange { revision: Some(90), ..ScanRange::default() }).unwrap();
    let initial: Vec<_> = initial.records.iter().map(|record| (&record.key[..], record.version)).collect();
    assert_eq!(initial, [(&b"/m/a"[..], 40), (b"/m/b", 12)]);
    let info = expect_namespace(store.apply(end(7)));
    assert!(info.revision > 1 << 40 && info.keys == 1, "{info:?}");
    let history = store.region.events(NAMESPACE, b"", 91, LIMITS).unwrap();
    let numbers: Vec<_> = history.revisions.iter().map(|revision| revision.revision).collect();
    assert_eq!((numbers, history.next), (vec![95, 101], info.revision + 1));
    assert!(matches!(store.region.events(NAMESPACE, b"", 90, LIMITS), Err(ReadError::TooOld { .. })));
    assert_eq!(store.apply(put("/m/a", "newer", 95)), Outcome::Done(info.revision + 1));
}

#[test]
fn import_steps_are_idempotent() {
    let mut store = importing_store();
    let hash = store.region.state_hash().unwrap();
    expect_namespace(store.apply(records(7, &[("/m/a", 40), ("/m/b", 12)], true)));
    expect_namespace(store.apply(revisions(7, &[(95, "/m/a", Some("new")), (101, "/m/b", None)])));
    expect_namespace(store.apply(begin(7, false)));
    assert_eq!(store.region.state_hash().unwrap(), hash);
    let info = expect_namespace(store.apply(end(7)));
    assert_eq!(expect_namespace(store.apply(end(7))), info);
}

#[test]
fn writes_are_rejected_before_cutover_and_after_leave() {
    let mut store = importing_store();
    assert_eq!(reason(&store.apply(put("/m/c", "1", 0))), Reason::Moved);
    expect_namespace(store.apply(end(7)));
    let first_outcome = store.apply(commit(&[], &[("/m/c", Some("1"))], "id"));
    assert_eq!(expect_namespace(store.apply(leave(8))).r#move.unwrap().state(), State::Gone);
    assert_eq!(reason(&store.apply(put("/m/d", "1", 0))), Reason::Moved);
    assert_eq!(
        store.apply(commit(&[], &[("/m/c", Some("1"))], "id")),
        first_outcome,
        "a retry must return the original outcome"
    );
}

#[test]
fn stale_epoch_is_fenced() {
    let mut store = importing_store();
    assert_eq!(expect_namespace(store.apply(begin(9, false))).keys, 1);
    for stale_command in [begin(7, false), records(7, &[], true), revisions(7, &[]), end(7), leave(7)] {
        assert_eq!(reason(&store.apply(stale_command)), Reason::Fenced);
    }
}

#[test]
fn import_restarts_only_without_local_records() {
    let mut store = importing_store();
    assert_eq!(expect_namespace(store.apply(begin(7, true))).keys, 0);
    expect_namespace(store.apply(records(7, &[("/m/a", 40)], true)));
    let first = expect_namespace(store.apply(end(7)));
    assert_eq!(reason(&store.apply(begin(9, true))), Reason::NotEmpty);
    expect_namespace(store.apply(leave(9)));
    expect_namespace(store.apply(begin_after(11, false, first.revision)));
    expect_namespace(store.apply(records(11, &[], true)));
    let second = expect_namespace(store.apply(end(11)));
    assert!(second.revision > first.revision, "the second import must not reuse versions");
    let events = store.region.events(NamespaceId(second.id), b"", first.revision + 1, LIMITS);
    assert!(matches!(events, Err(ReadError::TooOld { .. })), "{events:?}");
}

#[test]
fn stale_begin_is_rejected_after_cutover() {
    let mut store = importing_store();
    expect_namespace(store.apply(end(7)));
    let stale_begins = [begin(9, false), begin(9, true)];
    let first_outcome = store.apply(commit(&[], &[("/m/c", Some("1"))], "id"));
    for stale_command in stale_begins.clone() {
        assert_eq!(reason(&store.apply(stale_command)), Reason::NotEmpty);
    }
    expect_namespace(store.apply(leave(7)));
    for stale_command in stale_begins.clone() {
        assert_eq!(
            reason(&store.apply(stale_command)),
            Reason::NotEmpty,
            "new writes have not migrated back yet"
        );
    }
    assert_eq!(store.apply(commit(&[], &[("/m/c", Some("1"))], "id")), first_outcome);
}

#[test]
fn stale_begin_cannot_resurrect_deleted_records() {
    let mut store = importing_store();
    expect_namespace(store.apply(end(7)));
    store.apply(commit(&[], &[("/m/a", None)], ""));
    assert_eq!(reason(&store.apply(begin(9, false))), Reason::NotEmpty);
}

#[test]
fn rejected_import_writes_nothing() {
    let mut store = Store::new();
    expect_namespace(store.apply(begin(7, false)));
    let hash = store.region.state_hash().unwrap();
    for invalid_command in [
        records(7, &[("/m/a", 40), ("/other", 40)], false),
        records(7, &[("/m/b", 40), ("/m/a", 40)], false),
        records(7, &[("/m/a", 91)], false),
        revisions(7, &[(95, "/m/a", None)]),
    ] {
        assert!(matches!(reason(&store.apply(invalid_command)), Reason::Invalid | Reason::OutsideKeyPrefix));
    }
    assert_eq!(store.region.state_hash().unwrap(), hash);
}
