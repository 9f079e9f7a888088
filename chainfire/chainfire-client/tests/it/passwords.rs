//! Password authentication and automatic token refresh.

use std::{
    future::ready,
    time::{Duration, Instant},
};

use chainfire_client::{Error, WatchRequest};
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{AuthDisableRequest, AuthEnableRequest},
};
use futures::StreamExt as _;

use crate::{
    calls::{client, exists, put, user_client},
    cloud::{Cloud, Running, wait_for},
    users::{auth, enable, token, with_token},
};

/// Disables and re-enables authentication, which rotates the token signing key.
async fn rotate_token_key(node: &Running) {
    let root = token(node, "root", "root's").await.unwrap();
    auth(node).auth_disable(with_token(&root, AuthDisableRequest {})).await.unwrap();
    auth(node).auth_enable(AuthEnableRequest {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_requires_valid_password_and_role() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    enable(&nodes[0]).await;
    let alice = user_client(&cloud, &nodes, "alice", "alice's");
    put(&alice, "a").await.unwrap();
    assert!(exists(&alice, "a").await.unwrap());
    let errors = [
        put(&alice, "b").await.unwrap_err(),
        exists(&alice, "b").await.unwrap_err(),
        put(&user_client(&cloud, &nodes, "alice", "guessed"), "a").await.unwrap_err(),
        put(&user_client(&cloud, &nodes, "nobody", "nobody's"), "a").await.unwrap_err(),
        put(&client(&cloud, &nodes), "a").await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, Error::Denied { .. })), "{errors:?}");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restricted_user_can_watch_from_current_revision() {
    let cloud = Cloud::new();
    let nodes = [cloud.single().await];
    enable(&nodes[0]).await;
    let alice = user_client(&cloud, &nodes, "alice", "alice's");
    put(&alice, "a").await.unwrap();
    let range = KeyRange::prefix("a");
    let newest = alice.revision_at(&range).await.unwrap();
    assert!(matches!(alice.revision().await, Err(Error::Denied { .. })));
    let watch = alice.watch(WatchRequest { range, from: 0, prev_kv: false }).await.unwrap();
    put(&alice, "a").await.unwrap();
    let mut changes = watch.map(Result::unwrap).filter(|revision| ready(!revision.events.is_empty()));
    assert_eq!(changes.next().await.unwrap().revision, newest + 1);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalidated_token_is_refreshed() {
    let cloud = Cloud::new();
    let nodes = [cloud.single().await];
    enable(&nodes[0]).await;
    let alice = user_client(&cloud, &nodes, "alice", "alice's");
    put(&alice, "a").await.unwrap();
    // Both the current and the previous signing key are accepted, so rotate twice.
    rotate_token_key(&nodes[0]).await;
    put(&alice, "a").await.unwrap();
    rotate_token_key(&nodes[0]).await;
    put(&alice, "a").await.unwrap();
    assert!(exists(&alice, "a").await.unwrap());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_token_is_refreshed() {
    let cloud = Cloud::new();
    let nodes = [cloud.single_with(|config| config.client.token_ttl_s = 3).await];
    enable(&nodes[0]).await;
    let alice = user_client(&cloud, &nodes, "alice", "alice's");
    put(&alice, "a").await.unwrap();
    let last_used_at = Instant::now();
    wait_for("the token expires", async || (last_used_at.elapsed() > Duration::from_secs(3)).then_some(()))
        .await;
    put(&alice, "a").await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_adapts_when_auth_is_enabled_and_disabled() {
    let cloud = Cloud::new();
    let nodes = [cloud.single().await];
    let alice = user_client(&cloud, &nodes, "alice", "alice's");
    put(&alice, "other").await.unwrap();
    enable(&nodes[0]).await;
    put(&alice, "a").await.unwrap();
    assert!(matches!(put(&alice, "other").await, Err(Error::Denied { .. })));
    let root = token(&nodes[0], "root", "root's").await.unwrap();
    auth(&nodes[0]).auth_disable(with_token(&root, AuthDisableRequest {})).await.unwrap();
    put(&alice, "other").await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}
