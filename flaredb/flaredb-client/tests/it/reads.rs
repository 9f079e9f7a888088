//! Tests of read batching: the RPCs that the node receives and the result that each caller gets.

use bytes::Bytes;
use flaredb_client::{ClientConfig, Error, RdbClient, Read};
use flaredb_proto::v1::{GetManyResponse, GetResponse};
use futures::{
    FutureExt as _,
    future::{join, join_all},
};
use tonic::Status;

use crate::node::{Node, Rpc, Step, client};

/// A response for a record at `version`, where 0 means absent.
fn get_response(version: u64) -> GetResponse {
    match version {
        0 => GetResponse { revision: 9, ..GetResponse::default() },
        _ => GetResponse { found: true, value: "v".into(), version, revision: 9 },
    }
}

fn get_many_step(versions: &[u64]) -> Step {
    Step::GetMany(Ok(GetManyResponse { reads: versions.iter().copied().map(get_response).collect() }))
}

/// Reads all keys concurrently. The first read is not batched, because no other is in flight yet.
async fn read_concurrently(client: &RdbClient, keys: &[&'static str]) -> Vec<Result<u64, Error>> {
    let reads = join_all(keys.iter().map(|key| client.get("n", *key))).await;
    let version = |read: Read| read.record.map_or(0, |record| record.version);
    reads.into_iter().map(|read| read.map(version)).collect()
}

async fn versions(client: &RdbClient, keys: &[&'static str]) -> Vec<u64> {
    read_concurrently(client, keys).await.into_iter().map(Result::unwrap).collect()
}

/// The keys of each `GetMany` request.
fn batched_keys(node: &Node) -> Vec<Vec<Bytes>> {
    let keys = |rpc| if let Rpc::GetMany(request) = rpc { Some(request.keys) } else { None };
    node.requests().into_iter().filter_map(keys).collect()
}

#[tokio::test]
async fn concurrent_reads_share_one_get_many() {
    let node = Node::start([Step::Get(get_response(1)), get_many_step(&[2, 0, 4])]).await;
    assert_eq!(versions(&client(&[&node]), &["a", "b", "c", "d"]).await, [1, 2, 0, 4]);
    assert_eq!(batched_keys(&node), [["b", "c", "d"]]);
    assert_eq!(node.deadline_count(), 2);
}

#[tokio::test]
async fn batched_reads_send_a_replaced_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "pct_before").unwrap();
    photon_dial::follow_token_file(file.path()).unwrap();
    let steps = || [Step::Get(get_response(1)), get_many_step(&[2, 3])];
    let node = Node::start(steps().into_iter().chain(steps())).await;
    let config = ClientConfig {
        endpoints: vec![node.address.clone()],
        token: Some("pct_before".to_owned()),
        ..ClientConfig::default()
    };
    let client = RdbClient::connect(config).await.unwrap();
    versions(&client, &["a", "b", "c"]).await;

    std::fs::write(&file, "pct_after").unwrap();
    assert!(photon_dial::unloadable_files().is_empty());
    versions(&client, &["a", "b", "c"]).await;

    assert_eq!(batched_keys(&node).len(), 2);
    assert_eq!(node.authorization().unwrap(), "Bearer pct_after");
}

#[tokio::test]
async fn keys_omitted_from_partial_response_are_requested_again() {
    let node = Node::start([Step::Get(get_response(1)), get_many_step(&[2]), get_many_step(&[3, 4])]).await;
    assert_eq!(versions(&client(&[&node]), &["a", "b", "c", "d"]).await, [1, 2, 3, 4]);
    assert_eq!(batched_keys(&node), [vec!["b", "c", "d"], vec!["c", "d"]]);
}

#[tokio::test]
async fn unimplemented_get_many_falls_back_to_get() {
    let node = Node::start([Step::GetMany(Err(Status::unimplemented("")))]).await;
    node.add_steps((0..8).map(|_| Step::Get(get_response(7))));
    let client = client(&[&node]);
    for _round in 0..2 {
        assert_eq!(versions(&client, &["a", "b", "c", "d"]).await, [7; 4]);
    }
    assert_eq!(batched_keys(&node).len(), 1);
}

#[tokio::test]
async fn per_key_error_fails_only_that_read() {
    let key_error = || Status::permission_denied("damaged");
    let node = Node::start([Step::Get(get_response(7)), Step::GetMany(Err(key_error()))]).await;
    node.add_steps([Step::Get(get_response(7)), Step::Fail(key_error())]);
    let reads = read_concurrently(&client(&[&node]), &["a", "b", "c"]).await;
    let denied_count = reads.iter().filter(|read| matches!(read, Err(Error::Denied { .. }))).count();
    assert_eq!((denied_count, reads.iter().flatten().count()), (1, 2), "{reads:?}");
}

#[tokio::test]
async fn unavailable_batch_is_retried_together() {
    let unavailable = Step::GetMany(Err(Status::unavailable("no leader")));
    let node = Node::start([Step::Get(get_response(1)), unavailable, get_many_step(&[2, 3])]).await;
    assert_eq!(versions(&client(&[&node]), &["a", "b", "c"]).await, [1, 2, 3]);
    assert_eq!(batched_keys(&node), [["b", "c"], ["b", "c"]]);
}

#[tokio::test]
async fn cancelled_read_is_omitted_from_batch() {
    let node = Node::start([Step::Get(get_response(1)), get_many_step(&[3, 4])]).await;
    let client = client(&[&node]);
    let others = async {
        assert!(client.get("n", "b").now_or_never().is_none());
        versions(&client, &["c", "d"]).await
    };
    let (first, others) = join(client.get("n", "a"), others).await;
    assert_eq!((first.unwrap().record.unwrap().version, others), (1, vec![3, 4]));
    assert_eq!(batched_keys(&node), [["c", "d"]]);
}

/// Reads sequentially until the node has received a `GetEach`. Unary reads find version 1.
async fn read_until_stream(node: &Node, client: &RdbClient) -> u64 {
    loop {
        node.add_steps([Step::Get(get_response(1))]);
        let version = versions(client, &["a"]).await[0];
        if node.requests().contains(&Rpc::GetEach) {
            return version;
        }
    }
}

#[tokio::test]
async fn frequent_reads_use_a_stream_until_it_fails() {
    let response = |versions: &[u64]| {
        Ok(GetManyResponse { reads: versions.iter().copied().map(get_response).collect() })
    };
    let responses = vec![response(&[2]), response(&[3]), Err(Status::unauthenticated("expired"))];
    let node = Node::start([Step::GetEach(responses)]).await;
    let client = client(&[&node]);

    assert_eq!(read_until_stream(&node, &client).await, 2);
    assert_eq!(versions(&client, &["a"]).await, [3]);
    assert_eq!(versions(&client, &["a"]).await, [1], "the failed read is repeated as a unary call");
}

#[tokio::test]
async fn unimplemented_get_each_is_tried_once() {
    let node = Node::start([]).await;
    let client = client(&[&node]);
    assert_eq!(read_until_stream(&node, &client).await, 1);

    for _ in 0..100 {
        node.add_steps([Step::Get(get_response(1))]);
        assert_eq!(versions(&client, &["a"]).await, [1]);
    }

    assert_eq!(node.requests().iter().filter(|rpc| **rpc == Rpc::GetEach).count(), 1);
}
