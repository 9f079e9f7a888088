//! Following the registry and the cluster's members.

use std::time::Duration;

use chainfire_client::{
    Registry,
    registry::{Instance, Verdict},
};
use chainfire_proto::etcdserverpb::MemberListRequest;
use tokio::{sync::watch, time::timeout};

use crate::{
    calls::client,
    cloud::{Cloud, Running, wait_for},
};

const TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than `TIMEOUT`, so only a watch can report a change in time.
const RETRY_PERIOD: Duration = Duration::from_secs(600);

/// The members of a new cluster publish their client URLs shortly after they are ready.
async fn wait_for_client_urls(node: &Running) {
    wait_for("the node knows the client URLs of all members", async || {
        let response = node.cluster().member_list(MemberListRequest { linearizable: false }).await.ok()?;
        response.into_inner().members.iter().all(|member| !member.client_ur_ls.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_instance_is_learned_without_polling() {
    let cloud = Cloud::new();
    let nodes = [cloud.single().await];
    let registry = Registry::new(client(&cloud, &nodes));
    let (learned, mut last_learned) = watch::channel(String::new());
    let learn = |instance: &Instance| drop(learned.send_replace(instance.id.clone()));
    let register = async {
        for id in ["a", "b"] {
            registry.register(Instance::new("db", id, "host", "10.0.0.1:1"), RETRY_PERIOD).await.unwrap();
            last_learned.wait_for(|last| last == id).await.unwrap();
        }
    };

    tokio::select! {
        result = timeout(TIMEOUT, register) => result.unwrap(),
        () = registry.poll_instances("db", RETRY_PERIOD, learn) => panic!("following has ended"),
    }

    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdicts_are_followed_after_the_watched_node_stops() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    wait_for_client_urls(&nodes[2]).await;
    let follower = client(&cloud, &nodes[2..]).following_members();
    // The renewal lists the other voters.
    let (lease, _) = follower.grant(600).await.unwrap();
    follower.keep_alive(lease).renew().await.unwrap();
    let registry = Registry::new(follower);
    let (counts, mut count) = watch::channel(None);
    let follow = registry.follow_verdicts(|catalog| {
        counts.send_replace(catalog.ok().map(|catalog| catalog.verdicts().count()));
    });
    let change = async {
        count.wait_for(|count| *count == Some(0)).await.unwrap();
        nodes.remove(2).stop().await;
        let verdict = Verdict { node: "host".to_owned(), since_ms: 1, judge: "a".to_owned() };
        let value = serde_json::to_string(&verdict).unwrap();
        nodes[0].put(&Verdict::key_of("host"), &value).await.unwrap();
        count.wait_for(|count| *count == Some(1)).await.unwrap();
    };

    tokio::select! {
        result = timeout(TIMEOUT, change) => result.unwrap(),
        never = follow => match never {},
    }

    for node in nodes {
        node.stop().await;
    }
}
