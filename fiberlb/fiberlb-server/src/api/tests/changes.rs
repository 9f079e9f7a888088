//! Tests of creating, updating and deleting resources, and the effects on related resources.

use tokio::task::JoinSet;

use super::*;

/// Returns the code and message of a failed call.
fn expect_error<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

fn delete(id: &str, cascade: bool) -> v1::DeleteLoadBalancerRequest {
    v1::DeleteLoadBalancerRequest { load_balancer: id.to_owned(), cascade, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn populated_load_balancer_is_created_and_cascade_deleted() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let web = node.create(eve, balancer_spec("web", 80, 2)).await.unwrap();
    assert_eq!(node.usage().await, [1, 1, 1, 2]);
    let request = v1::GetLoadBalancerStatusRequest { load_balancer: "web".to_owned(), ..Default::default() };
    let status =
        node.balancers().get_load_balancer_status(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!(status.load_balancer.unwrap(), web);
    let pool = status.pools[0].pool.clone().unwrap();
    assert_eq!(status.listeners[0].listener.as_ref().unwrap().default_pool_id, pool.id);
    let members = status.pools[0].members.iter().map(|status| status.member.as_ref().unwrap());
    assert_eq!(members.map(|member| member.address.as_str()).collect::<Vec<_>>(), ["10.0.0.1", "10.0.0.2"]);

    let (code, message) =
        expect_error(node.balancers().delete_load_balancer(with_token(eve, delete(&web.id, false))).await);
    assert!(
        code == Code::FailedPrecondition && message.starts_with("the load balancer is in use by "),
        "{message}"
    );
    let delete_pool = v1::DeletePoolRequest { pool: pool.id, ..Default::default() };
    let (code, message) = expect_error(node.pools().delete_pool(with_token(eve, delete_pool)).await);
    assert!(
        code == Code::FailedPrecondition && message.starts_with("the pool is in use by listener "),
        "{message}"
    );

    node.balancers().delete_load_balancer(with_token(eve, delete(&web.id, true))).await.unwrap();
    assert_eq!(node.usage().await, [0; 4]);
    node.create(eve, balancer_spec("web", 80, 1)).await.expect("its names and its port are free again");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_ports_and_member_addresses_are_unique() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let mut creates = JoinSet::new();
    for port in 80..88 {
        let mut balancers = node.balancers();
        let spec = Some(balancer_spec("web", port, 1));
        let request = with_token(eve, v1::CreateLoadBalancerRequest { spec, ..Default::default() });
        creates.spawn(async move { balancers.create_load_balancer(request).await.map(drop) });
    }
    let outcomes = creates.join_all().await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
    assert_eq!(node.usage().await, [1, 1, 1, 1]);

    node.create(eve, balancer_spec("a", 90, 0)).await.unwrap();
    let (code, message) = expect_error(node.create(eve, balancer_spec("b", 90, 0)).await);
    assert!(
        code == Code::AlreadyExists && message.contains("90 is taken on all nodes by listener"),
        "{message}"
    );
    let (code, message) = expect_error(node.create(max, balancer_spec("b", 90, 0)).await);
    assert!(code == Code::AlreadyExists && message.ends_with("90 is taken on all nodes"), "{message}");
    let other_address = LoadBalancerSpec { vip_address: named("10.0.0.9"), ..balancer_spec("b", 90, 0) };
    assert_eq!(expect_error(node.create(max, other_address.clone()).await).0, Code::InvalidArgument);
    node.create(&node.admin, other_address).await.expect("the port is free on another address");

    let member = MemberSpec { address: named("10.0.0.1"), protocol_port: Some(1), ..MemberSpec::default() };
    let add = || {
        with_token(
            eve,
            v1::CreateMemberRequest {
                pool: "a".to_owned(),
                spec: Some(member.clone()),
                ..Default::default()
            },
        )
    };
    node.members().create_member(add()).await.unwrap();
    let (code, message) = expect_error(node.members().create_member(add()).await);
    assert_eq!(
        (code, message.as_str()),
        (Code::AlreadyExists, "the pool already has a member at 10.0.0.1:1")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_request_names_field_and_changes_nothing() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut spec = balancer_spec("web", 80, 2);
    spec.pools[0].members[1].address = named("127.0.0.1");
    let (code, message) = expect_error(node.create(eve, spec).await);
    assert!(
        code == Code::InvalidArgument && message.starts_with("pools[0].members[1].address: 127.0.0.1"),
        "{message}"
    );
    let mut spec = balancer_spec("web", 80, 2);
    spec.listeners[0].default_pool = named("other");
    let (_, message) = expect_error(node.create(eve, spec).await);
    assert!(message.starts_with("listeners[0].default_pool: \"other\""), "{message}");
    let mut spec = balancer_spec("web", 80, 0);
    spec.listeners = Vec::new();
    spec.pools = vec![PoolSpec::default(); 400];
    assert!(expect_error(node.create(eve, spec).await).1.starts_with("too many listeners"));
    assert_eq!(node.usage().await, [0; 4]);

    let limits = v1::LimitProjectRequest { pools_max: Some(1), ..Default::default() };
    node.projects().limit_project(with_token(&node.admin, limits)).await.unwrap();
    node.create(eve, balancer_spec("a", 80, 0)).await.unwrap();
    let (code, message) = expect_error(node.create(eve, balancer_spec("b", 81, 0)).await);
    assert!(
        code == Code::ResourceExhausted && message.starts_with("the project may have 1 pool, and has 1"),
        "{message}"
    );
    assert_eq!(node.usage().await, [1, 1, 1, 0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_default_pool_releases_old_pool() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, balancer_spec("web", 80, 1)).await.unwrap();
    node.create(eve, balancer_spec("other", 81, 1)).await.unwrap();
    let create = v1::CreatePoolRequest {
        load_balancer: "web".to_owned(),
        spec: Some(PoolSpec { name: named("next"), ..PoolSpec::default() }),
        ..Default::default()
    };
    node.pools().create_pool(with_token(eve, create)).await.unwrap();
    let list = v1::ListListenersRequest { load_balancer: "web".to_owned(), ..Default::default() };
    let listeners =
        node.listeners().list_listeners(with_token(eve, list)).await.unwrap().into_inner().listeners;
    let [listener] = &listeners[..] else { panic!("{listeners:?}") };
    let update = |pool: &str, expected_version| {
        let spec = Some(ListenerSpec { default_pool: named(pool), ..ListenerSpec::default() });
        let listener = listener.id.clone();
        with_token(eve, v1::UpdateListenerRequest { listener, spec, expected_version, ..Default::default() })
    };
    let (_, message) = expect_error(node.listeners().update_listener(update("other", 0)).await);
    assert!(message.ends_with("accepted: a pool of the same load balancer"), "{message}");
    let updated =
        node.listeners().update_listener(update("next", listener.version)).await.unwrap().into_inner();
    assert!(updated.version > listener.version && updated.protocol_port == 80);
    let stale = node.listeners().update_listener(update("web", listener.version)).await;
    assert_eq!(expect_error(stale).0, Code::Aborted);
    let delete =
        |pool: &str| with_token(eve, v1::DeletePoolRequest { pool: pool.to_owned(), ..Default::default() });
    assert_eq!(expect_error(node.pools().delete_pool(delete("next")).await).0, Code::FailedPrecondition);
    node.pools().delete_pool(delete("web")).await.unwrap();
    assert_eq!(node.usage().await, [2, 2, 2, 1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cascade_delete_spans_several_commits() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let web = node.create(eve, balancer_spec("web", 80, 0)).await.unwrap();
    for pool in 0..6 {
        let member = |last_octet| MemberSpec {
            address: Some(format!("10.0.{pool}.{last_octet}")),
            protocol_port: Some(80),
            ..MemberSpec::default()
        };
        let spec = Some(PoolSpec { members: (0..200).map(member).collect(), ..PoolSpec::default() });
        let create = v1::CreatePoolRequest { load_balancer: web.id.clone(), spec, ..Default::default() };
        node.pools().create_pool(with_token(eve, create)).await.unwrap();
    }
    assert_eq!(node.usage().await, [1, 1, 7, 1_200]);
    node.balancers().delete_load_balancer(with_token(eve, delete(&web.id, true))).await.unwrap();
    assert_eq!(node.usage().await, [0; 4]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_paginate_and_members_resolve_by_address_or_id() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, balancer_spec("web", 80, 3)).await.unwrap();
    let mut members = Vec::new();
    let mut page_token = String::new();
    loop {
        let list =
            v1::ListMembersRequest { pool: "web".to_owned(), page_size: 2, page_token, ..Default::default() };
        let page = node.members().list_members(with_token(eve, list)).await.unwrap().into_inner();
        assert!(page.members.len() <= 2);
        members.extend(page.members);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(members.len(), 3);
    for member in ["10.0.0.2:8080", members[1].id.as_str()] {
        let get =
            v1::GetMemberRequest { pool: "web".to_owned(), member: member.to_owned(), ..Default::default() };
        assert_eq!(node.members().get_member(with_token(eve, get)).await.unwrap().into_inner(), members[1]);
    }
    let bad_token = v1::ListPoolsRequest { page_token: "1.2.3".to_owned(), ..Default::default() };
    assert_eq!(
        expect_error(node.pools().list_pools(with_token(eve, bad_token)).await).0,
        Code::InvalidArgument
    );
    node.stop().await;
}
