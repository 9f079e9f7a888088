//! Tests of writes with an unknown outcome: which are retried, and which error the caller gets.

use std::time::Duration;

use flaredb_client::{CommitRequest, Error, RdbClient, Swap, Write, idempotency_id, write::Op};
use flaredb_proto::v1::{
    CasDeleteResponse, CasResponse, CommitFailure, CommitOutcome, CommitResponse, Conflict, ErrorDetail,
    RawGetResponse, RawPutResponse, Staleness, commit_outcome::Outcome, error_detail::Kind,
};
use futures::StreamExt as _;
use tokio::{io::AsyncReadExt as _, net::TcpListener, task::JoinSet};
use tonic::Status;

use crate::node::{Node, Rpc, Step, client, client_with_timeout, indeterminate, invalid, redirect};

fn batch(idempotency_id: bytes::Bytes) -> CommitRequest {
    let write = Write { key: "k".into(), op: Some(Op::Put("v".into())) };
    CommitRequest {
        namespace: "n".to_owned(),
        writes: vec![write],
        idempotency_id,
        ..CommitRequest::default()
    }
}

fn commit_success(revision: u64) -> Step {
    Step::Commit(CommitResponse { success: true, revision, ..CommitResponse::default() })
}

fn short_timeout_client(node: &Node) -> RdbClient {
    client_with_timeout(vec![node.address.clone()], Duration::from_millis(300))
}

fn outcome(revision: u64) -> CommitOutcome {
    let response = CommitResponse { success: true, revision, ..CommitResponse::default() };
    CommitOutcome { outcome: Some(Outcome::Answer(response)) }
}

#[tokio::test]
async fn broken_stream_makes_pending_batches_indeterminate() {
    let node = Node::start([Step::CommitEach(vec![outcome(4)], Some(Status::unavailable("cut")))]).await;
    let (sender, mut commits) = client(&[&node]).commit_each().await.unwrap();
    sender.send(batch(bytes::Bytes::new())).await.unwrap();
    assert_eq!(commits.next().await.unwrap().unwrap(), 4);
    sender.send(batch(bytes::Bytes::new())).await.unwrap();
    assert!(matches!(commits.next().await, Some(Err(Error::Indeterminate { .. }))));
    assert!(commits.next().await.is_none());
}

#[tokio::test]
async fn stream_opens_at_leader_and_survives_failed_batch() {
    let leader = Node::start([Step::CommitEach(vec![indeterminate_outcome(), outcome(9)], None)]).await;
    let follower = Node::start([Step::Fail(redirect(&leader.address))]).await;
    let (sender, mut commits) = client(&[&follower]).commit_each().await.unwrap();
    for _ in 0..2 {
        sender.send(batch(bytes::Bytes::new())).await.unwrap();
    }
    drop(sender);
    assert!(matches!(commits.next().await, Some(Err(Error::Indeterminate { .. }))));
    assert_eq!(commits.next().await.unwrap().unwrap(), 9);
    assert!(commits.next().await.is_none());
}

/// Returns a client with one batch that stays in flight until the returned task is dropped.
async fn client_with_hung_commit(node: &Node) -> (RdbClient, JoinSet<Result<u64, Error>>) {
    let client = client(&[node]);
    node.add_steps([Step::Hang]);
    let hung_client = client.clone();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { hung_client.commit(batch(bytes::Bytes::new())).await });
    while node.requests().is_empty() {
        tokio::task::yield_now().await;
    }
    (client, tasks)
}

/// Returns a client whose commit stream is open. The first of `outcomes` must be revision 5, and is consumed
/// here.
async fn client_with_open_stream(
    node: &Node,
    outcomes: Vec<CommitOutcome>,
    end: Option<Status>,
) -> (RdbClient, JoinSet<Result<u64, Error>>) {
    let (client, hung_commit) = client_with_hung_commit(node).await;
    node.add_steps([Step::CommitEach(outcomes, end)]);
    // Until the stream is open, each batch is a unary call.
    loop {
        node.add_steps([commit_success(3)]);
        if client.commit(batch(bytes::Bytes::new())).await.unwrap() == 5 {
            return (client, hung_commit);
        }
    }
}

fn unary_commit_count(node: &Node) -> usize {
    node.requests().into_iter().filter(|rpc| matches!(rpc, Rpc::Commit(_))).count()
}

#[tokio::test]
async fn pipelined_batch_is_indeterminate_when_stream_breaks() {
    let node = Node::start([]).await;
    let stream_error = Some(Status::unavailable("cut"));
    let (client, _hung_commit) =
        client_with_open_stream(&node, vec![outcome(5), outcome(6), indeterminate_outcome()], stream_error)
            .await;
    let calls = unary_commit_count(&node);
    assert_eq!(client.commit(batch(bytes::Bytes::new())).await.unwrap(), 6);
    // The first batch gets the failed outcome, and the second one the stream error.
    for _attempt in 0..2 {
        let result = client.commit(batch(bytes::Bytes::new())).await;
        assert!(matches!(result, Err(Error::Indeterminate { .. })), "{result:?}");
    }
    assert_eq!(unary_commit_count(&node), calls);
    assert_eq!(client.commit(batch(bytes::Bytes::new())).await.unwrap(), 3);
}

