//! Tests of the QMP client against a busy or misbehaving QEMU.

use nix::sys::socket::{Backlog, listen};
use serde_json::json;
use tempfile::TempDir;

use super::*;

#[tokio::test(start_paused = true)]
async fn unresponsive_qemu_is_not_treated_as_exited() {
    let temp_dir = TempDir::new().unwrap();
    let dir = GuestDir::create(temp_dir.path().join("guest")).unwrap();
    assert!(matches!(connect_qmp(&dir).await, Err(HypervisorError::Exited)));
    let socket = dir.listen(MONITOR).unwrap();
    // The same backlog as QEMU's.
    listen(&socket, Backlog::new(1).unwrap()).unwrap();
    for _ in 0..4 {
        assert!(matches!(connect_qmp(&dir).await, Err(HypervisorError::MonitorTimeout(_))));
    }
    drop(socket);
    assert!(matches!(connect_qmp(&dir).await, Err(HypervisorError::Exited)));
}

#[tokio::test]
async fn cancelled_command_is_not_sent() {
    let (client, server) = UnixStream::pair().unwrap();
    let mut wire = LineSocket::new(client, 100);
    let mut qemu = LineSocket::new(server, 100);
    let (commands, mut receiver) = mpsc::channel(2);
    let events = EventChannels::default();
    let mut pending = Vec::new();
    for (line, is_waited_for) in [("late\n", false), ("wanted\n", true)] {
        let (reply_sender, reply_receiver) = oneshot::channel();
        pending.extend(is_waited_for.then_some(reply_receiver));
        commands.send(Request { line: line.into(), file: None, reply_sender }).await.unwrap();
    }
    tokio::select! {
        _ended = run_commands(&mut wire, &mut receiver, &events) => panic!("the connection should stay open"),
        line = qemu.read_line() => assert_eq!(line.unwrap(), b"wanted\n"),
    }
}

#[test]
fn failure_events_use_bounded_memory() {
    let events = EventChannels::default();
    let long = "f".repeat(NAME_BYTES_MAX + 1);
    let names = (0..1_000).map(|number| format!("f{number}")).chain([long]);
    for name in names {
        let data = json!({ "type": "write", "node-name": name, "sector-num": 0, "sectors-count": 1 });
        events.publish(Event { event: "QUORUM_REPORT_BAD".to_owned(), data });
    }
    assert_eq!(events.failed_nodes.borrow().len(), FAILED_MAX);
}
