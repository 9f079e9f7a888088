//! What is created, changed and deleted, and what that does to what is there.

use tokio::task::JoinSet;

use super::*;

/// The code and the words of a refusal.
fn refused<T: std::fmt::Debug>(answered: Result<T, Status>) -> (Code, String) {
    let status = answered.unwrap_err();
    (status.code(), status.message().to_owned())
}

fn delete(id: &str, cascade: bool) -> v1::DeleteLoadBalancerRequest {
    v1::DeleteLoadBalancerRequest { load_balancer: id.to_owned(), cascade, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_is_made_whole_and_goes_whole() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let web = node.create(eve, web("web", 80, 2)).await.unwrap();
    assert_eq!(node.held().await, [1, 1, 1, 2]);
    let request = v1::GetLoadBalancerStatusRequest { load_balancer: "web".to_owned(), ..Default::default() };
    let status = node.balancers().get_load_balancer_status(by(eve, request)).await.unwrap().into_inner();
    assert_eq!(status.load_balancer.unwrap(), web);
    let pool = status.pools[0].pool.clone().unwrap();
    assert_eq!(status.listeners[0].listener.as_ref().unwrap().default_pool_id, pool.id);
    let members = status.pools[0].members.iter().map(|status| status.member.as_ref().unwrap());
    assert_eq!(members.map(|member| member.address.as_str()).collect::<Vec<_>>(), ["10.0.0.1", "10.0.0.2"]);

    let (code, why) = refused(node.balancers().delete_load_balancer(by(eve, delete(&web.id, false))).await);
    assert!(code == Code::FailedPrecondition && why.starts_with("the load balancer is in use by "), "{why}");
    let delete_pool = v1::DeletePoolRequest { pool: pool.id, ..Default::default() };
    let (code, why) = refused(node.pools().delete_pool(by(eve, delete_pool)).await);
    assert!(code == Code::FailedPrecondition && why.starts_with("the pool is in use by listener "), "{why}");

    node.balancers().delete_load_balancer(by(eve, delete(&web.id, true))).await.unwrap();
    assert_eq!(node.held().await, [0; 4]);
    node.create(eve, super::web("web", 80, 1)).await.expect("its names and its port are free again");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_ports_and_members_are_given_out_once() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let mut creates = JoinSet::new();
    for port in 80..88 {
        let (mut balancers, spec) = (node.balancers(), Some(web("web", port, 1)));
        let request = by(eve, v1::CreateLoadBalancerRequest { spec, ..Default::default() });
        creates.spawn(async move { balancers.create_load_balancer(request).await.map(drop) });
    }
    let outcomes = creates.join_all().await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
    assert_eq!(node.held().await, [1, 1, 1, 1]);

    node.create(eve, web("a", 90, 0)).await.unwrap();
    let (code, why) = refused(node.create(eve, web("b", 90, 0)).await);
    assert!(code == Code::AlreadyExists && why.contains("90 is taken on all nodes by listener"), "{why}");
    let (code, why) = refused(node.create(max, web("b", 90, 0)).await);
    assert!(code == Code::AlreadyExists && why.ends_with("90 is taken on all nodes"), "{why}");
    let elsewhere = LoadBalancerSpec { vip_address: named("10.0.0.9"), ..web("b", 90, 0) };
    assert_eq!(refused(node.create(max, elsewhere.clone()).await).0, Code::InvalidArgument);
    node.create(&node.admin, elsewhere).await.expect("it is another address");

    let member = MemberSpec { address: named("10.0.0.1"), protocol_port: Some(1), ..MemberSpec::default() };
    let add = || {
        by(
            eve,
            v1::CreateMemberRequest {
                pool: "a".to_owned(),
                spec: Some(member.clone()),
                ..Default::default()
            },
        )
    };
    node.members().create_member(add()).await.unwrap();
    let (code, why) = refused(node.members().create_member(add()).await);
    assert_eq!((code, why.as_str()), (Code::AlreadyExists, "the pool already has a member at 10.0.0.1:1"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_request_says_where_and_changes_nothing() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut spec = web("web", 80, 2);
    spec.pools[0].members[1].address = named("127.0.0.1");
    let (code, why) = refused(node.create(eve, spec).await);
    assert!(
        code == Code::InvalidArgument && why.starts_with("pools[0].members[1].address: 127.0.0.1"),
        "{why}"
    );
    let mut spec = web("web", 80, 2);
    spec.listeners[0].default_pool = named("other");
    let (_, why) = refused(node.create(eve, spec).await);
    assert!(why.starts_with("listeners[0].default_pool: \"other\""), "{why}");
    let mut spec = web("web", 80, 0);
    (spec.listeners, spec.pools) = (Vec::new(), vec![PoolSpec::default(); 400]);
    assert!(refused(node.create(eve, spec).await).1.starts_with("too many listeners"));
    assert_eq!(node.held().await, [0; 4]);

    let limits = v1::LimitProjectRequest { pools_max: Some(1), ..Default::default() };
    node.projects().limit_project(by(&node.admin, limits)).await.unwrap();
    node.create(eve, web("a", 80, 0)).await.unwrap();
    let (code, why) = refused(node.create(eve, web("b", 81, 0)).await);
    assert!(
        code == Code::ResourceExhausted && why.starts_with("the project may have 1 pool, and has 1"),
        "{why}"
    );
    assert_eq!(node.held().await, [1, 1, 1, 0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_moves_to_another_pool_and_the_old_one_is_free() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, web("web", 80, 1)).await.unwrap();
    node.create(eve, web("other", 81, 1)).await.unwrap();
    let create = v1::CreatePoolRequest {
        load_balancer: "web".to_owned(),
        spec: Some(PoolSpec { name: named("next"), ..PoolSpec::default() }),
        ..Default::default()
    };
    node.pools().create_pool(by(eve, create)).await.unwrap();
    let list = v1::ListListenersRequest { load_balancer: "web".to_owned(), ..Default::default() };
    let listed = node.listeners().list_listeners(by(eve, list)).await.unwrap().into_inner().listeners;
    let [listener] = &listed[..] else { panic!("{listed:?}") };
    let update = |pool: &str, expected_version| {
        let spec = Some(ListenerSpec { default_pool: named(pool), ..ListenerSpec::default() });
        let listener = listener.id.clone();
        by(eve, v1::UpdateListenerRequest { listener, spec, expected_version, ..Default::default() })
    };
    let (_, why) = refused(node.listeners().update_listener(update("other", 0)).await);
    assert!(why.ends_with("accepted: a pool of the same load balancer"), "{why}");
    let updated =
        node.listeners().update_listener(update("next", listener.version)).await.unwrap().into_inner();
    assert!(updated.version > listener.version && updated.protocol_port == 80);
    let stale = node.listeners().update_listener(update("web", listener.version)).await;
    assert_eq!(refused(stale).0, Code::Aborted);
    let delete = |pool: &str| by(eve, v1::DeletePoolRequest { pool: pool.to_owned(), ..Default::default() });
    assert_eq!(refused(node.pools().delete_pool(delete("next")).await).0, Code::FailedPrecondition);
    node.pools().delete_pool(delete("web")).await.unwrap();
    assert_eq!(node.held().await, [2, 2, 2, 1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_than_one_commit_takes_is_deleted_all_the_same() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let web = node.create(eve, web("web", 80, 0)).await.unwrap();
    for pool in 0..6 {
        let member = |last| MemberSpec {
            address: Some(format!("10.0.{pool}.{last}")),
            protocol_port: Some(80),
            ..MemberSpec::default()
        };
        let spec = Some(PoolSpec { members: (0..200).map(member).collect(), ..PoolSpec::default() });
        let create = v1::CreatePoolRequest { load_balancer: web.id.clone(), spec, ..Default::default() };
        node.pools().create_pool(by(eve, create)).await.unwrap();
    }
    assert_eq!(node.held().await, [1, 1, 7, 1_200]);
    node.balancers().delete_load_balancer(by(eve, delete(&web.id, true))).await.unwrap();
    assert_eq!(node.held().await, [0; 4]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_have_pages_and_members_are_found_by_address_and_id() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, web("web", 80, 3)).await.unwrap();
    let (mut members, mut page_token) = (Vec::new(), String::new());
    loop {
        let list =
            v1::ListMembersRequest { pool: "web".to_owned(), page_size: 2, page_token, ..Default::default() };
        let page = node.members().list_members(by(eve, list)).await.unwrap().into_inner();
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
        assert_eq!(node.members().get_member(by(eve, get)).await.unwrap().into_inner(), members[1]);
    }
    let foreign = v1::ListPoolsRequest { page_token: "1.2.3".to_owned(), ..Default::default() };
    assert_eq!(refused(node.pools().list_pools(by(eve, foreign)).await).0, Code::InvalidArgument);
    node.stop().await;
}
