//! Lease isolation: activity on one lease does not extend another, and renewal requires write permission.

use chainfire_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, PutRequest, lease_client::LeaseClient,
};
use futures::stream;
use tonic::{Code, Status, transport::Channel};

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::{enable, token, with_token},
};

fn leases(node: &Running) -> LeaseClient<Channel> {
    LeaseClient::new(node.channel.clone())
}

async fn grant(node: &Running, ttl: i64) -> i64 {
    leases(node).lease_grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().into_inner().id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_leases_expire_while_newer_ones_are_used() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    for number in 0..10 {
        let lease = grant(&node, 2).await;
        let put = PutRequest { key: format!("left/{number}").into(), lease, ..PutRequest::default() };
        node.kv().put(put).await.unwrap();
        // Mimic an etcd client starting a session, then `etcdctl lease timetolive`.
        let id = grant(&node, 600).await;
        leases(&node).lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id }])).await.unwrap();
        let id = grant(&node, 600).await;
        leases(&node).lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await.unwrap();
    }
    let keys_deleted = async || node.range("left/", "left0").await.ok()?.kvs.is_empty().then_some(());
    wait_for("all idle leases expire", keys_deleted).await;
    node.stop().await;
}

async fn keep_alive(node: &Running, token: &str, id: i64) -> Result<i64, Status> {
    let request = with_token(token, stream::iter([LeaseKeepAliveRequest { id }]));
    let response = leases(node).lease_keep_alive(request).await?.into_inner().message().await?;
    Ok(response.unwrap().ttl)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_alive_requires_write_permission_on_attached_keys() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    enable(&node).await;
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let root = token(&node, "root", "root's").await.unwrap();
    let request = with_token(&alice, LeaseGrantRequest { ttl: 600, id: 0 });
    let lease = leases(&node).lease_grant(request).await.unwrap().into_inner().id;
    let put = |key: &'static str| PutRequest { key: key.into(), lease, ..PutRequest::default() };
    node.kv().put(with_token(&root, put("a"))).await.unwrap();
    assert_eq!(keep_alive(&node, &alice, lease).await.unwrap(), 600);
    assert_eq!(keep_alive(&node, &alice, lease + 1).await.unwrap(), 0);
    node.kv().put(with_token(&root, put("b"))).await.unwrap();
    let error = keep_alive(&node, &alice, lease).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::PermissionDenied, "etcdserver: permission denied"));
    assert_eq!(keep_alive(&node, &root, lease).await.unwrap(), 600);
    node.stop().await;
}