#[tokio::test]
async fn batch_without_id_is_retried_after_clean_stream_close() {
    let node = Node::start([]).await;
    let (client, _hung_commit) = client_with_open_stream(&node, vec![outcome(5)], None).await;
    let calls = unary_commit_count(&node);
    assert_eq!(client.commit(batch(bytes::Bytes::new())).await.unwrap(), 3);
    assert_eq!(unary_commit_count(&node), calls + 1);
}

#[tokio::test]
async fn swaps_use_an_open_stream() {
    let node = Node::start([]).await;
    let conflicts = vec![Conflict { key: "k".into(), expected: 3, actual: 6, actual_value: "x".into() }];
    let conflict =
        CommitOutcome { outcome: Some(Outcome::Answer(CommitResponse { conflicts, ..Default::default() })) };
    let outcomes = vec![outcome(5), outcome(6), conflict, outcome(7)];
    let (client, _hung_commit) = client_with_open_stream(&node, outcomes, None).await;

    assert_eq!(client.cas_put("n", "k", "x", 3).await.unwrap(), Swap::Done(6));
    assert_eq!(
        client.cas_put("n", "k", "y", 3).await.unwrap(),
        Swap::Conflict { version: 6, value: "x".into() }
    );
    assert_eq!(client.cas_delete("n", "k", 6).await.unwrap(), Swap::Done(7));
}

#[tokio::test]
async fn sequential_writer_gets_a_stream() {
    let node = Node::start([Step::CommitEach(vec![outcome(5)], None)]).await;
    let client = client(&[&node]);
    for _ in 0..10_000 {
        node.add_steps([commit_success(3)]);
        if client.commit(batch(bytes::Bytes::new())).await.unwrap() == 5 {
            assert!(unary_commit_count(&node) > 32);
            return;
        }
    }
    panic!("no batch used the stream");
}

#[tokio::test]
async fn commits_fall_back_to_unary_without_stream() {
    let node = Node::start([]).await;
    let (client, _hung_commit) = client_with_hung_commit(&node).await;
    for revision in 1..20 {
        node.add_steps([commit_success(revision)]);
        assert_eq!(client.commit(batch(bytes::Bytes::new())).await.unwrap(), revision);
    }
}

fn indeterminate_outcome() -> CommitOutcome {
    let detail = Some(ErrorDetail { kind: Some(Kind::Indeterminate(true)) });
    let failure = CommitFailure { code: 2, message: "outcome unknown".to_owned(), detail };
    CommitOutcome { outcome: Some(Outcome::Failure(failure)) }
}

#[tokio::test]
async fn cas_timeout_is_indeterminate_and_not_retried() {
    let node = Node::start([Step::Hang]).await;
    let outcome = short_timeout_client(&node).cas_put("n", "k", "v", 3).await;
    assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
    assert_eq!(node.requests().len(), 1);
}

#[tokio::test]
async fn cas_with_ambiguous_status_is_indeterminate_and_not_retried() {
    for status in [indeterminate(), Status::internal("disk"), Status::cancelled("Timeout expired")] {
        let node = Node::start([Step::Fail(status)]).await;
        let outcome = client(&[&node]).cas_delete("n", "k", 3).await;
        assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
        assert_eq!(node.requests().len(), 1);
    }
}

#[tokio::test]
async fn cas_on_broken_connection_is_indeterminate() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        let (mut connection, _) = listener.accept().await.unwrap();
        // Send an HTTP/2 SETTINGS frame first, because the client waits for it.
        tokio::io::AsyncWriteExt::write_all(&mut connection, &[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let mut received = Vec::new();
        while !received.windows(3).any(|bytes| bytes == b"key") {
            assert_ne!(connection.read_buf(&mut received).await.unwrap(), 0);
        }
    });
    let outcome =
        client_with_timeout(vec![address], Duration::from_secs(5)).cas_put("n", "key", "v", 3).await;
    assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
}

#[tokio::test]
async fn batch_with_id_is_retried_until_success() {
    let node =
        Node::start([Step::Fail(indeterminate()), Step::Fail(Status::unavailable("")), commit_success(7)])
            .await;
    let request = batch(idempotency_id());
    assert_eq!(client(&[&node]).commit(request.clone()).await.unwrap(), 7);
    assert_eq!(
        node.requests(),
        [Rpc::Commit(request.clone()), Rpc::Commit(request.clone()), Rpc::Commit(request)]
    );
}

