//! Tests that run both sides of a takeover in one process.

use std::{net::Ipv4Addr, time::Duration};

use tempfile::TempDir;
use tokio::{net::TcpStream, task::yield_now, time};

use super::{
    channel::{Message, VERSION},
    listener::connect_to_predecessor,
    *,
};
use crate::tasks::Tasks;

struct TestProcess {
    takeover: Takeover,
    shutdown: Shutdown,
    tasks: Tasks,
}

fn run(takeover: Takeover) -> TestProcess {
    let shutdown = Shutdown::default();
    let tasks = Tasks::new(shutdown.clone());
    tasks.spawn("takeover", takeover.clone().run(shutdown.clone()));
    TestProcess { takeover, shutdown, tasks }
}

/// Returns a successor that has received the running process's sockets.
async fn begin_successor(dir: &Path) -> Takeover {
    loop {
        let successor = Takeover::begin(Some(dir)).await;
        if successor.is_in_progress() {
            return successor;
        }
        // The old process has not bound its takeover socket yet.
        yield_now().await;
    }
}

#[tokio::test]
async fn successor_accepts_queued_connection() {
    let dir = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(dir.path())).await);
    let listener = old.takeover.listen("port", (Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let _client = TcpStream::connect(address).await.unwrap();
    let turn = old.takeover.turn().await;

    let new = run(begin_successor(dir.path()).await);
    let inherited = new.takeover.listen("port", address).await.unwrap();
    assert!(!new.takeover.has_more() && !old.shutdown.is_requested());
    old.takeover.note("first".to_owned());
    new.takeover.succeed().await;
    old.shutdown.requested().await;
    assert!(old.takeover.is_superseded());
    old.takeover.release();
    drop(listener);
    inherited.accept().await.unwrap();

    assert!(new.takeover.is_in_progress());
    old.takeover.note("last".to_owned());
    drop(turn);
    drop(new.takeover.turn().await);
    assert_eq!(new.takeover.predecessor_note(), "last");
    old.shutdown.stop();
    old.takeover.control_released(&old.shutdown.draining()).await;
    assert_eq!(old.tasks.join(Duration::from_secs(60)).await, [""; 0]);
}

#[tokio::test]
async fn successor_crash_before_ready_has_no_effect() {
    let dir = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(dir.path())).await);
    for _ in 0..2 {
        drop(begin_successor(dir.path()).await);
    }
    assert!(!old.takeover.is_superseded() && !old.shutdown.is_requested());
}

#[tokio::test]
async fn successor_fails_if_the_old_process_stopped_waiting() {
    let dir = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(dir.path())).await);
    let late = begin_successor(dir.path()).await;
    time::pause();
    time::sleep(Duration::from_secs(121)).await;
    time::resume();

    tokio::select! {
        result = late.clone().run(Shutdown::default()) => {
            let error = result.unwrap_err().to_string();
            assert!(error.contains("the old process no longer waits"), "{error}");
        }
        () = late.succeed() => panic!("both processes serve clients"),
    }
    assert!(late.is_in_progress());
    assert!(!old.takeover.is_superseded() && !old.shutdown.is_requested());

    let next = run(begin_successor(dir.path()).await);
    next.takeover.succeed().await;
    old.shutdown.requested().await;
}

#[tokio::test]
async fn other_protocol_version_is_rejected() {
    let dir = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(dir.path())).await);
    drop(begin_successor(dir.path()).await);
    let channel = connect_to_predecessor(dir.path()).unwrap().unwrap();
    channel.send(&Message::Hello { version: VERSION + 1 }, &[]).await.unwrap();
    assert!(!matches!(channel.receive().await, Ok(Some(_))));
    assert!(!old.takeover.is_superseded());
}
