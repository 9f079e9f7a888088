//! History compaction and tombstone collection, and the errors returned for compacted data.

use flaredb_client::{CommitRequest, Error, ScanRequest, Swap, Write, idempotency_id, write::Op};
use flaredb_proto::v1::{NamespaceMode, RawPutRequest, kv_raw_client::KvRawClient};
use flaredb_server::Config;
use futures::TryStreamExt as _;
use tonic::Code;

use crate::cloud::{Cloud, RunningNode, create_namespace, free_address, wait_for};

async fn start_with_frequent_compaction(cloud: &Cloud, configure: impl FnOnce(&mut Config)) -> RunningNode {
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    config.storage.history_check_ms = 20;
    configure(&mut config);
    cloud.start(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_revisions_are_too_old_and_records_remain() {
    let cloud = Cloud::new();
    let node = start_with_frequent_compaction(&cloud, |config| {
        config.storage.history_revisions_max = 5;
        config.storage.history_age_min_ms = 0;
    })
    .await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    for version in 0..20 {
        assert_eq!(client.cas_put("notes", "k", "v", version).await.unwrap(), Swap::Done(version + 1));
    }
    let oldest = wait_for("history is compacted", async || {
        let namespace = client.namespaces().describe("notes").await.unwrap();
        (namespace.oldest_revision == 16).then_some(namespace.oldest_revision)
    })
    .await;
    let first_event = async { client.watch("notes", "", 1).await?.try_next().await };
    assert!(matches!(first_event.await, Err(Error::TooOld { requested: 1, oldest: 16 })));
    let page = |revision| ScanRequest { namespace: "notes".to_owned(), revision, ..ScanRequest::default() };
    assert!(matches!(client.scan_page(page(1)).await, Err(Error::TooOld { .. })));
    assert_eq!(client.scan_page(page(oldest)).await.unwrap().records[0].version, oldest);
    assert_eq!(client.get("notes", "k").await.unwrap().record.unwrap().version, 20);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_watch_reports_progress_and_survives_compaction() {
    let cloud = Cloud::new();
    let node = start_with_frequent_compaction(&cloud, |config| {
        config.storage.history_revisions_max = 5;
        config.storage.history_age_min_ms = 0;
    })
    .await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let mut watch = client.watch("notes", "/quiet/", 1).await.unwrap();
    assert_eq!(watch.try_next().await.unwrap().unwrap().revision, 0);
    // Enough swaps for the client to move them to a stream.
    for version in 0..100 {
        assert_eq!(client.cas_put("notes", "/busy", "v", version).await.unwrap(), Swap::Done(version + 1));
    }
    wait_for("history is compacted", async || {
        (client.namespaces().describe("notes").await.unwrap().oldest_revision == 96).then_some(())
    })
    .await;
    while watch.try_next().await.unwrap().unwrap().revision < 100 {}

    client.create("notes", "/quiet/1", "v").await.unwrap();

    let mut changes = watch.try_filter(|response| std::future::ready(!response.events.is_empty()));
    assert_eq!(changes.try_next().await.unwrap().unwrap().revision, 101);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_bounded_by_bytes_and_idempotency_ids_outlive_it() {
    let cloud = Cloud::new();
    let node =
        start_with_frequent_compaction(&cloud, |config| config.storage.history_bytes_max = 1 << 20).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let format_upgrade = wait_for("the storage format is upgraded", async || {
        let namespace = client.namespaces().describe("notes").await.unwrap();
        if namespace.history_bytes > 0 {
            return Some(namespace.revision);
        }
        client.cas_put("notes", "first", "v", namespace.revision).await.unwrap();
        None
    });
    let base_revision = format_upgrade.await;
    let commit = CommitRequest {
        namespace: "notes".to_owned(),
        writes: vec![Write { key: "k".into(), op: Some(Op::Put("v".into())) }],
        idempotency_id: idempotency_id(),
        ..CommitRequest::default()
    };
    assert_eq!(client.commit(commit.clone()).await.unwrap(), base_revision + 1);
    for version in base_revision + 1..base_revision + 31 {
        client.cas_put("notes", "k", vec![7; 100 << 10], version).await.unwrap();
    }
    wait_for("history is within its size limit", async || {
        let namespace = client.namespaces().describe("notes").await.unwrap();
        (namespace.history_bytes <= 1 << 20 && namespace.oldest_revision > base_revision + 15).then_some(())
    })
    .await;
    assert_eq!(client.commit(commit).await.unwrap(), base_revision + 1, "the retry is deduplicated");
    assert_eq!(client.get("notes", "k").await.unwrap().record.unwrap().version, base_revision + 31);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_put_is_rejected_after_tombstone_collection() {
    let cloud = Cloud::new();
    let node =
        start_with_frequent_compaction(&cloud, |config| config.storage.tombstone_retention_ms = 100).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "sessions", NamespaceMode::Eventual).await;
    let put = client.raw_put("sessions", "k", "v").await.unwrap();
    client.raw_delete("sessions", "k").await.unwrap();
    wait_for("the tombstone is collected", async || {
        (client.namespaces().describe("sessions").await.unwrap().oldest_ts > put.ts).then_some(())
    })
    .await;
    let mut raw = KvRawClient::new(node.caller(&cloud.operator()).await);
    let stale_put = RawPutRequest {
        namespace: "sessions".to_owned(),
        key: "k".into(),
        value: "late".into(),
        ts: put.ts,
        origin: 1,
    };
    let status = raw.raw_put(stale_put).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().starts_with("ts: "), "{}", status.message());
    assert_eq!(client.raw_get("sessions", "k").await.unwrap().record, None);
    node.stop().await;
}
