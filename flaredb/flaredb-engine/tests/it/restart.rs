//! Tests of crash recovery, snapshot installation and restore.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use flaredb_engine::{Applied, Entry, NamespaceId, ReadError};
use flaredb_proto::v1::{
    CreateNamespaceRequest, NamespaceMode, RestoreRecords, flare_request::Command, flare_response::Outcome,
    refused::Reason,
};
use tempfile::TempDir;

use crate::store::{Store, commit, delete, encode, open, put};

fn history() -> Vec<Bytes> {
    let create = CreateNamespaceRequest {
        name: "n".to_owned(),
        mode: NamespaceMode::Strong.into(),
        ..Default::default()
    };
    [
        Command::CreateNamespace(create),
        put("a", "1", 0),
        put("a", "2", 1),
        commit(&[("a", 2)], &[("b", Some("x")), ("a", None)], "id"),
        delete("b", 3),
        put("c", "y", 0),
    ]
    .map(encode)
    .to_vec()
}

fn replay(region: &flaredb_engine::Region, commands: &[Bytes], from: u64) {
    for (index, command) in (1..).zip(commands).skip(usize::try_from(from).unwrap()) {
        let entry = Entry { index, command: Some(command) };
        region.apply(&[entry], Applied { index, host: Bytes::new() }).unwrap();
    }
}

/// Simulates a power cut by copying the open database's files. Closing the database would flush it.
fn after_power_cut(dir: &TempDir) -> TempDir {
    let crashed_dir = TempDir::new().unwrap();
    for file in std::fs::read_dir(dir.path()).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), crashed_dir.path().join(file.file_name())).unwrap();
    }
    crashed_dir
}

#[test]
fn flush_covers_earlier_snapshot_during_writes() {
    let mut store = Store::strong();
    let region = store.region.clone();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let flusher = scope.spawn(|| {
            for _ in 0..200 {
                let snapshot_index = region.snapshot().unwrap().applied().index;
                assert!(region.flush().unwrap() >= snapshot_index);
            }
            stop.store(true, Ordering::Relaxed);
        });
        while !stop.load(Ordering::Relaxed) && !flusher.is_finished() {
            store.apply(put("k", "v", 0));
        }
    });
}

#[test]
fn replay_after_crash_yields_same_state() {
    let commands = history();
    let reference_dir = TempDir::new().unwrap();
    let region = open(&reference_dir);
    replay(&region, &commands, 0);
    let expected_hash = region.state_hash().unwrap();
    for flushed in 0..=commands.len() {
        let dir = TempDir::new().unwrap();
        let region = open(&dir);
        replay(&region, &commands[..flushed], 0);
        region.flush().unwrap();
        replay(&region, &commands, u64::try_from(flushed).unwrap());
        let crashed_dir = after_power_cut(&dir);
        let region = open(&crashed_dir);
        assert_eq!(region.flushed_index(), u64::try_from(flushed).unwrap());
        replay(&region, &commands, 0);
        assert_eq!(region.state_hash().unwrap(), expected_hash, "flushed at {flushed}");
    }
}

#[test]
fn snapshot_installs_with_any_chunk_size() {
    let mut source = Store::strong();
    for number in 0..50 {
        source.apply(put(&format!("key{number}"), &"v".repeat(number), 0));
    }
    let snapshot = source.region.snapshot().unwrap();
    source.apply(put("later", "not in it", 0));
    for bytes_max in [1, 100, 1 << 20] {
        let mut target = Store::eventual();
        target.create("to be replaced", NamespaceMode::Eventual, "");
        let mut install = target.region.install().unwrap();
        let mut cursor = Some(Vec::new());
        while let Some(position) = cursor {
            let chunk = snapshot.read(&position, bytes_max).unwrap();
            install.write(&chunk.data).unwrap();
            cursor = chunk.next;
        }
        install.finish(snapshot.applied().clone()).unwrap();
        assert_eq!(target.region.applied(), *snapshot.applied());
        assert_eq!(target.get("key49"), source.get("key49"));
        assert_eq!(target.get("later"), None);
        assert!(target.region.namespace("eventual").is_none());
    }
}

