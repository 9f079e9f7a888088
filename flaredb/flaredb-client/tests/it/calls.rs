//! Tests of routing, retries and deadlines.

use std::time::{Duration, Instant};

use flaredb_client::{ClientConfig, Error, RdbClient};
use flaredb_proto::v1::{CasResponse, GetResponse};
use tokio::task::JoinSet;
use tonic::Status;

use crate::node::{Node, Rpc, Step, client, client_with_timeout, redirect, unused_endpoint};

fn cas_success(new_version: u64) -> Step {
    Step::Cas(CasResponse { success: true, new_version, ..CasResponse::default() })
}

fn get_success(version: u64) -> Step {
    Step::Get(GetResponse { found: true, value: "v".into(), version, revision: version })
}

#[tokio::test]
async fn redirect_is_followed_and_leader_cached() {
    let leader = Node::start([cas_success(7), cas_success(8)]).await;
    let follower = Node::start([Step::Fail(redirect(&leader.address))]).await;
    let client = client(&[&follower]);
    assert_eq!(client.create("n", "a", "v").await.unwrap(), 7);
    assert_eq!(client.create("n", "b", "v").await.unwrap(), 8);
    assert_eq!((follower.requests().len(), leader.requests().len()), (1, 2));
}

#[tokio::test]
async fn write_skips_dead_nodes_and_dead_leader() {
    let dead = unused_endpoint().await;
    let leader = Node::start([cas_success(7)]).await;
    let stale = Node::start([Step::Fail(redirect(&dead)), Step::Fail(redirect(&dead))]).await;
    let endpoints = vec![dead, stale.address.clone(), leader.address.clone()];
    let client = client_with_timeout(endpoints, Duration::from_secs(5));
    assert_eq!(client.create("n", "k", "v").await.unwrap(), 7);
}

#[tokio::test]
async fn write_retries_while_leader_is_missing_or_busy() {
    let steps =
        [redirect(""), redirect(""), Status::resource_exhausted("busy"), Status::unavailable("draining")];
    let node = Node::start(steps.map(Step::Fail).into_iter().chain([cas_success(7)])).await;
    assert_eq!(client(&[&node]).create("n", "k", "v").await.unwrap(), 7);
}

#[tokio::test]
async fn read_fails_over_from_hung_node() {
    let silent = Node::start([Step::Hang]).await;
    let other = Node::start([get_success(3)]).await;
    let read = client(&[&silent, &other]).get("n", "k").await.unwrap();
    assert_eq!(read.record.unwrap().version, 3);
}

#[tokio::test]
async fn get_at_least_rejects_unreached_revision() {
    let node = Node::start([get_success(3), get_success(3)]).await;
    let client = client(&[&node]);
    assert_eq!(client.get_at_least("n", "k", 3).await.unwrap().revision, 3);
    assert!(matches!(client.get_at_least("n", "k", 4).await, Err(Error::Invalid { .. })));
}

#[tokio::test]
async fn deadline_is_honoured_and_propagated() {
    let node = Node::start_failing(Status::unavailable("no leader")).await;
    let client = client_with_timeout(vec![node.address.clone()], Duration::from_millis(300));
    let started = Instant::now();
    let error = client.create("n", "k", "v").await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable { source } if source.message == "no leader"), "{error:?}");
    photon_testkit::budget::time("a call with a deadline", started.elapsed(), Duration::from_secs(2));
    assert!(node.requests().len() > 2, "only {} attempts", node.requests().len());
    assert_eq!(node.deadline_count(), node.requests().len());
}

#[tokio::test]
async fn rejection_is_typed_and_not_retried() {
    let rejections =
        [Status::unauthenticated("who"), Status::permission_denied("no"), Status::not_found("nowhere")];
    let node = Node::start(rejections.map(Step::Fail)).await;
    let client = client(&[&node]);
    assert!(matches!(client.get("n", "k").await, Err(Error::Unauthenticated { .. })));
    assert!(matches!(client.get("n", "k").await, Err(Error::Denied { .. })));
    assert!(matches!(client.get("n", "k").await, Err(Error::NotFound { message }) if message == "nowhere"));
    assert_eq!(node.requests().len(), 3);
}

#[tokio::test]
async fn invalid_requests_are_not_sent() {
    let node = Node::start([]).await;
    let client = client(&[&node]);
    assert!(matches!(client.cas_delete("n", "k", 0).await, Err(Error::Invalid { .. })));
    assert!(matches!(client.create("n", "", "v").await, Err(Error::Invalid { .. })));
    assert!(matches!(client.get("No Name", "k").await, Err(Error::Invalid { .. })));
    let large = vec![0_u8; (1 << 20) + 1];
    assert!(matches!(client.create("n", "k", large).await, Err(Error::TooLarge { what: "value", .. })));
    assert_eq!(node.requests(), Vec::<Rpc>::new());
}

#[tokio::test]
async fn token_is_sent_as_bearer_header() {
    let node = Node::start([get_success(1)]).await;
    let config = ClientConfig {
        endpoints: vec![node.address.clone()],
        token: Some("pct_1".to_owned()),
        ..ClientConfig::default()
    };
    RdbClient::connect(config).await.unwrap().get("n", "k").await.unwrap();
    assert_eq!(node.authorization().unwrap(), "Bearer pct_1");
}

#[tokio::test]
async fn connect_fails_if_no_endpoint_is_reachable() {
    let endpoints = vec![unused_endpoint().await, unused_endpoint().await];
    let config = ClientConfig { endpoints: endpoints.clone(), ..ClientConfig::default() };
    let error = RdbClient::connect(config).await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable { source } if source.endpoint == endpoints[1]), "{error:?}");
}

#[tokio::test]
async fn clones_make_concurrent_calls() {
    // The first eight calls hang, so the others can succeed only while those are in flight.
    let hangs = (0..8).map(|_| Step::Hang);
    let node = Node::start(hangs.chain((1..=8).map(cas_success))).await;
    let client = client_with_timeout(vec![node.address.clone()], Duration::from_secs(10));
    let mut calls = JoinSet::new();
    for number in 0..16 {
        let client = client.clone();
        calls.spawn(async move { client.create("n", format!("k{number}"), "v").await });
    }
    let mut versions = Vec::new();
    for _ in 0..8 {
        let result = calls.join_next().await.unwrap().unwrap();
        versions.push(result.expect("a hung call must not block the other clones"));
    }
    versions.sort_unstable();
    assert_eq!(versions, (1..=8).collect::<Vec<u64>>());
    // Concurrent writes also make the client try to open a commit stream.
    let writes = node.requests().into_iter().filter(|request| matches!(request, Rpc::Cas(_)));
    assert_eq!(writes.count(), 16);
}
