//! Tests of the node cache.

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
async fn cache_combines_host_cordon_and_reservations() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    put(&store, keys::host("a"), &host("gone")).await;
    let hosts = Hosts::follow(&store, Arc::new(|node| node == "gone"));
    let nodes = hosts.all().await.unwrap();
    assert!(nodes["a"].is_dead && !nodes["a"].is_cordoned);
    let refusals = hosts.choose_node(&PlacementRequest::default(), 0).await.unwrap().unwrap_err();
    assert_eq!(refusals.to_string(), "a does not answer");

    put(&store, keys::host("b"), &host("b")).await;
    put(&store, keys::cordon("b"), &CordonRecord::default()).await;
    let compute = Resources { cpus: 2, memory_mib: 1_024, disk_gib: 0 };
    let reserved = ReservedRecord {
        instances: [(Uuid::now_v7(), compute)].into(),
        volumes: [(Uuid::now_v7(), 7), (Uuid::now_v7(), 3)].into(),
        ..ReservedRecord::default()
    };
    put(&store, keys::reserved("b"), &reserved).await;
    let expected = Host {
        record: host("b"),
        reserved: Resources { disk_gib: 10, ..compute },
        reservations: Arc::new(reserved),
        instances: 1,
        is_cordoned: true,
        is_drained: false,
        is_dead: false,
    };
    let cache_is_current = async || {
        while hosts.all().await.unwrap().get("b") != Some(&expected) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, cache_is_current()).await.unwrap();
}

#[test]
fn stale_events_do_not_overwrite_newer_reads() {
    let mut inventory = Inventory::new(Arc::new(|_| false));
    let record_at = |version, key: String, value: &[u8]| Record {
        key,
        value: value.to_vec().into(),
        version: Version(version),
    };
    let value = encode(&host("a")).unwrap();
    inventory.apply_listing(keys::HOSTS, Version(1), &[record_at(1, keys::host("a"), &value)]);
    let reserved = |cpus| ReservedRecord {
        instances: [(Uuid::nil(), Resources { cpus, ..Resources::default() })].into(),
        ..ReservedRecord::default()
    };
    inventory.update_reserved("a", Version(5), reserved(4));
    inventory.apply(&keys::reserved("a"), Version(3), Some(&encode(&reserved(1)).unwrap()));
    inventory.apply_listing(keys::RESERVED, Version(4), &[]);
    let choice = inventory
        .choose_node(&PlacementRequest::default(), &ReservedRecord::default(), &BTreeMap::new(), 0)
        .unwrap();
    assert_eq!((choice.version, choice.reserved.cpus), (Version(1), 4));
    inventory.apply(&keys::reserved("a"), Version(6), None);
    assert_eq!(inventory.all()["a"].reserved, Resources::default());
    inventory.apply_listing(keys::HOSTS, Version(7), &[]);
    assert!(inventory.all().is_empty());
}
