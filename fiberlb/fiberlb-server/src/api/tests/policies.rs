//! Policies, and what hangs on them.

use fiberlb_proto::v1::{PolicyRules, PolicySpec, RuleType, SessionPersistence, SessionPersistenceType};

use super::*;

fn refused<T: std::fmt::Debug>(answered: Result<T, Status>) -> (Code, String) {
    let status = answered.unwrap_err();
    (status.code(), status.message().to_owned())
}

/// Requests for everything below a path go to a pool.
fn to_pool(name: &str, path: &str, pool: &str) -> PolicySpec {
    let (kind, value) = (RuleType::Path.into(), path.to_owned());
    let compare_type = v1::CompareType::StartsWith.into();
    let rule = v1::PolicyRule { r#type: kind, compare_type, value, ..Default::default() };
    let rules = Some(PolicyRules { rules: vec![rule] });
    PolicySpec { name: named(name), redirect_pool: named(pool), rules, ..PolicySpec::default() }
}

fn create(spec: PolicySpec) -> v1::CreatePolicyRequest {
    v1::CreatePolicyRequest { listener: "web-80".to_owned(), spec: Some(spec), ..Default::default() }
}

/// A load balancer whose listener has a policy for a second pool.
fn whole() -> LoadBalancerSpec {
    let mut spec = web("web", 80, 1);
    spec.pools.push(PoolSpec { name: named("api"), ..PoolSpec::default() });
    spec.listeners[0].name = named("web-80");
    spec.listeners[0].policies.push(to_pool("api", "/api", "api"));
    spec
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_stays_while_a_policy_chooses_it() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    node.create(eve, whole()).await.unwrap();
    node.create(eve, web("other", 81, 1)).await.unwrap();
    let delete_pool = || by(eve, v1::DeletePoolRequest { pool: "api".to_owned(), ..Default::default() });
    let (code, why) = refused(node.pools().delete_pool(delete_pool()).await);
    assert!(code == Code::FailedPrecondition && why.starts_with("the pool is in use by listener "), "{why}");
    let foreign = create(to_pool("foreign", "/", "other"));
    let (code, why) = refused(node.policies().create_policy(by(eve, foreign)).await);
    assert!(code == Code::InvalidArgument && why.starts_with("redirect_pool: \"other\""), "{why}");
    let strange = create(to_pool("strange", "/", "web"));
    assert_eq!(refused(node.policies().create_policy(by(max, strange)).await).0, Code::NotFound);

    // The default pool is used by a policy as well, and stays when the listener gets another one.
    let second = create(to_pool("second", "/old", "web"));
    let second = node.policies().create_policy(by(eve, second)).await.unwrap().into_inner();
    assert_eq!((second.position, second.name.as_str()), (2, "second"));
    let spec = Some(ListenerSpec { default_pool: named("api"), ..ListenerSpec::default() });
    let update = v1::UpdateListenerRequest { listener: "web-80".to_owned(), spec, ..Default::default() };
    node.listeners().update_listener(by(eve, update)).await.unwrap();
    let delete = v1::DeletePoolRequest { pool: "web".to_owned(), ..Default::default() };
    assert_eq!(refused(node.pools().delete_pool(by(eve, delete.clone())).await).0, Code::FailedPrecondition);
    let policy = |policy: &str| v1::DeletePolicyRequest {
        listener: "web-80".to_owned(),
        policy: policy.to_owned(),
        ..Default::default()
    };
    node.policies().delete_policy(by(eve, policy("second"))).await.unwrap();
    node.pools().delete_pool(by(eve, delete)).await.unwrap();
    let (code, why) = refused(node.policies().delete_policy(by(eve, policy("second"))).await);
    assert!(code == Code::NotFound && why.starts_with("there is no policy \"second\""), "{why}");

    let delete = v1::DeleteLoadBalancerRequest {
        load_balancer: "web".to_owned(),
        cascade: true,
        ..Default::default()
    };
    node.balancers().delete_load_balancer(by(eve, delete)).await.unwrap();
    assert_eq!(node.held().await, [1, 1, 1, 1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_move_and_keep_what_is_not_told() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, whole()).await.unwrap();
    let first = create(PolicySpec { position: Some(1), ..to_pool("first", "/v2", "api") });
    let first = node.policies().create_policy(by(eve, first)).await.unwrap().into_inner();
    let update = v1::UpdatePolicyRequest {
        listener: "web-80".to_owned(),
        policy: first.id.clone(),
        spec: Some(PolicySpec { position: Some(2), admin_state_up: Some(false), ..PolicySpec::default() }),
        expected_version: first.version,
        ..Default::default()
    };
    let updated = node.policies().update_policy(by(eve, update.clone())).await.unwrap().into_inner();
    let expected = v1::Policy {
        position: 2,
        admin_state_up: false,
        version: updated.version,
        updated_unix_ms: updated.updated_unix_ms,
        ..first
    };
    assert_eq!(updated, expected);
    assert_eq!(refused(node.policies().update_policy(by(eve, update)).await).0, Code::Aborted);
    let list = v1::ListPoliciesRequest { listener: "web-80".to_owned(), ..Default::default() };
    let listed = node.policies().list_policies(by(eve, list)).await.unwrap().into_inner().policies;
    assert_eq!(listed.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>(), ["api", "first"]);
    assert_eq!(listed[1], updated);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_and_pools_show_how_clients_are_treated() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let persistence =
        SessionPersistence { r#type: SessionPersistenceType::HttpCookie.into(), cookie_name: String::new() };
    let mut spec = web("web", 80, 1);
    spec.pools[0].session_persistence = Some(persistence.clone());
    spec.listeners[0].allowed_cidrs = Some(v1::Cidrs { cidrs: vec!["10.0.0.0/8".to_owned()] });
    spec.listeners[0].client_request_limit = Some(5);
    node.create(eve, spec).await.unwrap();
    let get = v1::GetPoolRequest { pool: "web".to_owned(), ..Default::default() };
    let pool = node.pools().get_pool(by(eve, get)).await.unwrap().into_inner();
    assert_eq!(pool.session_persistence, Some(persistence));
    let list = v1::ListListenersRequest::default();
    let listed = node.listeners().list_listeners(by(eve, list)).await.unwrap().into_inner().listeners;
    assert_eq!(
        (&listed[0].allowed_cidrs[..], listed[0].client_request_limit),
        (&["10.0.0.0/8".to_owned()][..], 5)
    );
    assert_eq!(listed[0].insert_headers.as_ref().unwrap().x_forwarded_for, Some(true));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_keeps_its_times_when_another_is_added() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, whole()).await.unwrap();
    let created = node
        .policies()
        .create_policy(by(eve, create(to_pool("old", "/old", "web"))))
        .await
        .unwrap()
        .into_inner();
    let first = created.rules[0].clone();
    let rules = Some(PolicyRules {
        rules: vec![first.clone(), v1::PolicyRule { id: String::new(), ..first.clone() }],
    });
    let spec = Some(PolicySpec { rules, ..PolicySpec::default() });
    let update = v1::UpdatePolicyRequest {
        listener: created.listener_id,
        policy: created.id,
        spec,
        ..Default::default()
    };
    let updated = node.policies().update_policy(by(eve, update)).await.unwrap().into_inner();
    assert_eq!((&updated.rules[0], updated.rules[1].created_unix_ms), (&first, updated.updated_unix_ms));
    node.stop().await;
}
