//! Automatic and manual compaction.

use std::time::{Duration, Instant};

use chainfire_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    request_op::Request as Op,
};
use chainfire_server::config::CompactionMode;
use tonic::Code;

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::{enable, token, with_token},
};

/// Whether a read at `revision` fails because it has been compacted.
async fn is_compacted(node: &Running, revision: i64) -> bool {
    let range = RangeRequest { key: "a".into(), revision, ..RangeRequest::default() };
    match node.kv().range(range).await {
        Ok(_) => false,
        Err(error) => {
            assert_eq!(error.message(), "etcdserver: mvcc: required revision has been compacted");
            true
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn periodic_mode_compacts_old_history() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.storage.auto_compaction_retention = "1h".to_owned()).await;
    let first = node.put("a", "1").await.unwrap();
    let last = node.put("a", "2").await.unwrap();
    let mut config = node.config.clone();
    node.stop().await;
    config.storage.auto_compaction_retention = "1s".to_owned();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    wait_for("the first value is compacted", async || is_compacted(&node, first).await.then_some(())).await;
    assert!(!is_compacted(&node, last).await);
    assert_eq!(node.get("a").await.as_deref(), Some("2"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revision_mode_retains_configured_count() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let first = node.put("a", "0").await.unwrap();
    for value in 1..20 {
        node.put("a", &value.to_string()).await.unwrap();
    }
    let last = node.put("a", "20").await.unwrap();
    assert!(!is_compacted(&node, first).await);
    let mut config = node.config.clone();
    node.stop().await;
    config.storage.auto_compaction_mode = CompactionMode::Revision;
    config.storage.auto_compaction_retention = "5".to_owned();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    wait_for("old revisions are compacted", async || is_compacted(&node, last - 6).await.then_some(())).await;
    assert!(!is_compacted(&node, last - 5).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_requires_root() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let revision = node.put("a", "1").await.unwrap();
    // Compacting to revision 0 does nothing and is not an error.
    let no_op = CompactionRequest { revision: 0, physical: true };
    node.kv().compact(no_op).await.unwrap();
    enable(&node).await;
    let compaction = CompactionRequest { revision, physical: true };
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let error = node.kv().compact(with_token(&alice, compaction)).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::PermissionDenied, "etcdserver: permission denied"));
    let root = token(&node, "root", "root's").await.unwrap();
    node.kv().compact(with_token(&root, compaction)).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn physical_compaction_may_take_longer_than_other_requests() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let put = |number| {
        let put = PutRequest { key: format!("{number}").into(), ..PutRequest::default() };
        RequestOp { request: Some(Op::RequestPut(put)) }
    };
    let request = TxnRequest { success: (0..2_000).map(put).collect(), ..TxnRequest::default() };
    let mut revisions = Vec::new();
    for _ in 0..2 {
        for _ in 0..10 {
            node.kv().txn(request.clone()).await.unwrap();
        }
        revisions.push(node.put("a", "1").await.unwrap());
    }
    let mut config = node.config.clone();
    node.stop().await;
    config.server.request_timeout_ms = 250;
    let request_timeout = config.server.request_timeout();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;

    // Garbage collection starts once a second. On a host that finishes the first compaction in time, the
    // second one therefore has to wait for most of a second.
    let mut longest = Duration::ZERO;
    for revision in revisions {
        let started = Instant::now();
        node.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
        longest = longest.max(started.elapsed());
    }
    assert!(longest > request_timeout, "no compaction exceeded the request timeout: {longest:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn range_of_any_size_is_deleted_by_one_request() {
    const KEYS: usize = 250_100;
    let cloud = Cloud::new();
    let default_timeout = chainfire_server::Config::default().server.request_timeout();
    let node = cloud.single_with(|config| config.server.request_timeout_ms = 120_000).await;
    let put = |number: &usize| {
        let put = PutRequest { key: format!("logs/{number:07}").into(), ..PutRequest::default() };
        RequestOp { request: Some(Op::RequestPut(put)) }
    };
    let numbers: Vec<usize> = (0..KEYS).collect();
    for numbers in numbers.chunks(2_000) {
        let txn = TxnRequest { success: numbers.iter().map(put).collect(), ..TxnRequest::default() };
        node.kv().txn(txn).await.unwrap();
    }
    node.put("logt", "stays").await.unwrap();
    let request = DeleteRangeRequest { key: "logs/".into(), range_end: "logs0".into(), prev_kv: false };
    let started = Instant::now();
    let response = node.kv().delete_range(request).await.unwrap().into_inner();
    photon_testkit::budget::time("deleting the range", started.elapsed(), default_timeout);
    assert_eq!(usize::try_from(response.deleted).unwrap(), KEYS);
    assert_eq!(node.range("log", "logu").await.unwrap().count, 1);
    node.stop().await;
}
