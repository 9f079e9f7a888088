//! What becomes known of machines, and when.

use metadata_store::{Commit, EmbeddedStore, Entity, Write, encode};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::*;
use crate::metadata::{NAMESPACE, records::CordonRecord};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn put<E: Entity>(store: &ServiceStore, key: String, record: &E) -> Version {
    let write = Write::Put { key, value: encode(record).unwrap() };
    store.commit(Commit { writes: vec![write], ..Commit::default() }).await.unwrap()
}

fn host(node: &str) -> HostRecord {
    let capacity = Resources { cpus: 8, memory_mib: 8_192, disk_gib: 100 };
    HostRecord { capacity, node: node.to_owned(), ..HostRecord::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_is_known_with_all_that_is_written_of_it() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    put(&store, keys::host("a"), &host("gone")).await;
    let hosts = Hosts::follow(&store, Arc::new(|node| node == "gone"));
    let all = hosts.all().await.unwrap();
    assert!(all["a"].is_dead && !all["a"].is_cordoned);
    let refused = hosts.find(&PlacementRequest::default(), 0).await.unwrap().unwrap_err();
    assert_eq!(refused.to_string(), "a does not answer");

    put(&store, keys::host("b"), &host("b")).await;
    put(&store, keys::cordon("b"), &CordonRecord::default()).await;
    let own = Resources { cpus: 2, memory_mib: 1_024, disk_gib: 0 };
    let reserved = ReservedRecord {
        instances: [(Uuid::now_v7(), own)].into(),
        volumes: [(Uuid::now_v7(), 7), (Uuid::now_v7(), 3)].into(),
    };
    put(&store, keys::reserved("b"), &reserved).await;
    let whole = Host {
        record: host("b"),
        reserved: Resources { disk_gib: 10, ..own },
        instances: 1,
        is_cordoned: true,
        is_dead: false,
    };
    let until = async || {
        while hosts.all().await.unwrap().get("b") != Some(&whole) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, until()).await.unwrap();
}

#[test]
fn what_was_just_read_is_not_replaced_by_older_news() {
    let mut known = Inventory::new(Arc::new(|_| false));
    let at = |version, key: String, value: &[u8]| Record {
        key,
        value: value.to_vec().into(),
        version: Version(version),
    };
    let value = encode(&host("a")).unwrap();
    known.list(keys::HOSTS, Version(1), &[at(1, keys::host("a"), &value)]);
    let reserved = |cpus| ReservedRecord {
        instances: [(Uuid::nil(), Resources { cpus, ..Resources::default() })].into(),
        ..ReservedRecord::default()
    };
    known.learn("a", Version(5), reserved(4));
    known.take(&keys::reserved("a"), Version(3), Some(&encode(&reserved(1)).unwrap()));
    known.list(keys::RESERVED, Version(4), &[]);
    let found = known.find(&PlacementRequest::default(), 0).unwrap();
    assert_eq!((found.version, found.reserved.cpus), (Version(1), 4));
    known.take(&keys::reserved("a"), Version(6), None);
    assert_eq!(known.all()["a"].reserved, Resources::default());
    known.list(keys::HOSTS, Version(7), &[]);
    assert!(known.all().is_empty());
}
