//! Leases can be renewed through any node, and end only by expiry or revocation.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, MoveLeaderRequest, PutRequest, RequestOp, TxnRequest, lease_client::LeaseClient,
    request_op::Request as Op,
};
use futures::{StreamExt as _, stream};
use tonic::{Code, Status, transport::Channel};

use crate::cloud::{Cloud, Running, wait_for};

fn leases(node: &Running) -> LeaseClient<Channel> {
    LeaseClient::new(node.channel.clone())
}

async fn grant(node: &Running, ttl: i64) -> i64 {
    leases(node).lease_grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().into_inner().id
}

async fn put(node: &Running, key: &'static str, lease: i64) {
    let put = PutRequest { key: key.into(), lease, ..PutRequest::default() };
    node.kv().put(put).await.unwrap();
}

/// Writes a key with a two-second lease.
async fn put_short_lived(node: &Running, key: &'static str) -> i64 {
    let id = async || {
        let id = grant(node, 2).await;
        let put = PutRequest { key: key.into(), lease: id, ..PutRequest::default() };
        // On a slow host the lease may already have expired.
        node.kv().put(put).await.ok().map(|_| id)
    };
    wait_for("a key is put in time", id).await
}

/// Renews a lease, retrying until there is a leader. Returns its TTL, or 0 if it does not exist.
async fn keep_alive(node: &Running, id: i64) -> i64 {
    wait_for("the keep-alive succeeds", async || try_to_keep_alive(node, id).await.ok()).await
}

async fn try_to_keep_alive(node: &Running, id: i64) -> Result<i64, Status> {
    let responses = leases(node).lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id }])).await?;
    Ok(responses.into_inner().message().await?.unwrap().ttl)
}

async fn time_to_live(node: &Running, id: i64) -> LeaseTimeToLiveResponse {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    let query = async || leases(node).lease_time_to_live(request).await.ok();
    wait_for("the TTL query succeeds", query).await.into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_is_usable_through_every_node() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let id = grant(&nodes[1], 600).await;
    put(&nodes[2], "leased", id).await;
    for node in &nodes {
        let ttl = keep_alive(node, id).await;
        assert_eq!(ttl, 600);
        let remaining = time_to_live(node, id).await;
        assert!(remaining.granted_ttl == 600 && (500..=600).contains(&remaining.ttl), "{remaining:?}");
        assert_eq!(remaining.keys, ["leased"]);
        let all = leases(node).lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner().leases;
        assert!(all.iter().map(|lease| lease.id).eq([id]));
        assert_eq!(keep_alive(node, id + 1).await, 0);
        assert_eq!(time_to_live(node, id + 1).await.ttl, -1);
    }
    leases(&nodes[2]).lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
    assert_eq!(nodes[1].get("leased").await, None);
    let error = leases(&nodes[0]).lease_revoke(LeaseRevokeRequest { id }).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::NotFound, "etcdserver: requested lease not found"));
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_deletes_only_that_leases_keys() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let long = grant(&nodes[1], 600).await;
    put(&nodes[1], "long", long).await;
    let short = put_short_lived(&nodes[1], "short").await;
    wait_for("the lease expires", async || nodes[2].get("short").await.is_none().then_some(())).await;
    assert_eq!(keep_alive(&nodes[1], short).await, 0);
    assert!(nodes[2].get("long").await.is_some());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoke_of_large_lease_deletes_all_keys_before_responding() {
    const KEYS: usize = 250_100;
    let cloud = Cloud::new();
    // One command deletes nearly all of the keys, which is slow in a debug build.
    let node = cloud.single_with(|config| config.server.request_timeout_ms = 120_000).await;
    let lease = grant(&node, 600).await;
    let put = |number: &usize| {
        let put = PutRequest { key: format!("many/{number:07}").into(), lease, ..PutRequest::default() };
        RequestOp { request: Some(Op::RequestPut(put)) }
    };
    let numbers: Vec<usize> = (0..KEYS).collect();
    for numbers in numbers.chunks(2_000) {
        let txn = TxnRequest { success: numbers.iter().map(put).collect(), ..TxnRequest::default() };
        node.kv().txn(txn).await.unwrap();
    }
    leases(&node).lease_revoke(LeaseRevokeRequest { id: lease }).await.unwrap();
    assert_eq!(node.range("many/", "many0").await.unwrap().count, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_survive_failover_and_still_expire() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let renewed_lease = grant(&nodes[1], 600).await;
    put(&nodes[1], "kept", renewed_lease).await;
    put_short_lived(&nodes[1], "short").await;
    nodes.remove(0).stop().await;
    let node = &nodes[0];
    let ttl = keep_alive(node, renewed_lease).await;
    assert_eq!(ttl, 600);
    let key_deleted = async || {
        let range = node.range("short", "").await.ok()?;
        range.kvs.is_empty().then_some(())
    };
    wait_for("the lease expires", key_deleted).await;
    assert!(node.get("kept").await.is_some());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_keeps_many_leases_alive() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let ids = [grant(&node, 60).await, grant(&node, 70).await];
    let requests = stream::iter([ids[0], ids[1], ids[0]]).map(|id| LeaseKeepAliveRequest { id });
    let responses = leases(&node).lease_keep_alive(requests).await.unwrap().into_inner();
    let responses: Vec<_> = responses
        .map(|response| response.map(|response| (response.id, response.ttl)).unwrap())
        .collect()
        .await;
    assert_eq!(responses, [(ids[0], 60), (ids[1], 70), (ids[0], 60)]);
    let grant = LeaseGrantRequest { ttl: 5, id: ids[0] };
    let error = leases(&node).lease_grant(grant).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: lease already exists");
    tokio::time::timeout(Duration::from_secs(30), node.stop()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_lease_keeps_remaining_ttl_across_leader_change() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let idle_lease = grant(&nodes[0], 12).await;
    let nearly_expired = async || (time_to_live(&nodes[0], idle_lease).await.ttl <= 2).then_some(());
    wait_for("most of the TTL has elapsed", nearly_expired).await;
    let renewed_lease = grant(&nodes[0], 12).await;
    let target_id = nodes[1].config.node.id;
    nodes[0].maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap();
    let remaining = time_to_live(&nodes[1], idle_lease).await;
    assert!(remaining.ttl <= 6, "{remaining:?}");
    assert_eq!(keep_alive(&nodes[2], renewed_lease).await, 12);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_renewal_restores_full_ttl() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let id = grant(&node, 12).await;
    let half_elapsed = async || (time_to_live(&node, id).await.ttl <= 4).then_some(());
    wait_for("half of the TTL has elapsed", half_elapsed).await;
    if keep_alive(&node, id).await > 0 {
        let remaining = time_to_live(&node, id).await;
        assert!(remaining.ttl > 4, "{remaining:?}");
    }
    node.stop().await;
}
