//! History that the cluster forgets by itself, and who may have it forgotten.

use chainfire_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    request_op::Request as Op,
};
use chainfire_server::config::CompactionMode;
use tonic::Code;

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::{enable, token, with},
};

/// Whether the record is not to be had any more as it was at a revision.
async fn is_forgotten(node: &Running, revision: i64) -> bool {
    let range = RangeRequest { key: "a".into(), revision, ..RangeRequest::default() };
    match node.kv().range(range).await {
        Ok(_) => false,
        Err(refused) => {
            assert_eq!(refused.message(), "etcdserver: mvcc: required revision has been compacted");
            true
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_forgotten_when_it_is_old() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.storage.auto_compaction_retention = "1h".to_owned()).await;
    let first = node.put("a", "1").await.unwrap();
    let last = node.put("a", "2").await.unwrap();
    let mut config = node.config.clone();
    node.stop().await;
    config.storage.auto_compaction_retention = "1s".to_owned();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    wait_for("the first value is forgotten", async || is_forgotten(&node, first).await.then_some(())).await;
    assert!(!is_forgotten(&node, last).await);
    assert_eq!(node.get("a").await.as_deref(), Some("2"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn so_many_revisions_stay_as_the_configuration_says_and_all_by_default() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let first = node.put("a", "0").await.unwrap();
    for value in 1..20 {
        node.put("a", &value.to_string()).await.unwrap();
    }
    let last = node.put("a", "20").await.unwrap();
    assert!(!is_forgotten(&node, first).await);
    let mut config = node.config.clone();
    node.stop().await;
    config.storage.auto_compaction_mode = CompactionMode::Revision;
    config.storage.auto_compaction_retention = "5".to_owned();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    wait_for("old revisions are forgotten", async || is_forgotten(&node, last - 6).await.then_some(())).await;
    assert!(!is_forgotten(&node, last - 5).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_root_has_history_forgotten() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let revision = node.put("a", "1").await.unwrap();
    // Nothing is forgotten up to 0, and whoever asks for that is not told that it was.
    let nothing = CompactionRequest { revision: 0, physical: true };
    node.kv().compact(nothing).await.unwrap();
    enable(&node).await;
    let compaction = CompactionRequest { revision, physical: true };
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let refused = node.kv().compact(with(&alice, compaction)).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::PermissionDenied, "etcdserver: permission denied")
    );
    let root = token(&node, "root", "root's").await.unwrap();
    node.kv().compact(with(&root, compaction)).await.unwrap();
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
    let all = TxnRequest { success: (0..2_000).map(put).collect(), ..TxnRequest::default() };
    for _ in 0..50 {
        node.kv().txn(all.clone()).await.unwrap();
    }
    let revision = node.put("a", "1").await.unwrap();
    let mut config = node.config.clone();
    node.stop().await;
    // A fifth of what it takes to free that much.
    config.server.request_timeout_ms = 250;
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    node.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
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
    let all = DeleteRangeRequest { key: "logs/".into(), range_end: "logs0".into(), prev_kv: false };
    let started = std::time::Instant::now();
    let deleted = node.kv().delete_range(all).await.unwrap().into_inner();
    photon_testkit::budget::time("deleting the range", started.elapsed(), default_timeout);
    assert_eq!(usize::try_from(deleted.deleted).unwrap(), KEYS);
    assert_eq!(node.range("log", "logu").await.unwrap().count, 1);
    node.stop().await;
}
