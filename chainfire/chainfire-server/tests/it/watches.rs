//! Watches deliver every event exactly once.

use chainfire_proto::{
    etcdserverpb::{
        CompactionRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
        WatchResponse, watch_request::RequestUnion,
    },
    mvccpb::event::EventType,
};
use futures::{Stream, StreamExt as _, stream};
use tokio::time::timeout;
use tonic::Streaming;

use crate::cloud::{Cloud, Running, TIMEOUT};

fn request_stream(requests: Vec<RequestUnion>) -> impl Stream<Item = WatchRequest> + Send + 'static {
    let requests = requests.into_iter().map(|request| WatchRequest { request_union: Some(request) });
    // Keep the client's side of the stream open.
    stream::iter(requests).chain(stream::pending())
}

async fn open(node: &Running, requests: Vec<RequestUnion>) -> Streaming<WatchResponse> {
    node.watch().watch(request_stream(requests)).await.unwrap().into_inner()
}

async fn next(responses: &mut Streaming<WatchResponse>) -> WatchResponse {
    timeout(TIMEOUT, responses.message()).await.unwrap().unwrap().unwrap()
}

fn prefix(key: &str, end: &str) -> WatchCreateRequest {
    let key = key.to_owned().into();
    let range_end = end.to_owned().into();
    WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn watch_on_any_node_gets_events_once_in_order() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let first = nodes[0].put("k/0", "").await.unwrap();
    let create =
        RequestUnion::CreateRequest(WatchCreateRequest { start_revision: first, ..prefix("k/", "k0") });
    let mut watches = Vec::new();
    for node in &nodes {
        let mut responses = open(node, vec![create.clone()]).await;
        assert!(next(&mut responses).await.created);
        watches.push(responses);
    }
    for number in 1..50 {
        nodes[number % 3].put(&format!("k/{number}"), "").await.unwrap();
        nodes[number % 3].put("elsewhere", "").await.unwrap();
    }
    for mut responses in watches {
        let mut keys = Vec::new();
        while keys.len() < 50 {
            keys.extend(next(&mut responses).await.events.into_iter().map(|event| event.kv.unwrap().key));
        }
        assert_eq!(keys, (0..50).map(|number| format!("k/{number}")).collect::<Vec<_>>());
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_supports_prev_kv_and_cancel() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let first = node.put("a", "1").await.unwrap();
    node.put("a", "2").await.unwrap();
    let watch =
        WatchCreateRequest { prev_kv: true, start_revision: first + 1, watch_id: 7, ..prefix("a", "") };
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 7 });
    let mut responses = open(&node, vec![RequestUnion::CreateRequest(watch)]).await;
    assert!(next(&mut responses).await.created);
    let event = next(&mut responses).await.events.remove(0);
    assert_eq!(event.r#type(), EventType::Put);
    assert_eq!((&event.kv.unwrap().value[..], &event.prev_kv.unwrap().value[..]), (&b"2"[..], &b"1"[..]));
    let mut responses = open(
        &node,
        vec![RequestUnion::CreateRequest(WatchCreateRequest { watch_id: 7, ..prefix("a", "") }), cancel],
    )
    .await;
    assert!(next(&mut responses).await.created);
    assert!(next(&mut responses).await.canceled);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_watch_is_cancelled_with_compact_revision() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let first = node.put("a", "1").await.unwrap();
    let last = node.put("a", "2").await.unwrap();
    node.kv().compact(CompactionRequest { revision: last, physical: false }).await.unwrap();
    let watch = WatchCreateRequest { start_revision: first, ..prefix("a", "") };
    let mut responses = open(&node, vec![RequestUnion::CreateRequest(watch)]).await;
    assert!(next(&mut responses).await.created);
    let cancelled = next(&mut responses).await;
    assert!(cancelled.canceled);
    assert_eq!(cancelled.compact_revision, last);
    assert_eq!(cancelled.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_watches_skip_compacted_revisions_and_get_their_events() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let mut streams = Vec::new();
    for (key, end) in [("k/5", ""), ("k/", "k0"), ("k/1", "k/9"), ("k/4z", "k/5a"), ("j", "l"), ("c", "\0")] {
        let mut responses = open(&node, vec![RequestUnion::CreateRequest(prefix(key, end))]).await;
        assert!(next(&mut responses).await.created);
        streams.push(responses);
    }
    let first = node.put("k/5", "1").await.unwrap();
    for responses in &mut streams {
        assert_eq!(next(responses).await.events[0].kv.as_ref().unwrap().mod_revision, first);
    }
    // The ranges that share no prefix read every revision, so they could fall behind.
    streams.truncate(4);
    node.put("b", "1").await.unwrap();
    let unrelated = node.put("b", "2").await.unwrap();
    node.kv().compact(CompactionRequest { revision: unrelated, physical: true }).await.unwrap();

    let second = node.put("k/5", "2").await.unwrap();

    for responses in &mut streams {
        assert_eq!(next(responses).await.events[0].kv.as_ref().unwrap().mod_revision, second);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_response_follows_pending_events() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let revision = node.put("a", "1").await.unwrap();
    let watch =
        RequestUnion::CreateRequest(WatchCreateRequest { start_revision: revision, ..prefix("a", "") });
    let mut responses =
        open(&node, vec![watch, RequestUnion::ProgressRequest(WatchProgressRequest {})]).await;
    assert!(next(&mut responses).await.created);
    assert_eq!(next(&mut responses).await.events.len(), 1);
    let progress = next(&mut responses).await;
    assert_eq!((progress.watch_id, progress.events.len()), (-1, 0));
    assert_eq!(progress.header.unwrap().revision, revision);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_watch_is_rejected_without_affecting_others() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let watch = |request| RequestUnion::CreateRequest(request);
    let fixed_id = WatchCreateRequest { watch_id: 3, ..prefix("a", "") };
    let requests = vec![watch(prefix("b", "a")), watch(fixed_id.clone()), watch(fixed_id)];
    let mut responses = open(&node, requests).await;
    let empty = next(&mut responses).await;
    assert_eq!((empty.created, empty.canceled, empty.watch_id), (true, true, -1));
    assert_eq!(next(&mut responses).await.watch_id, 3);
    let duplicate = next(&mut responses).await;
    assert_eq!(duplicate.cancel_reason, "mvcc: duplicate watch ID provided on the WatchStream");
    node.put("a", "1").await.unwrap();
    assert_eq!(next(&mut responses).await.events.len(), 1);
    node.stop().await;
}
