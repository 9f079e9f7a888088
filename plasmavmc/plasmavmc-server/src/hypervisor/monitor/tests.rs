//! A process of a guest that is busy, or says too much.

use nix::sys::socket::{Backlog, listen};
use serde_json::json;
use tempfile::TempDir;

use super::*;

#[tokio::test(start_paused = true)]
async fn process_that_takes_nobody_has_not_ended() {
    let place = TempDir::new().unwrap();
    let folder = Folder::make(place.path().join("guest")).unwrap();
    assert!(matches!(meet(&folder).await, Err(HypervisorError::Ended)));
    let socket = folder.listen(MONITOR).unwrap();
    // As many as QEMU lets wait.
    listen(&socket, Backlog::new(1).unwrap()).unwrap();
    for _ in 0..4 {
        assert!(matches!(meet(&folder).await, Err(HypervisorError::Silent(_))));
    }
    drop(socket);
    assert!(matches!(meet(&folder).await, Err(HypervisorError::Ended)));
}

#[tokio::test]
async fn command_that_nobody_waits_for_any_more_is_not_given() {
    let (near, far) = UnixStream::pair().unwrap();
    let (mut wire, mut qemu) = (Wire::new(near, 100), Wire::new(far, 100));
    let (commands, mut received) = mpsc::channel(2);
    let (said, mut waiting) = (Said::default(), Vec::new());
    for (line, is_waited_for) in [("late\n", false), ("wanted\n", true)] {
        let (answer, answered) = oneshot::channel();
        waiting.extend(is_waited_for.then_some(answered));
        commands.send(Request { line: line.into(), file: None, answer }).await.unwrap();
    }
    tokio::select! {
        _ended = pass_on(&mut wire, &mut received, &said) => panic!("nobody has hung up"),
        line = qemu.next() => assert_eq!(line.unwrap(), b"wanted\n"),
    }
}

#[test]
fn process_that_says_more_than_there_can_be_takes_no_memory() {
    let (said, long) = (Said::default(), "f".repeat(NAME_BYTES_MAX + 1));
    let names = (0..1_000).map(|number| format!("f{number}")).chain([long]);
    for name in names {
        let data = json!({ "type": "write", "node-name": name, "sector-num": 0, "sectors-count": 1 });
        said.take(Event { event: "QUORUM_REPORT_BAD".to_owned(), data });
    }
    assert_eq!(said.failed.borrow().len(), FAILED_MAX);
}
