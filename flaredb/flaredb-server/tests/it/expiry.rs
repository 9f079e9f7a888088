//! Records that expire, in a running cluster.

use std::time::{Duration, Instant};

use flaredb_client::{CommitWithTtlRequest, Error, ScanRequest, Swap, WriteWithTtl, write_with_ttl::Op};
use flaredb_proto::v1::{NamespaceMode, kv_cas_client::KvCasClient};
use futures::TryStreamExt as _;

use crate::{
    cloud::{Cloud, create_namespace, wait_for},
    cluster::{leader_index, start_cluster},
};

const TTL: Duration = Duration::from_secs(2);
const HOUR: Duration = Duration::from_secs(3_600);

fn batch(namespace: &str, write: WriteWithTtl) -> CommitWithTtlRequest {
    CommitWithTtlRequest { namespace: namespace.to_owned(), writes: vec![write], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn forwarded_record_expires_after_a_failover() {
    let cloud = Cloud::new();
    let mut nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "locks", NamespaceMode::Strong).await;
    assert_eq!(client.cas_put_with_ttl("locks", "long", "v", 0, HOUR).await.unwrap(), Swap::Done(1));
    let leader = leader_index(&cloud, &nodes).await;
    let mut generated = KvCasClient::new(nodes[(leader + 1) % 3].caller(&cloud.operator()).await);
    let mut watch = client.watch("locks", "short", 1).await.unwrap();

    let started = Instant::now();
    let request = batch("locks", WriteWithTtl::expiring("short".into(), "v".into(), TTL));
    let version = generated.commit_with_ttl(request).await.unwrap().into_inner().revision;
    nodes.remove(leader).stop().await;

    let deletion = loop {
        let response = watch.try_next().await.unwrap().unwrap();
        if let Some(event) = response.events.into_iter().find(|event| event.value.is_none()) {
            break event;
        }
    };
    assert!(started.elapsed() >= TTL);
    assert_eq!(deletion.previous_version, version);
    for node in &nodes {
        let scan = ScanRequest { namespace: "locks".to_owned(), ..ScanRequest::default() };
        let records = cloud.client([node]).scan_page_with_ttl(scan).await.unwrap().records;
        assert_eq!(records.len(), 1);
        assert!((HOUR / 2..=HOUR.saturating_sub(TTL)).contains(&records[0].time_left().unwrap()));
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_left_survives_a_restart_and_a_plain_write_removes_it() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let mut default = client.namespace("");
    assert_eq!(default.cas_get_with_ttl(b"k".to_vec()).await.unwrap(), None);
    let version = default.cas_put_with_ttl(b"k".to_vec(), b"v".to_vec(), 0, HOUR).await.unwrap().unwrap();
    assert_eq!(default.cas_put_with_ttl(b"k".to_vec(), b"w".to_vec(), 0, HOUR).await.unwrap(), None);
    let time_left = async || client.get_with_ttl("", "k").await.unwrap().unwrap().time_left();
    let before = wait_for("time passes", async || time_left().await.filter(|left| *left < HOUR)).await;

    let address = node.endpoint.trim_start_matches("https://").parse().unwrap();
    node.stop().await;
    let node = cloud.start(cloud.config(1, address, &[address])).await.unwrap();

    assert!(time_left().await.unwrap() <= before);
    default.cas_put(b"k".to_vec(), b"w".to_vec(), version).await.unwrap().unwrap();
    assert_eq!(time_left().await, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_time_to_live_is_refused() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "cache", NamespaceMode::Eventual).await;
    let error = client.cas_put_with_ttl("cache", "k", "v", 0, TTL).await.unwrap_err();
    assert!(matches!(error, Error::WrongMode { .. }), "{error}");

    let mut generated = KvCasClient::new(node.caller(&cloud.operator()).await);
    let too_long = WriteWithTtl::expiring("k".into(), "v".into(), Duration::MAX);
    let delete = WriteWithTtl { key: "k".into(), op: Some(Op::Delete(true)), ttl_ms: 1 };
    for write in [too_long, delete] {
        let status = generated.commit_with_ttl(batch("", write)).await.unwrap_err();
        assert!(status.message().starts_with("ttl_ms: "), "{status}");
    }
    node.stop().await;
}
