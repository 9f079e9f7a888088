//! Locks and elections are exclusive, granted in order, and require a live lease.

use chainfire_proto::{
    etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, lease_client::LeaseClient},
    v3electionpb::{
        CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
        election_client::ElectionClient,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_client::LockClient},
};
use tokio::task::JoinSet;
use tonic::{Code, Status, transport::Channel};

use crate::cloud::{Cloud, Running, wait_for};

async fn lease(node: &Running) -> i64 {
    let grant = LeaseGrantRequest { ttl: 600, id: 0 };
    LeaseClient::new(node.channel.clone()).lease_grant(grant).await.unwrap().into_inner().id
}

async fn revoke(node: &Running, id: i64) {
    LeaseClient::new(node.channel.clone()).lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
}

fn locks(node: &Running) -> LockClient<Channel> {
    LockClient::new(node.channel.clone())
}

fn elections(node: &Running) -> ElectionClient<Channel> {
    ElectionClient::new(node.channel.clone())
}

/// Spawns a task that waits for the lock.
fn wait_for_lock(node: &Running, lease: i64) -> JoinSet<Result<LockResponse, Status>> {
    let mut locks = locks(node);
    let mut waiter_task = JoinSet::new();
    waiter_task.spawn(async move { Ok(locks.lock(lock(lease)).await?.into_inner()) });
    waiter_task
}

fn lock(lease: i64) -> LockRequest {
    LockRequest { name: "job".into(), lease }
}

/// Waits until the queue for `name` has `count` entries.
async fn wait_for_queue_len(node: &Running, name: &str, count: i64) {
    let start = format!("{name}/");
    let end = format!("{name}0");
    wait_for("the queue has the expected length", async || {
        (node.range(&start, &end).await.ok()?.count == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_handover_increases_fencing_token() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let first = locks(&nodes[1]).lock(lock(lease(&nodes[1]).await)).await.unwrap().into_inner();
    let token =
        nodes[1].range(std::str::from_utf8(&first.key).unwrap(), "").await.unwrap().kvs[0].create_revision;
    let mut waiter_task = wait_for_lock(&nodes[2], lease(&nodes[2]).await);
    wait_for_queue_len(&nodes[1], "job", 2).await;
    assert!(waiter_task.try_join_next().is_none());
    locks(&nodes[0]).unlock(UnlockRequest { key: first.key }).await.unwrap();
    let second = waiter_task.join_next().await.unwrap().unwrap().unwrap();
    let next =
        nodes[1].range(std::str::from_utf8(&second.key).unwrap(), "").await.unwrap().kvs[0].create_revision;
    assert!(next > token);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_requires_live_lease() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let holder = lease(&node).await;
    let waiter = lease(&node).await;
    locks(&node).lock(lock(holder)).await.unwrap();
    let mut waiter_task = wait_for_lock(&node, waiter);
    wait_for_queue_len(&node, "job", 2).await;
    revoke(&node, waiter).await;
    revoke(&node, holder).await;
    let error = waiter_task.join_next().await.unwrap().unwrap().unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::NotFound, "etcdserver: requested lease not found"));
    let error = locks(&node).lock(lock(waiter)).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: requested lease not found");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_waiter_leaves_queue() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let holder = locks(&node).lock(lock(lease(&node).await)).await.unwrap().into_inner();
    let waiter_task = wait_for_lock(&node, lease(&node).await);
    wait_for_queue_len(&node, "job", 2).await;
    drop(waiter_task);
    wait_for_queue_len(&node, "job", 1).await;
    locks(&node).unlock(UnlockRequest { key: holder.key }).await.unwrap();
    locks(&node).lock(lock(0)).await.unwrap();
    node.stop().await;
}

async fn campaign(node: &Running, value: &'static str) -> LeaderKey {
    let campaign = CampaignRequest { name: "boss".into(), lease: lease(node).await, value: value.into() };
    elections(node).campaign(campaign).await.unwrap().into_inner().leader.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observer_sees_each_leader() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let name = || LeaderRequest { name: "boss".into() };
    let error = elections(&nodes[1]).leader(name()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unknown, "election: no leader"));
    let mut observer = elections(&nodes[2]).observe(name()).await.unwrap().into_inner();
    let first = campaign(&nodes[1], "one").await;
    let next_value = async |observer: &mut tonic::Streaming<_>| {
        let response: chainfire_proto::v3electionpb::LeaderResponse =
            observer.message().await.unwrap().unwrap();
        String::from_utf8(response.kv.unwrap().value.to_vec()).unwrap()
    };
    assert_eq!(next_value(&mut observer).await, "one");
    let proclaim = ProclaimRequest { leader: Some(first.clone()), value: "still one".into() };
    elections(&nodes[0]).proclaim(proclaim.clone()).await.unwrap();
    assert_eq!(next_value(&mut observer).await, "still one");
    elections(&nodes[0]).resign(ResignRequest { leader: Some(first) }).await.unwrap();
    let error = elections(&nodes[0]).proclaim(proclaim).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unknown, "election: not leader"));
    campaign(&nodes[0], "two").await;
    assert_eq!(next_value(&mut observer).await, "two");
    let leader = elections(&nodes[1]).leader(name()).await.unwrap().into_inner().kv.unwrap();
    assert_eq!(&leader.value[..], b"two");
    for node in nodes {
        node.stop().await;
    }
}
