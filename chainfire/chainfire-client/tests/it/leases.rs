//! Lease renewal, revocation, failover and claims.

use std::time::Duration;

use chainfire_client::Error;

use crate::{
    calls::{client, exists, put_with_lease},
    cloud::{Cloud, wait_for},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_alive_repeatedly_resets_ttl() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let client = client(&cloud, &nodes);
    let (id, ttl_s) = client.grant(12).await.unwrap();
    assert_eq!(ttl_s, 12);
    put_with_lease(&client, "kept", id).await.unwrap();
    let wait_for_ttl = async |predicate: fn(i64) -> bool| {
        let remaining =
            async || client.time_to_live(id).await.unwrap().filter(|remaining| predicate(*remaining));
        wait_for("the remaining TTL matches", remaining).await
    };
    let two_renewals = async {
        for _ in 0..2 {
            wait_for_ttl(|seconds| seconds <= 9).await;
            wait_for_ttl(|seconds| seconds > 9).await;
        }
    };
    let keep_alive = client.keep_alive(id);
    tokio::select! {
        () = two_renewals => {}
        error = keep_alive.until_lost() => panic!("the lease was lost: {error}"),
    }
    assert!(exists(&client, "kept").await.unwrap());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoke_deletes_keys_and_stops_renewal() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let client = client(&cloud, &nodes);
    let (id, _) = client.grant(600).await.unwrap();
    put_with_lease(&client, "leased", id).await.unwrap();
    assert_eq!(client.keep_alive(id).renew().await.unwrap(), Duration::from_secs(600));
    client.revoke(id).await.unwrap();
    client.revoke(id).await.unwrap();
    assert!(!exists(&client, "leased").await.unwrap());
    assert_eq!(client.time_to_live(id).await.unwrap(), None);
    assert!(matches!(client.keep_alive(id).renew().await, Err(Error::NotFound { .. })));
    assert!(matches!(client.keep_alive(id).until_lost().await, Error::NotFound { .. }));
    assert!(matches!(put_with_lease(&client, "leased", id).await, Err(Error::NotFound { .. })));
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_survives_leader_shutdown() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let client = client(&cloud, &nodes);
    let (id, _) = client.grant(600).await.unwrap();
    put_with_lease(&client, "kept", id).await.unwrap();
    nodes.remove(0).stop().await;
    assert_eq!(client.keep_alive(id).renew().await.unwrap(), Duration::from_secs(600));
    assert!(exists(&client, "kept").await.unwrap());
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_is_exclusive_until_released_or_revoked() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let client = client(&cloud, &nodes);
    let (first, _) = client.grant(600).await.unwrap();
    let (second, _) = client.grant(600).await.unwrap();
    assert_eq!(client.claim("claimed", "a", first).await.unwrap(), "a");
    assert_eq!(client.claim("claimed", "b", second).await.unwrap(), "a");
    client.give_up("claimed", "b").await.unwrap();
    assert_eq!(client.claim("claimed", "a", first).await.unwrap(), "a");
    client.revoke(first).await.unwrap();
    assert_eq!(client.claim("claimed", "b", second).await.unwrap(), "b");
    client.give_up("claimed", "b").await.unwrap();
    assert!(!exists(&client, "claimed").await.unwrap());
    for node in nodes {
        node.stop().await;
    }
}
