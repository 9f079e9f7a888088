//! Both processes of a takeover, in one.

use std::{net::Ipv4Addr, time::Duration};

use tempfile::TempDir;
use tokio::{net::TcpStream, task::yield_now};

use super::{
    channel::{Message, VERSION},
    listener::enter,
    *,
};
use crate::tasks::Tasks;

/// A process that runs.
struct Running {
    takeover: Takeover,
    shutdown: Shutdown,
    tasks: Tasks,
}

fn run(takeover: Takeover) -> Running {
    let shutdown = Shutdown::default();
    let tasks = Tasks::new(shutdown.clone());
    tasks.spawn("takeover", takeover.clone().run(shutdown.clone()));
    Running { takeover, shutdown, tasks }
}

/// A process that has been given what the one that runs has.
async fn next(folder: &Path) -> Takeover {
    loop {
        let next = Takeover::begin(Some(folder)).await;
        if next.is_under_way() {
            return next;
        }
        // The other one has not opened its door yet.
        yield_now().await;
    }
}

#[tokio::test]
async fn client_that_waits_is_served_by_the_next_process() {
    let folder = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(folder.path())).await);
    let listener = old.takeover.listen("port", (Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let _client = TcpStream::connect(address).await.unwrap();
    let turn = old.takeover.turn().await;

    let new = run(next(folder.path()).await);
    let taken = new.takeover.listen("port", address).await.unwrap();
    assert!(!new.takeover.has_more() && !old.shutdown.is_requested());
    old.takeover.note("first".to_owned());
    new.takeover.succeed().await;
    old.shutdown.requested().await;
    assert!(old.takeover.is_followed());
    old.takeover.release();
    drop(listener);
    taken.accept().await.unwrap();

    assert!(new.takeover.is_under_way());
    old.takeover.note("last".to_owned());
    drop(turn);
    drop(new.takeover.turn().await);
    assert_eq!(new.takeover.noted(), "last");
    old.shutdown.stop();
    old.takeover.silent(&old.shutdown.draining()).await;
    assert_eq!(old.tasks.join(Duration::from_secs(60)).await, [""; 0]);
}

#[tokio::test]
async fn process_that_dies_before_it_serves_changes_nothing() {
    let folder = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(folder.path())).await);
    for _ in 0..2 {
        drop(next(folder.path()).await);
    }
    assert!(!old.takeover.is_followed() && !old.shutdown.is_requested());
}

#[tokio::test]
async fn process_that_speaks_otherwise_gets_nothing() {
    let folder = TempDir::new().unwrap();
    let old = run(Takeover::begin(Some(folder.path())).await);
    drop(next(folder.path()).await);
    let line = enter(folder.path()).unwrap().unwrap();
    line.send(&Message::Hello { version: VERSION + 1 }, &[]).await.unwrap();
    assert!(!matches!(line.receive().await, Ok(Some(_))));
    assert!(!old.takeover.is_followed());
}
