//! Any node accepts any request, and maintenance responses match etcd's.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use chainfire_proto::etcdserverpb::{
    AlarmRequest, DowngradeRequest, HashKvRequest, MoveLeaderRequest, PutRequest, StatusRequest,
    alarm_request::AlarmAction, downgrade_request::DowngradeAction,
};
use tokio::task::JoinSet;
use tonic::Code;

use crate::cloud::{Cloud, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn write_on_any_node_is_readable_on_all() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    for (number, writer) in nodes.iter().enumerate() {
        writer.put("key", &number.to_string()).await.unwrap();
        for reader in &nodes {
            assert_eq!(reader.get("key").await, Some(number.to_string()));
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_writes_get_consecutive_revisions_and_hashes_match() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let base_revision = nodes[0].put("first", "").await.unwrap();
    let mut writers = JoinSet::new();
    for (number, node) in nodes.iter().enumerate() {
        for writer in 0..4 {
            let mut kv = node.kv();
            writers.spawn(async move {
                let mut revisions = Vec::new();
                for put in 0..10 {
                    let key = format!("{number}/{writer}/{put}").into();
                    let put = PutRequest { key, ..PutRequest::default() };
                    revisions.push(kv.put(put).await.unwrap().into_inner().header.unwrap().revision);
                }
                revisions
            });
        }
    }
    let revisions: BTreeSet<i64> = writers.join_all().await.into_iter().flatten().collect();
    assert_eq!(revisions, (base_revision + 1..=base_revision + 120).collect());
    let mut hashes = BTreeSet::new();
    for node in &nodes {
        assert_eq!(node.range("first", "").await.unwrap().header.unwrap().revision, base_revision + 120);
        let request = HashKvRequest { revision: base_revision + 120 };
        hashes.insert(node.maintenance().hash_kv(request).await.unwrap().into_inner().hash);
    }
    assert_eq!(hashes.len(), 1);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maintenance_responses_match_etcd() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let mut maintenance = node.maintenance();
    // Larger than the database files, where the value is compressed or not yet flushed.
    node.put("a", &"x".repeat(4 << 20)).await.unwrap();
    let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
    assert!((1..=status.db_size).contains(&status.db_size_in_use), "{status:?}");
    assert!(status.db_size_quota > status.db_size, "{status:?}");
    let hash = maintenance.hash_kv(HashKvRequest::default()).await.unwrap().into_inner();
    assert_eq!(hash.compact_revision, -1, "nothing is compacted");

    let untyped_alarm = AlarmRequest { action: AlarmAction::Activate.into(), ..AlarmRequest::default() };
    for request in [untyped_alarm, AlarmRequest::default()] {
        let alarms = maintenance.alarm(request).await.unwrap().into_inner().alarms;
        assert!(alarms.is_empty(), "{alarms:?}");
    }

    let downgrade_request =
        |action: DowngradeAction| DowngradeRequest { action: action.into(), version: "3.4".to_owned() };
    let errors = [
        maintenance.downgrade(downgrade_request(DowngradeAction::Validate)).await.unwrap_err(),
        maintenance.downgrade(downgrade_request(DowngradeAction::Cancel)).await.unwrap_err(),
    ];
    let expected = [
        (Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        (Code::FailedPrecondition, "etcdserver: no inflight downgrade job"),
    ];
    assert_eq!(errors.each_ref().map(|status| (status.code(), status.message())), expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn writes_continue_after_leader_transfer_and_shutdown() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let target_id = nodes[1].config.node.id;
    nodes[0].maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap();
    nodes[2].put("moved", "1").await.unwrap();
    let error = nodes[0].maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: not leader");
    nodes.remove(1).stop().await;
    nodes[1].put("ended", "1").await.unwrap();
    wait_for("the other node has the key", async || nodes[0].get("ended").await).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn graceful_leader_shutdown_fails_no_writes() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let leader = nodes.remove(0);
    let stopped = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for number in 0..8 {
        let mut kv = nodes[number % 2].kv();
        let stopped = Arc::clone(&stopped);
        writers.spawn(async move {
            let mut writes = 0;
            while !stopped.load(Ordering::Relaxed) {
                let put = PutRequest { key: format!("{number}").into(), ..PutRequest::default() };
                kv.put(put).await.unwrap();
                writes += 1;
            }
            writes
        });
    }
    wait_for("there is load", async || nodes[0].get("7").await).await;
    leader.stop().await;
    let base_revision = nodes[0].put("after", "").await.unwrap();
    wait_for("writes continue", async || {
        (nodes[0].put("after", "").await.ok()? > base_revision + 16).then_some(())
    })
    .await;
    stopped.store(true, Ordering::Relaxed);
    let writes: i64 = writers.join_all().await.into_iter().sum();
    assert!(writes > 16);
    for node in nodes {
        node.stop().await;
    }
}
