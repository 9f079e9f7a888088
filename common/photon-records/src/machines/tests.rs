//! Tests of reporting node status and waiting for nodes.

use metadata_store::{Commit, Entity, MetadataStore as _, encode};
use photon_runtime::Takeover;
use serde::Serialize;
use tempfile::TempDir;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    fixtures::{TIMEOUT, store},
    report_status,
};

const PREFIX: &str = "/shop/machines/";
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TestStatus {
    node: String,
    version: Version,
    reported_unix_ms: u64,
    #[serde(default)]
    is_newer: bool,
}

impl Entity for TestStatus {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

impl Machine for TestStatus {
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

async fn wait_for_progress(nodes: &Machines<TestStatus>, version: u64, waiting_for: &[&str], count: usize) {
    let waiting_for = waiting_for.iter().map(|name| (*name).to_owned()).collect();
    let expected = Progress { waiting_for, machines: count };
    let poll = async {
        while nodes.wait_for(Version(version), INTERVAL).await.ok().as_ref() != Some(&expected) {
            sleep(INTERVAL / 5).await;
        }
    };
    timeout(TIMEOUT, poll).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_is_reported_until_drain() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let draining = CancellationToken::new();
    let nodes = Machines::follow(&store, PREFIX, Arc::new(|_: &str| false));
    // A second process considers the node dead, regardless of its record.
    let other_view = Machines::<TestStatus>::follow(&store, PREFIX, Arc::new(|node: &str| node == "node-1"));
    let status = |version| TestStatus { node: "node-1".to_owned(), version, ..TestStatus::default() };
    let (sender, receiver) = watch::channel(status(Version::ABSENT));
    let key = format!("{PREFIX}host-1");
    let reporter =
        report_status(key.clone(), receiver, INTERVAL, store.clone(), Takeover::default(), draining.clone());
    let checks = async {
        wait_for_progress(&nodes, 7, &["host-1"], 1).await;
        sender.send_replace(status(Version(7)));
        // The record remains after the sender is dropped.
        drop(sender);
        wait_for_progress(&nodes, 7, &[], 1).await;
        wait_for_progress(&nodes, 8, &["host-1"], 1).await;
        assert!(nodes.all().await.unwrap()["host-1"].reported_unix_ms > 0);
        while other_view.all().await.unwrap().is_empty() {
            sleep(INTERVAL / 5).await;
        }
        wait_for_progress(&other_view, 8, &[], 0).await;
        assert_eq!(nodes.first_living().await.unwrap().as_deref(), Some("host-1"));
        assert_eq!(other_view.first_living().await.unwrap(), None);
        // Delete the record as if the node were permanently gone. The reporter must recreate it.
        let record = store.fetch(&key).await.unwrap();
        let deleted_at = store.commit(Commit::delete(&key, record.version)).await.unwrap();
        let recreation = async {
            while store.get(&key, deleted_at).await.unwrap().is_none_or(|record| record.version <= deleted_at)
            {
                sleep(INTERVAL / 5).await;
            }
        };
        timeout(TIMEOUT, recreation).await.unwrap();
        draining.cancel();
        wait_for_progress(&nodes, 8, &[], 0).await;
    };
    tokio::join!(reporter, checks);
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_report_overrides_older_record() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let nodes = Machines::<TestStatus>::follow(&store, PREFIX, Arc::new(|_: &str| false));
    let status = |version, reported_unix_ms| TestStatus {
        version: Version(version),
        reported_unix_ms,
        ..TestStatus::default()
    };
    let key = format!("{PREFIX}host-1");
    let record_version = store.create(&key, encode(&status(7, 1)).unwrap()).await.unwrap();
    wait_for_progress(&nodes, 8, &["host-1"], 1).await;
    let reporter = async {
        // A direct report from a node without a record is ignored.
        nodes.record_direct_report("host-2".to_owned(), status(9, 2));
        nodes.record_direct_report("host-1".to_owned(), status(8, 2));
    };
    let (progress, ()) = tokio::join!(nodes.wait_for(Version(8), TIMEOUT), reporter);
    assert_eq!(progress.unwrap(), Progress { waiting_for: Vec::new(), machines: 1 });
    assert_eq!(nodes.direct_report_version("host-1"), Version(8));
    store.compare_and_set(&key, record_version, encode(&status(8, 3)).unwrap()).await.unwrap();
    let cache_update = async {
        while nodes.all().await.unwrap()["host-1"].reported_unix_ms != 3 {
            sleep(INTERVAL / 5).await;
        }
    };
    timeout(TIMEOUT, cache_update).await.unwrap();
}

#[test]
fn newer_schema_still_yields_node_and_revision() {
    let value = r#"{"kind":"Machine","schema":99,"record":{"node":"node-1","version":7,"listeners":"all"}}"#;
    let record = Record { key: format!("{PREFIX}host-1"), value: value.into(), version: Version(8) };
    let expected = TestStatus::newer("node-1".to_owned(), Version(7));
    assert_eq!(decode_status(PREFIX, &record), Some(("host-1".to_owned(), expected)));
}
