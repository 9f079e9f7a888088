//! Machines that tell how far they are, and who waits for them.

use metadata_store::{Commit, Entity, MetadataStore as _, encode};
use photon_runtime::Takeover;
use serde::Serialize;
use tempfile::TempDir;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    examples::{TIMEOUT, store},
    report_status,
};

const PREFIX: &str = "/shop/machines/";
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Robot {
    node: String,
    version: Version,
    reported_unix_ms: u64,
    #[serde(default)]
    is_newer: bool,
}

impl Entity for Robot {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

impl Machine for Robot {
    fn node(&self) -> &str {
        &self.node
    }

    fn version(&self) -> Version {
        self.version
    }

    fn newer(node: String, version: Version) -> Self {
        Self { node, version, is_newer: true, ..Self::default() }
    }

    fn stamped(self, reported_unix_ms: u64) -> Self {
        Self { reported_unix_ms, ..self }
    }
}

async fn until(machines: &Machines<Robot>, version: u64, waiting_for: &[&str], count: usize) {
    let waiting_for = waiting_for.iter().map(|name| (*name).to_owned()).collect();
    let expected = Progress { waiting_for, machines: count };
    let looks = async {
        while machines.wait_for(Version(version), PAUSE).await.ok().as_ref() != Some(&expected) {
            sleep(PAUSE / 5).await;
        }
    };
    timeout(TIMEOUT, looks).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_is_known_by_what_it_serves_until_it_ends() {
    let folder = TempDir::new().unwrap();
    let (store, draining) = (store(&folder).await, CancellationToken::new());
    let machines = Machines::follow(&store, PREFIX, Arc::new(|_: &str| false));
    // Another process knows that the machine is dead, whatever it has written.
    let others = Machines::<Robot>::follow(&store, PREFIX, Arc::new(|node: &str| node == "node-1"));
    let robot = |version| Robot { node: "node-1".to_owned(), version, ..Robot::default() };
    let (reports, news) = watch::channel(robot(Version::ABSENT));
    let key = format!("{PREFIX}host-1");
    let told = report_status(key.clone(), news, PAUSE, store.clone(), Takeover::default(), draining.clone());
    let watched = async {
        until(&machines, 7, &["host-1"], 1).await;
        reports.send_replace(robot(Version(7)));
        // It stays when nobody tells anything any more.
        drop(reports);
        until(&machines, 7, &[], 1).await;
        until(&machines, 8, &["host-1"], 1).await;
        assert!(machines.all().await.unwrap()["host-1"].reported_unix_ms > 0);
        while others.all().await.unwrap().is_empty() {
            sleep(PAUSE / 5).await;
        }
        until(&others, 8, &[], 0).await;
        // Somebody has thought that it is gone for good.
        let found = store.fetch(&key).await.unwrap();
        let removed = store.commit(Commit::delete(&key, found.version)).await.unwrap();
        let is_back = async {
            while store.get(&key, removed).await.unwrap().is_none_or(|found| found.version <= removed) {
                sleep(PAUSE / 5).await;
            }
        };
        timeout(TIMEOUT, is_back).await.unwrap();
        draining.cancel();
        until(&machines, 8, &[], 0).await;
    };
    tokio::join!(told, watched);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_machine_tells_itself_counts_until_its_record_is_as_new() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    let machines = Machines::<Robot>::follow(&store, PREFIX, Arc::new(|_: &str| false));
    let robot =
        |version, reported_unix_ms| Robot { version: Version(version), reported_unix_ms, ..Robot::default() };
    let key = format!("{PREFIX}host-1");
    let written = store.create(&key, encode(&robot(7, 1)).unwrap()).await.unwrap();
    until(&machines, 8, &["host-1"], 1).await;
    let told = async {
        // Who has no record is no machine.
        machines.hear("host-2".to_owned(), robot(9, 2));
        machines.hear("host-1".to_owned(), robot(8, 2));
    };
    let (waited, ()) = tokio::join!(machines.wait_for(Version(8), TIMEOUT), told);
    assert_eq!(waited.unwrap(), Progress { waiting_for: Vec::new(), machines: 1 });
    assert_eq!(machines.heard_of("host-1"), Version(8));
    store.compare_and_set(&key, written, encode(&robot(8, 3)).unwrap()).await.unwrap();
    let is_read = async {
        while machines.all().await.unwrap()["host-1"].reported_unix_ms != 3 {
            sleep(PAUSE / 5).await;
        }
    };
    timeout(TIMEOUT, is_read).await.unwrap();
}

#[test]
fn machine_that_is_newer_is_waited_for() {
    let value = r#"{"kind":"Machine","schema":99,"record":{"node":"node-1","version":7,"listeners":"all"}}"#;
    let found = Record { key: format!("{PREFIX}host-1"), value: value.into(), version: Version(8) };
    let expected = Robot::newer("node-1".to_owned(), Version(7));
    assert_eq!(read(PREFIX, &found), Some(("host-1".to_owned(), expected)));
}
