//! Adding, updating and removing members.

use chainfire_proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    StatusRequest,
};
use flaredb_node::REMOVED;
use tonic::Code;

use crate::cloud::{Cloud, Running, free_address, wait_for};

/// The members as (ID, is a voter, has client URLs).
async fn members(node: &Running) -> Vec<(u64, bool, bool)> {
    let members =
        node.cluster().member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    let members = members.members.into_iter();
    members.map(|member| (member.id, !member.is_learner, !member.client_ur_ls.is_empty())).collect()
}

async fn wait_for_members(node: &Running, expected: &[(u64, bool, bool)]) {
    wait_for("the member list matches", async || (members(node).await == expected).then_some(())).await;
}

fn add(url: String, is_learner: bool) -> MemberAddRequest {
    MemberAddRequest { peer_ur_ls: vec![url], is_learner }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_member_list_includes_own_client_urls() {
    let cloud = Cloud::new();
    let address = free_address();
    let node = cloud.start(cloud.config(1, address, &[address])).await.unwrap();
    let list_members =
        async || node.cluster().member_list(MemberListRequest { linearizable: false }).await.ok();
    let first = wait_for("a list with a member", async || {
        list_members().await.and_then(|response| response.into_inner().members.into_iter().next())
    });
    assert_eq!(first.await.client_ur_ls.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn added_member_is_promoted_and_can_be_removed() {
    let cloud = Cloud::new();
    let first = cloud.single().await;
    first.put("before", "1").await.unwrap();
    let address = free_address();
    let url = format!("https://{address}");
    let added = first.cluster().member_add(add(url.clone(), false)).await.unwrap().into_inner();
    let member = added.member.unwrap();
    assert!(member.is_learner && added.members.len() == 2);
    let error = first.cluster().member_add(add(url, false)).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: Peer URLs already exists");
    let second = cloud.start(cloud.config(member.id, address, &[])).await.unwrap();
    second.ready().await;
    wait_for_members(&first, &[(1, true, true), (member.id, true, true)]).await;
    assert_eq!(second.get("before").await.as_deref(), Some("1"));
    second.put("through the new one", "1").await.unwrap();
    // Sent to the follower.
    let removed = second.cluster().member_remove(MemberRemoveRequest { id: member.id }).await.unwrap();
    assert_eq!(removed.into_inner().members.len(), 1);
    wait_for_members(&first, &[(1, true, true)]).await;
    first.put("after", "1").await.unwrap();
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn promotion_survives_a_restart_of_the_leader() {
    let cloud = Cloud::new();
    let first = cloud.single().await;
    let address = free_address();
    let added = first.cluster().member_add(add(format!("https://{address}"), false)).await.unwrap();
    let id = added.into_inner().member.unwrap().id;
    let config = first.config.clone();
    first.stop().await;
    let first = cloud.start(config).await.unwrap();
    first.ready().await;
    wait_for_members(&first, &[(1, true, true), (id, false, false)]).await;

    let second = cloud.start(cloud.config(id, address, &[])).await.unwrap();

    wait_for_members(&first, &[(1, true, true), (id, true, true)]).await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn member_change_waits_for_an_election() {
    let cloud = Cloud::new();
    let mut configs = Vec::new();
    for node in cloud.three().await.into_iter().rev() {
        configs.push(node.config.clone());
        node.stop().await;
    }
    // The follower remembers a leader that stays down.
    let first = cloud.start(configs.remove(0)).await.unwrap();
    let mut cluster = first.cluster();

    let (added, second) = tokio::join!(
        cluster.member_add(add(format!("https://{}", free_address()), true)),
        cloud.start(configs.remove(0)),
    );

    assert_eq!(added.unwrap().into_inner().members.len(), 4);
    second.unwrap().stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_can_remove_itself() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let leader = nodes.remove(0);
    let id = leader.config.node.id;
    let remaining =
        leader.cluster().member_remove(MemberRemoveRequest { id }).await.unwrap().into_inner().members;
    assert_eq!(remaining.len(), 2);
    nodes[0].put("after", "1").await.unwrap();
    assert!(members(&nodes[1]).await.iter().all(|(member, ..)| *member != id));
    for node in nodes.into_iter().chain([leader]) {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn learner_needs_explicit_promotion_and_errors_match_etcd() {
    let cloud = Cloud::new();
    let first = cloud.single().await;
    let address = free_address();
    let added = first.cluster().member_add(add(format!("https://{address}"), true)).await.unwrap();
    let id = added.into_inner().member.unwrap().id;
    let error = first.cluster().member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: can only promote a learner member which is in sync with leader");
    let second = cloud.start(cloud.config(id, address, &[])).await.unwrap();
    second.ready().await;
    wait_for_members(&first, &[(1, true, true), (id, false, true)]).await;
    second.cluster().member_promote(MemberPromoteRequest { id }).await.unwrap();
    wait_for_members(&first, &[(1, true, true), (id, true, true)]).await;
    let mut cluster = first.cluster();
    let errors = [
        cluster.member_promote(MemberPromoteRequest { id }).await.unwrap_err(),
        cluster.member_remove(MemberRemoveRequest { id: 99 }).await.unwrap_err(),
        cluster
            .member_update(MemberUpdateRequest { id, peer_ur_ls: vec!["nowhere".to_owned()] })
            .await
            .unwrap_err(),
    ];
    let expected = [
        "etcdserver: can only promote a learner member",
        "etcdserver: member not found",
        "etcdserver: given member URLs are invalid",
    ];
    assert_eq!(errors.map(|status| status.message().to_owned()), expected.map(str::to_owned));
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn member_removed_while_down_reports_removal_and_stays_out() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    nodes[0].put("before", "1").await.unwrap();
    let removed_node = nodes.remove(2);
    let config = removed_node.config.clone();
    removed_node.stop().await;
    nodes[0].cluster().member_remove(MemberRemoveRequest { id: config.node.id }).await.unwrap();
    let restarted_node = cloud.start(config).await.unwrap();
    let reports_removal = async || {
        let errors = restarted_node.maintenance().status(StatusRequest {}).await.ok()?.into_inner().errors;
        errors.contains(&REMOVED.to_owned()).then_some(())
    };
    wait_for("the status reports the removal", reports_removal).await;
    let ready = async || {
        let reason = restarted_node.process.health().readiness().conditions["raft"].reason.clone();
        (reason.as_deref() == Some(REMOVED)).then_some(())
    };
    wait_for("the readiness check reports the removal", ready).await;
    for error in [
        restarted_node.put("late", "1").await.unwrap_err(),
        restarted_node.range("before", "").await.unwrap_err(),
    ] {
        assert_eq!((error.code(), error.message()), (Code::Unavailable, REMOVED));
    }
    for node in &nodes {
        assert_eq!(node.get("before").await.as_deref(), Some("1"));
        assert_eq!(members(node).await.len(), 2);
    }
    nodes[0].put("after", "1").await.unwrap();
    restarted_node.stop().await;
    for node in nodes {
        node.stop().await;
    }
}
