//! Tests of the QMP client against a busy or misbehaving QEMU.

use nix::sys::socket::{Backlog, listen};
use serde_json::json;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::hypervisor::qemu_json;

#[tokio::test(start_paused = true)]
async fn unresponsive_qemu_is_not_treated_as_exited() {
    let temp_dir = TempDir::new().unwrap();
    let dir = GuestDir::create(temp_dir.path().join("guest")).unwrap();
    assert!(matches!(open_socket_file(&dir), Err(HypervisorError::Exited)));
    let socket = dir.listen(MONITOR).unwrap();
    let file = open_socket_file(&dir).unwrap();
    // The same backlog as QEMU's.
    listen(&socket, Backlog::new(1).unwrap()).unwrap();
    for _ in 0..4 {
        assert!(matches!(connect_qmp(&file).await, Err(HypervisorError::MonitorTimeout(_))));
    }
    drop(socket);
    assert!(matches!(connect_qmp(&file).await, Err(HypervisorError::Exited)));
}

#[tokio::test(start_paused = true)]
async fn reconnect_never_reaches_the_next_qemu() {
    let temp_dir = TempDir::new().unwrap();
    let dir = GuestDir::create(temp_dir.path().join("guest")).unwrap();
    let first = dir.listen(MONITOR).unwrap();
    let file = open_socket_file(&dir).unwrap();
    drop(first);
    let _next = dir.listen(MONITOR).unwrap();
    assert!(matches!(connect_qmp(&file).await, Err(HypervisorError::Exited)));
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

#[tokio::test(start_paused = true)]
async fn guest_stays_paused_until_a_mirror_job_has_scanned_its_disk() {
    let disk = Uuid::now_v7();
    let jobs = |total: u64| {
        let id = qemu_json::job_name(disk);
        json!([{ "id": id, "status": "running", "current-progress": 0, "total-progress": total }])
    };
    let script = [
        ("query-version", json!({ "qemu": { "major": 8, "minor": 2 } })),
        ("blockdev-mirror", json!({})),
        ("query-jobs", jobs(65_536)),
        ("query-jobs", jobs(65_536)),
        ("block-job-cancel", json!({})),
        ("query-jobs", json!([])),
        ("query-status", json!({ "running": true, "status": "running" })),
        ("stop", json!({})),
        ("blockdev-mirror", json!({})),
        ("query-jobs", jobs(0)),
        ("query-jobs", jobs(0)),
        ("query-jobs", jobs(65_536)),
        ("cont", json!({})),
    ];
    let (commands, mut requests) = mpsc::channel(1);
    let monitor = Monitor { commands, ..Monitor::closed() };
    let qemu = async {
        for (expected, reply) in script {
            let request = timeout(COMMAND_TIMEOUT, requests.recv()).await.unwrap().unwrap();
            let command: Value = serde_json::from_slice(&request.line).unwrap();
            assert_eq!(command["execute"], expected);
            request.reply_sender.send(json!({ "return": reply }).to_string().into_bytes()).unwrap();
        }
    };

    let (result, ()) = tokio::join!(monitor.start_mirror_job(disk), qemu);

    result.unwrap();
}