#[tokio::test]
async fn batch_with_id_fails_over_from_hung_node() {
    let hung_node = Node::start([Step::Hang]).await;
    let other = Node::start([commit_success(7)]).await;
    assert_eq!(client(&[&hung_node, &other]).commit(batch(idempotency_id())).await.unwrap(), 7);
}

#[tokio::test]
async fn batch_without_id_is_not_retried() {
    let node = Node::start([Step::Fail(indeterminate()), commit_success(7)]).await;
    let outcome = client(&[&node]).commit(batch(bytes::Bytes::new())).await;
    assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
    assert_eq!(node.requests().len(), 1);
}

#[tokio::test]
async fn indeterminate_takes_precedence_over_later_errors() {
    let unavailable_node = Node::start_failing(Status::unavailable("no leader")).await;
    unavailable_node.add_steps([Step::Fail(indeterminate())]);
    let outcome = short_timeout_client(&unavailable_node).commit(batch(idempotency_id())).await;
    assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
    let denying_node =
        Node::start([Step::Fail(indeterminate()), Step::Fail(Status::permission_denied(""))]).await;
    let outcome = client(&[&denying_node]).commit(batch(idempotency_id())).await;
    assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
}

#[tokio::test]
async fn conflict_reports_current_version_and_value() {
    let cas_conflict =
        CasResponse { current_version: 5, current_value: "x".into(), ..CasResponse::default() };
    let conflict = Conflict { key: "k".into(), expected: 0, actual: 5, actual_value: "x".into() };
    let commit_conflict = CommitResponse { conflicts: vec![conflict.clone()], ..CommitResponse::default() };
    let delete_conflict = CasDeleteResponse::default();
    let node = Node::start([
        Step::Cas(cas_conflict.clone()),
        Step::Cas(cas_conflict),
        Step::Commit(commit_conflict),
        Step::CasDelete(delete_conflict),
    ])
    .await;
    let client = client(&[&node]);
    let swap = client.cas_put("n", "k", "v", 3).await.unwrap();
    assert_eq!(swap, Swap::Conflict { version: 5, value: "x".into() });
    for error in [client.create("n", "k", "v").await, client.commit(batch(idempotency_id())).await] {
        assert!(matches!(error, Err(Error::Conflict { conflicts }) if conflicts == [conflict.clone()]));
    }
    let swap = client.cas_delete("n", "k", 3).await.unwrap();
    assert_eq!(swap, Swap::Conflict { version: 0, value: "".into() });
}

#[tokio::test]
async fn raw_put_retry_keeps_timestamp_and_read_uses_session() {
    let put_step = |ts| Step::Put(RawPutResponse { success: true, ts, session_token: "token".into() });
    let staleness = Some(Staleness::default());
    let read = Step::RawGet(RawGetResponse { found: true, value: "v".into(), ts: 1, staleness });
    let node = Node::start([Step::Fail(indeterminate()), put_step(1), read]).await;
    let client = client(&[&node]);
    assert_eq!(client.raw_put("n", "k", "v").await.unwrap().session_token, "token");
    assert_eq!(client.raw_get("n", "k").await.unwrap().record.unwrap().value, "v");
    match &node.requests()[..] {
        [Rpc::Put(first), Rpc::Put(second), Rpc::RawGet(read)] => {
            assert_eq!(first, second);
            assert!(first.ts > 0);
            assert_eq!(read.session_token, "token");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn write_timestamp_exceeds_previously_read_timestamp() {
    let future_ts = u64::MAX >> 1;
    let read = RawGetResponse { found: true, value: "v".into(), ts: future_ts, ..RawGetResponse::default() };
    let node = Node::start([Step::RawGet(read), Step::Put(RawPutResponse::default())]).await;
    let client = client(&[&node]);
    client.raw_get("n", "k").await.unwrap();
    client.raw_put("n", "k", "w").await.unwrap();
    assert!(matches!(&node.requests()[1], Rpc::Put(put) if put.ts == future_ts + 1));
}

#[tokio::test]
async fn rejected_timestamp_falls_back_to_server_timestamp() {
    let future_ts = u64::MAX >> 1;
    let read = RawGetResponse { found: true, value: "v".into(), ts: future_ts, ..RawGetResponse::default() };
    let put_step = || Step::Put(RawPutResponse { success: true, ts: 7, ..RawPutResponse::default() });
    let node = Node::start([Step::RawGet(read), Step::Fail(invalid("ts")), put_step(), put_step()]).await;
    let client = client(&[&node]);
    client.raw_get("n", "k").await.unwrap();
    assert_eq!(client.raw_put("n", "k", "w").await.unwrap().ts, 7);
    client.raw_put("n", "k", "x").await.unwrap();
    let stamps: Vec<u64> = node
        .requests()
        .iter()
        .filter_map(|rpc| if let Rpc::Put(put) = rpc { Some(put.ts) } else { None })
        .collect();
    assert!(matches!(stamps[..], [first, 0, later] if first > future_ts && later < future_ts), "{stamps:?}");
}
