//! Watch streams: half-close, auth changes, progress notifications and gRPC's default message size limit.

use std::time::Duration;

use chainfire_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthRoleGrantPermissionRequest, AuthUserChangePasswordRequest, DeleteRangeRequest, PutRequest,
        WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
};
use futures::{Stream, StreamExt as _, stream};
use tokio::{sync::mpsc, time::timeout};
use tonic::Streaming;

use crate::{
    cloud::{Cloud, Running, TIMEOUT},
    users::{auth, enable, token, with_token},
};

pub(crate) fn create(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

fn watch_request(create: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Sends one create request and half-closes the stream.
pub(crate) async fn half_closed_watch(
    node: &Running,
    create: WatchCreateRequest,
) -> Streaming<WatchResponse> {
    node.watch().watch(stream::iter([watch_request(create)])).await.unwrap().into_inner()
}

/// A request stream that sends one create request and stays open.
fn open(create: WatchCreateRequest) -> impl Stream<Item = WatchRequest> {
    stream::iter([watch_request(create)]).chain(stream::pending())
}

/// Returns the next response, or `None` at the end of the stream.
pub(crate) async fn next(responses: &mut Streaming<WatchResponse>) -> Option<WatchResponse> {
    timeout(TIMEOUT, responses.message()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_closed_stream_stays_open_while_it_has_watches() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let mut responses = half_closed_watch(&node, create("a")).await;
    assert!(next(&mut responses).await.unwrap().created);
    for value in ["1", "2"] {
        node.put("a", value).await.unwrap();
        let event = next(&mut responses).await.unwrap().events.remove(0);
        assert_eq!(event.kv.unwrap().value, value);
    }
    let mut rejected_watch =
        half_closed_watch(&node, WatchCreateRequest { start_revision: -1, ..create("a") }).await;
    let response = next(&mut rejected_watch).await.unwrap();
    assert_eq!((response.created, response.canceled, response.watch_id), (true, true, -1));
    assert_eq!(response.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    assert!(next(&mut rejected_watch).await.is_none());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_watch_omits_previously_acknowledged_writes() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    for number in 0..10 {
        for node in &nodes {
            node.put("a", "before").await.unwrap();
            let mut responses = half_closed_watch(node, create("a")).await;
            assert!(next(&mut responses).await.unwrap().created);
            let revision = node.put("a", "behind").await.unwrap();
            let event = next(&mut responses).await.unwrap().events.remove(0);
            assert_eq!(event.kv.unwrap().mod_revision, revision, "round {number}");
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_stream_follows_permission_and_password_changes() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    enable(&node).await;
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let root = token(&node, "root", "root's").await.unwrap();
    let (request_tx, request_rx) = mpsc::channel(1);
    let requests =
        stream::unfold(request_rx, async |mut request_rx| Some((request_rx.recv().await?, request_rx)));
    request_tx.send(watch_request(create("a"))).await.unwrap();
    let mut responses = node.watch().watch(with_token(&alice, requests)).await.unwrap().into_inner();
    assert!(!next(&mut responses).await.unwrap().canceled);
    request_tx.send(watch_request(create("c"))).await.unwrap();
    let reason = next(&mut responses).await.unwrap().cancel_reason;
    assert_eq!(reason, "rpc error: code = PermissionDenied desc = etcdserver: permission denied");

    let perm = Permission { perm_type: Type::Read.into(), key: "c".into(), ..Permission::default() };
    let grant = AuthRoleGrantPermissionRequest { name: "a".to_owned(), perm: Some(perm) };
    auth(&node).role_grant_permission(with_token(&root, grant)).await.unwrap();
    request_tx.send(watch_request(create("c"))).await.unwrap();
    assert!(!next(&mut responses).await.unwrap().canceled);
    node.kv().put(with_token(&root, PutRequest { key: "c".into(), ..PutRequest::default() })).await.unwrap();
    assert_eq!(next(&mut responses).await.unwrap().events.len(), 1);

    let name = "alice".to_owned();
    let password = "another".to_owned();
    let change = AuthUserChangePasswordRequest { name, password, ..AuthUserChangePasswordRequest::default() };
    auth(&node).user_change_password(with_token(&root, change)).await.unwrap();
    request_tx.send(watch_request(create("a"))).await.unwrap();
    let reason = next(&mut responses).await.unwrap().cancel_reason;
    assert_eq!(reason, "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_watch_gets_progress_despite_other_writes() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.watch_progress_interval_ms = 100).await;
    let quiet = WatchCreateRequest { progress_notify: true, ..create("quiet") };
    let mut responses = node.watch().watch(open(quiet)).await.unwrap().into_inner();
    assert!(next(&mut responses).await.unwrap().created);
    let receive_progress = async {
        let mut notifications = 0;
        while notifications < 5 {
            let revision = node.put("busy", "").await.unwrap();
            if let Ok(response) = timeout(Duration::from_millis(1), responses.message()).await {
                let response = response.unwrap().unwrap();
                assert_eq!((response.watch_id, response.events.len()), (0, 0));
                assert!((1..=revision).contains(&response.header.unwrap().revision));
                notifications += 1;
            }
        }
    };
    timeout(TIMEOUT, receive_progress).await.expect("the watch receives progress notifications");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_prev_kvs_fit_default_message_limit() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let value = "x".repeat(1 << 20);
    for number in 0..6 {
        node.put(&format!("large/{number}"), &value).await.unwrap();
    }
    let mut first = 0;
    for number in 0..6 {
        let key = format!("large/{number}").into();
        let result =
            node.kv().delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await;
        let revision = result.unwrap().into_inner().header.unwrap().revision;
        first = if first == 0 { revision } else { first };
    }
    let watch = WatchCreateRequest {
        range_end: "large0".into(),
        start_revision: first,
        prev_kv: true,
        ..create("large/")
    };
    // This client reads 4 MiB at most, as most do.
    let mut responses = node.watch().watch(open(watch)).await.unwrap().into_inner();
    assert!(next(&mut responses).await.unwrap().created);
    let mut prev_kvs = 0;
    while prev_kvs < 6 {
        let response = next(&mut responses).await.unwrap();
        assert!(!response.fragment);
        prev_kvs += response.events.iter().filter(|event| event.prev_kv.is_some()).count();
    }
    node.stop().await;
}
