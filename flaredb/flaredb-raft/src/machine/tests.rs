//! Tests the openraft adapter with a `Journal` as the state machine.

use bytes::Bytes;
use futures::stream;
use openraft::entry::RaftPayload as _;

use super::*;
use crate::{
    entry::{Command, Payload},
    journal::Journal,
    types::CommittedLeaderId,
};

use super::spool::SpoolWriter;

fn open_machine(journal: &Journal, checkpoint_bytes: u64) -> StateMachineAdapter {
    let fatal = FatalHook::new(|error| panic!("{error}"));
    StateMachineAdapter::open(1, Arc::new(journal.clone()), checkpoint_bytes, fatal, Metrics::default())
        .unwrap()
}

fn entry(index: u64) -> io::Result<EntryResponder<TypeConfig>> {
    let log_id = LogId::new(CommittedLeaderId { term: 1, node_id: 1 }, index);
    Ok((Entry::new(log_id, Payload::normal(Command::new(index.to_string().as_bytes()))), None))
}

#[tokio::test]
async fn snapshot_contents_survive_power_loss() {
    let journal = Journal::default();
    let mut machine = open_machine(&journal, 1 << 20);
    machine.apply(stream::iter((0..5).map(entry))).await.unwrap();
    let snapshot = machine.build_snapshot().await.unwrap();
    machine.apply(stream::iter((5..7).map(entry))).await.unwrap();
    journal.lose_unflushed();
    drop(machine);
    let reopened = open_machine(&journal, 1 << 20).applied_state().await.unwrap();
    assert_eq!(reopened.0, snapshot.meta.last_log_id);
    assert_eq!(journal.commands(), ["0", "1", "2", "3", "4"]);
}

#[tokio::test]
async fn ready_entries_are_applied_in_bounded_batches() {
    let journal = Journal::default();
    let mut machine = open_machine(&journal, 1 << 20);
    machine.apply(stream::iter((0..2500).map(entry))).await.unwrap();
    assert_eq!(journal.commands().len(), 2500);
    assert_eq!(machine.0.metrics.apply_batches.get(), 3);
    assert_eq!(*machine.0.watch_applied().borrow(), 2500);
}

#[tokio::test]
async fn checkpoint_is_due_at_byte_threshold() {
    let journal = Journal::default();
    let mut machine = open_machine(&journal, 1000);
    machine.apply(stream::iter((0..10).map(entry))).await.unwrap();
    assert!(machine.0.checkpoint_due.notified().now_or_never().is_none());
    machine.apply(stream::iter((10..100).map(entry))).await.unwrap();
    assert!(machine.0.checkpoint_due.notified().now_or_never().is_some());
}

#[tokio::test]
async fn state_machine_error_is_fatal() {
    let journal = Journal::default();
    let (sender, fatal_errors) = std::sync::mpsc::sync_channel(1);
    let fatal = FatalHook::new(move |error| sender.send(error.to_string()).unwrap());
    let machine = StateMachineAdapter::open(1, Arc::new(journal), 1000, fatal, Metrics::default());
    let mut machine = machine.unwrap();
    machine.apply(stream::iter((5..6).map(entry))).await.unwrap();
    // The journal rejects an index below its applied index.
    assert!(machine.apply(stream::iter((2..3).map(entry))).await.is_err());
    assert_eq!(fatal_errors.recv().unwrap(), "the state machine of region 1 failed");
}

#[test]
fn interrupted_installation_resumes_on_restart() {
    let dir = tempfile::tempdir().unwrap();
    let last_applied = Some(LogId::new(CommittedLeaderId { term: 1, node_id: 1 }, 6));
    let seal = || {
        let mut spool = SpoolWriter::create(dir.path().join("spool")).unwrap();
        spool.write(&Bytes::from_static(b"\0\0\0\x03new"), false).unwrap();
        let state = HostState { last_applied, ..HostState::default() };
        spool.finish().unwrap().seal(1, &state).unwrap();
    };
    let journal = Journal::default();
    for _start in 0..2 {
        seal();
        finish_installation(dir.path(), 1, &journal).unwrap();
        assert_eq!(journal.commands(), ["new"]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
    // A state that has advanced past the snapshot is not rolled back.
    let next = CommandEntry { index: 8, command: "newer".into() };
    let state = HostState {
        last_applied: last_applied.map(|last| LogId::new(last.leader_id, 7)),
        ..HostState::default()
    };
    journal.apply(vec![next], state.to_applied()).unwrap();
    seal();
    finish_installation(dir.path(), 1, &journal).unwrap();
    assert_eq!(journal.commands(), ["new", "newer"]);
}
