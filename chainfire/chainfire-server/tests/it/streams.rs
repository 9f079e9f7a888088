//! Streams of watches: they outlive the last request and changes of users, say how far they are, and send nothing that
//! clients with gRPC's defaults cannot read.

use std::time::Duration;

use chainfire_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthRoleGrantPermissionRequest, AuthUserChangePasswordRequest, DeleteRangeRequest, PutRequest,
        WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion as Asked,
    },
};
use futures::{Stream, StreamExt as _, stream};
use tokio::{sync::mpsc, time::timeout};
use tonic::Streaming;

use crate::{
    cloud::{Cloud, Running, TIMEOUT},
    users::{auth, enable, token, with},
};

pub(crate) fn create(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

fn ask(create: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(Asked::CreateRequest(create)) }
}

/// Asks for this alone, and closes the client's side.
pub(crate) async fn closed(node: &Running, create: WatchCreateRequest) -> Streaming<WatchResponse> {
    node.watch().watch(stream::iter([ask(create)])).await.unwrap().into_inner()
}

/// Asks for this, and may ask for more.
fn open(create: WatchCreateRequest) -> impl Stream<Item = WatchRequest> {
    stream::iter([ask(create)]).chain(stream::pending())
}

/// The next answer; `None`: the stream has ended.
pub(crate) async fn next(answers: &mut Streaming<WatchResponse>) -> Option<WatchResponse> {
    timeout(TIMEOUT, answers.message()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_goes_on_when_its_client_has_no_more_to_ask_and_ends_with_the_last_one() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let mut answers = closed(&node, create("a")).await;
    assert!(next(&mut answers).await.unwrap().created);
    for value in ["1", "2"] {
        node.put("a", value).await.unwrap();
        let event = next(&mut answers).await.unwrap().events.remove(0);
        assert_eq!(event.kv.unwrap().value, value);
    }
    let mut refused = closed(&node, WatchCreateRequest { start_revision: -1, ..create("a") }).await;
    let answer = next(&mut refused).await.unwrap();
    assert_eq!((answer.created, answer.canceled, answer.watch_id), (true, true, -1));
    assert_eq!(answer.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    assert!(next(&mut refused).await.is_none());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_from_now_on_tells_nothing_that_its_node_has_answered_before() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    for number in 0..10 {
        for node in &nodes {
            node.put("a", "before").await.unwrap();
            let mut answers = closed(node, create("a")).await;
            assert!(next(&mut answers).await.unwrap().created);
            let behind = node.put("a", "behind").await.unwrap();
            let event = next(&mut answers).await.unwrap().events.remove(0);
            assert_eq!(event.kv.unwrap().mod_revision, behind, "round {number}");
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_takes_new_watches_whatever_became_of_users_until_the_password_is_another_one() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    enable(&node).await;
    let (alice, root) =
        (token(&node, "alice", "alice's").await.unwrap(), token(&node, "root", "root's").await.unwrap());
    let (asks, asked) = mpsc::channel(1);
    let requests = stream::unfold(asked, async |mut asked| Some((asked.recv().await?, asked)));
    asks.send(ask(create("a"))).await.unwrap();
    let mut answers = node.watch().watch(with(&alice, requests)).await.unwrap().into_inner();
    assert!(!next(&mut answers).await.unwrap().canceled);
    asks.send(ask(create("c"))).await.unwrap();
    let denied = next(&mut answers).await.unwrap().cancel_reason;
    assert_eq!(denied, "rpc error: code = PermissionDenied desc = etcdserver: permission denied");

    let perm = Permission { perm_type: Type::Read.into(), key: "c".into(), ..Permission::default() };
    let grant = AuthRoleGrantPermissionRequest { name: "a".to_owned(), perm: Some(perm) };
    auth(&node).role_grant_permission(with(&root, grant)).await.unwrap();
    asks.send(ask(create("c"))).await.unwrap();
    assert!(!next(&mut answers).await.unwrap().canceled);
    node.kv().put(with(&root, PutRequest { key: "c".into(), ..PutRequest::default() })).await.unwrap();
    assert_eq!(next(&mut answers).await.unwrap().events.len(), 1);

    let (name, password) = ("alice".to_owned(), "another".to_owned());
    let change = AuthUserChangePasswordRequest { name, password, ..AuthUserChangePasswordRequest::default() };
    auth(&node).user_change_password(with(&root, change)).await.unwrap();
    asks.send(ask(create("a"))).await.unwrap();
    let unknown = next(&mut answers).await.unwrap().cancel_reason;
    assert_eq!(unknown, "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_watch_is_told_how_far_it_is_with_each_interval_also_beside_writers() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.watch_progress_interval_ms = 100).await;
    let quiet = WatchCreateRequest { progress_notify: true, ..create("quiet") };
    let mut answers = node.watch().watch(open(quiet)).await.unwrap().into_inner();
    assert!(next(&mut answers).await.unwrap().created);
    let telling = async {
        let mut told = 0;
        while told < 5 {
            let written = node.put("busy", "").await.unwrap();
            if let Ok(answer) = timeout(Duration::from_millis(1), answers.message()).await {
                let answer = answer.unwrap().unwrap();
                assert_eq!((answer.watch_id, answer.events.len()), (0, 0));
                assert!((1..=written).contains(&answer.header.unwrap().revision));
                told += 1;
            }
        }
    };
    timeout(TIMEOUT, telling).await.expect("the watch is told how far it is");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_changes_of_large_records_come_in_messages_that_every_client_can_read() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let value = "x".repeat(1 << 20);
    for number in 0..6 {
        node.put(&format!("large/{number}"), &value).await.unwrap();
    }
    let mut first = 0;
    for number in 0..6 {
        let key = format!("large/{number}").into();
        let gone = node.kv().delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await;
        let revision = gone.unwrap().into_inner().header.unwrap().revision;
        first = if first == 0 { revision } else { first };
    }
    let watch = WatchCreateRequest {
        range_end: "large0".into(),
        start_revision: first,
        prev_kv: true,
        ..create("large/")
    };
    // This client reads 4 MiB at most, as most do.
    let mut answers = node.watch().watch(open(watch)).await.unwrap().into_inner();
    assert!(next(&mut answers).await.unwrap().created);
    let mut before = 0;
    while before < 6 {
        let answer = next(&mut answers).await.unwrap();
        assert!(!answer.fragment);
        before += answer.events.iter().filter(|event| event.prev_kv.is_some()).count();
    }
    node.stop().await;
}
