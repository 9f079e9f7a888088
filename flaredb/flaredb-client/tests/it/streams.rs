//! Tests of lazy scans, watch resumption and snapshot transfers.

use flaredb_client::{Error, WatchResponse};
use flaredb_proto::v1::{
    Member, Record, RegionStatus, RestoreSnapshotResponse, ScanRequest, ScanResponse, SnapshotChunk,
    StatusResponse, WatchEvent,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::Status;

use crate::node::{Node, Rpc, Step, client, too_old};

fn record(key: &'static str) -> Record {
    Record { key: key.into(), value: "v".into(), version: 1 }
}

fn page(keys: &[&'static str], next_key: &'static str) -> Step {
    let records = keys.iter().map(|key| record(key)).collect();
    Step::Scan(ScanResponse { records, revision: 9, next_key: next_key.into(), ..ScanResponse::default() })
}

fn revision(revision: u64) -> WatchResponse {
    let event = WatchEvent { key: "/a/k".into(), value: Some("v".into()), previous_version: 0 };
    WatchResponse { revision, events: vec![event], fragment: false }
}

fn interrupted_watch(revisions: impl IntoIterator<Item = u64>) -> Step {
    Step::Watch(revisions.into_iter().map(revision).collect(), Some(Status::unavailable("cut")))
}

fn watch_start_revisions(node: &Node) -> Vec<u64> {
    let from = |rpc| if let Rpc::Watch(request) = rpc { Some(request.from_revision) } else { None };
    node.requests().into_iter().filter_map(from).collect()
}

#[tokio::test]
async fn scan_fetches_pages_lazily_at_one_revision() {
    let node = Node::start([page(&["/a/1", "/a/2"], "/a/3"), page(&["/a/3"], "")]).await;
    let mut records = client(&[&node]).scan_prefix("n", "/a/");
    assert_eq!(node.requests().len(), 0);
    assert_eq!(records.next().await.unwrap().unwrap().key, "/a/1");
    assert_eq!(records.next().await.unwrap().unwrap().key, "/a/2");
    assert_eq!(node.requests().len(), 1);
    assert_eq!(records.try_collect::<Vec<Record>>().await.unwrap(), [record("/a/3")]);
    let first = ScanRequest {
        namespace: "n".to_owned(),
        start_key: "/a/".into(),
        end_key: "/a0".into(),
        ..ScanRequest::default()
    };
    let second = ScanRequest { start_key: "/a/3".into(), revision: 9, ..first.clone() };
    assert_eq!(node.requests(), [Rpc::Scan(first), Rpc::Scan(second)]);
}

#[tokio::test]
async fn scan_ends_with_too_old_after_compaction() {
    let node = Node::start([page(&["/a/1"], "/a/2"), Step::Fail(too_old(9, 12))]).await;
    let mut records = client(&[&node]).scan_prefix("n", b"\xff");
    assert!(records.next().await.unwrap().is_ok());
    assert!(matches!(records.next().await, Some(Err(Error::TooOld { requested: 9, oldest: 12 }))));
    assert!(records.next().await.is_none());
    assert!(matches!(&node.requests()[0], Rpc::Scan(scan) if scan.end_key.is_empty()));
}

#[tokio::test]
async fn watch_resumes_without_gaps_or_duplicates() {
    let progress = WatchResponse { revision: 8, ..WatchResponse::default() };
    let with_progress = Step::Watch(vec![revision(7), progress], Some(Status::unknown("connection reset")));
    let node = Node::start([
        interrupted_watch([5, 6]),
        interrupted_watch([]),
        interrupted_watch([6, 7]),
        with_progress,
        interrupted_watch([9]),
    ])
    .await;
    let watch = client(&[&node]).watch("n", "/a/", 5).await.unwrap();
    let responses: Vec<WatchResponse> = watch.take(5).try_collect().await.unwrap();
    let summary: Vec<(u64, usize)> =
        responses.iter().map(|response| (response.revision, response.events.len())).collect();
    assert_eq!(summary, [(5, 1), (6, 1), (7, 1), (8, 0), (9, 1)]);
    assert_eq!(watch_start_revisions(&node), [5, 7, 7, 8, 9]);
}

#[tokio::test]
async fn watch_fails_after_history_rollback() {
    let restored =
        Step::Watch(vec![WatchResponse { revision: 3, ..WatchResponse::default() }, revision(8)], None);
    let node = Node::start([interrupted_watch([5, 6]), restored]).await;
    let mut watch = client(&[&node]).watch("n", "/a/", 5).await.unwrap();
    for expected in [5, 6] {
        assert_eq!(watch.next().await.unwrap().unwrap().revision, expected);
    }
    assert!(matches!(watch.next().await, Some(Err(Error::TooOld { requested: 7, oldest: 4 }))));
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn watch_fails_over_until_history_is_compacted() {
    let one =
        Node::start([interrupted_watch([5]), interrupted_watch([6, 7]), Step::Fail(too_old(8, 20))]).await;
    let two = Node::start_peer(&one).await;
    let mut watch = client(&[&one, &two]).watch("n", "", 5).await.unwrap();
    for expected in 5..=7 {
        assert_eq!(watch.next().await.unwrap().unwrap().revision, expected);
    }
    assert!(matches!(watch.next().await, Some(Err(Error::TooOld { requested: 8, oldest: 20 }))));
    assert!(watch.next().await.is_none());
    assert_eq!(watch_start_revisions(&one), [5, 6, 8]);
    // The client picks the first node at random.
    assert!(matches!(one.receivers()[..], [0, 1, 0] | [1, 0, 1]), "{:?}", one.receivers());
}

#[tokio::test]
async fn watch_from_zero_keeps_start_revision_across_reconnects() {
    let node = Node::start([
        page(&[], ""),
        Step::Fail(Status::unavailable("")),
        interrupted_watch([]),
        interrupted_watch([10]),
    ])
    .await;
    let mut watch = client(&[&node]).watch("n", "/a/", 0).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, 10);
    assert_eq!(watch_start_revisions(&node), [10, 10, 10]);
    assert_eq!(node.deadline_count(), 1, "only the read of the revision has a deadline at the server");
}

#[tokio::test]
async fn rejected_watch_fails_immediately() {
    let node = Node::start([Step::Fail(too_old(1, 20)), Step::Fail(Status::not_found("nowhere"))]).await;
    let client = client(&[&node]);
    assert!(matches!(client.watch("n", "", 1).await, Err(Error::TooOld { requested: 1, oldest: 20 })));
    assert!(matches!(client.watch("n", "", 1).await, Err(Error::NotFound { .. })));
}

fn chunk(sequence: u64, last: bool) -> SnapshotChunk {
    SnapshotChunk { sequence, data: "rows".into(), crc32: 0, last }
}

#[tokio::test]
async fn snapshot_with_missing_chunk_fails() {
    let all_chunks = vec![chunk(0, false), chunk(1, true)];
    let steps = [all_chunks.clone(), vec![chunk(0, false)], vec![chunk(0, false), chunk(2, true)]];
    let node = Node::start(steps.map(Step::Chunks)).await;
    let maintenance = client(&[&node]).maintenance();
    let saved: Vec<SnapshotChunk> = maintenance.save_snapshot().await.unwrap().try_collect().await.unwrap();
    assert_eq!(saved, all_chunks);
    for _ in 0..2 {
        let mut chunks = maintenance.save_snapshot().await.unwrap();
        assert!(chunks.next().await.unwrap().is_ok());
        assert!(matches!(chunks.next().await, Some(Err(Error::Unavailable { .. }))));
        assert!(chunks.next().await.is_none());
    }
}

#[tokio::test]
async fn snapshot_is_restored_at_the_leader() {
    let restored = RestoreSnapshotResponse { records: 3, namespaces: 1 };
    let leader = Node::start([Step::Restored(restored)]).await;
    let member = Member { node_id: 2, endpoint: leader.address.clone(), ..Member::default() };
    let region = RegionStatus { leader_id: 2, members: vec![member], ..RegionStatus::default() };
    let status = StatusResponse { regions: vec![region], ..StatusResponse::default() };
    let follower = Node::start([Step::Status(status)]).await;
    let chunks = stream::iter([chunk(0, false), chunk(1, true)]);
    let response = client(&[&follower]).maintenance().restore_snapshot(chunks).await.unwrap();
    assert_eq!(response, restored);
    assert_eq!(leader.requests(), [Rpc::Restore(2)]);
}