#[test]
fn crash_during_install_leaves_empty_region() {
    let source = Store::strong();
    let chunk = source.region.snapshot().unwrap().read(&[], 1 << 20).unwrap();
    let mut target = Store::strong();
    target.apply(put("k", "v", 0));
    let mut install = target.region.install().unwrap();
    install.write(&chunk.data).unwrap();
    drop(install);
    assert!(matches!(target.region.get(NamespaceId(1), b"k"), Err(ReadError::Installing)));
    let dir = target.dir;
    drop(target.region);
    let region = open(&dir);
    assert_eq!((region.applied().index, region.namespaces().len()), (0, 0));
    assert!(region.get(NamespaceId(1), b"k").is_err());
}

#[test]
fn restore_preserves_versions_and_continues_revisions() {
    let mut source = Store::strong();
    source.apply(put("k", "v", 0));
    source.apply(put("k", "w", 1));
    let rows = source.region.snapshot().unwrap().read(&[], 1 << 20).unwrap().data;
    let mut target = Store::new();
    target.apply(restore(rows, true, true));
    assert_eq!(target.get("k"), Some(("w".to_owned(), 2)));
    target.apply(put("k", "x", 2));
    assert_eq!(target.get("k"), Some(("x".to_owned(), 3)));
}

fn restore(rows: Bytes, first: bool, last: bool) -> Command {
    Command::RestoreRecords(RestoreRecords { rows, last, first, ..RestoreRecords::default() })
}

/// The chunks of a snapshot with one namespace of two records.
fn chunks() -> Vec<Bytes> {
    let mut source = Store::strong();
    source.apply(put("a", "v", 0));
    source.apply(put("b", "w", 0));
    let snapshot = source.region.snapshot().unwrap();
    let mut chunks = Vec::new();
    let mut cursor = Some(Vec::new());
    while let Some(position) = cursor {
        let chunk = snapshot.read(&position, 40).unwrap();
        chunks.push(chunk.data);
        cursor = chunk.next;
    }
    assert!(chunks.len() > 2);
    chunks
}

fn rejection_reason(outcome: &Outcome) -> Option<Reason> {
    if let Outcome::Refused(refused) = outcome { Some(refused.reason()) } else { None }
}

#[test]
fn restored_namespaces_appear_only_with_last_chunk() {
    let chunks = chunks();
    let mut target = Store::new();
    for (number, rows) in chunks.iter().enumerate() {
        assert!(target.region.namespaces().is_empty());
        target.apply(restore(rows.clone(), number == 0, number + 1 == chunks.len()));
    }
    assert_eq!(target.get("a"), Some(("v".to_owned(), 1)));
    assert_eq!(
        rejection_reason(&target.apply(restore(chunks[0].clone(), true, true))),
        Some(Reason::NotEmpty)
    );
}

#[test]
fn unfinished_restore_leaves_no_rows() {
    let chunks = chunks();
    let mut target = Store::new();
    for (number, rows) in chunks[..chunks.len() - 1].iter().enumerate() {
        target.apply(restore(rows.clone(), number == 0, false));
    }
    target.create("another", NamespaceMode::Strong, "");
    assert_eq!(target.region.namespaces().len(), 1);
    let id = target.region.namespaces()[0].id;
    assert_eq!(target.region.get(id, b"a").unwrap().0, None);
    let last = chunks.last().unwrap().clone();
    assert_eq!(rejection_reason(&target.apply(restore(last, false, true))), Some(Reason::NotEmpty));
    let mut retry_target = Store::new();
    retry_target.apply(restore(chunks[0].clone(), true, false));
    for (number, rows) in chunks.iter().enumerate() {
        retry_target.apply(restore(rows.clone(), number == 0, number + 1 == chunks.len()));
    }
    assert_eq!(retry_target.get("b"), Some(("w".to_owned(), 2)));
}

#[test]
fn restore_rejects_orphaned_or_malformed_rows() {
    let mut target = Store::new();
    let rows = chunks().pop().unwrap();
    assert_eq!(rejection_reason(&target.apply(restore(rows, true, true))), Some(Reason::Invalid));
    assert_eq!(
        rejection_reason(&target.apply(restore(Bytes::from_static(b"junk"), true, true))),
        Some(Reason::Invalid)
    );
}
