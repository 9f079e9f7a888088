//! Tests of L7 policies and the resources that they reference.

use fiberlb_proto::v1::{PolicyRules, PolicySpec, RuleType, SessionPersistence, SessionPersistenceType};

use super::*;

fn expect_error<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

/// Returns a policy that sends requests with the prefix `path` to `pool`.
fn to_pool(name: &str, path: &str, pool: &str) -> PolicySpec {
    let kind = RuleType::Path.into();
    let value = path.to_owned();
    let compare_type = v1::CompareType::StartsWith.into();
    let rule = v1::PolicyRule { r#type: kind, compare_type, value, ..Default::default() };
    let rules = Some(PolicyRules { rules: vec![rule] });
    PolicySpec { name: named(name), redirect_pool: named(pool), rules, ..PolicySpec::default() }
}

fn create(spec: PolicySpec) -> v1::CreatePolicyRequest {
    v1::CreatePolicyRequest { listener: "web-80".to_owned(), spec: Some(spec), ..Default::default() }
}

/// A load balancer whose listener has a policy for a second pool.
fn balancer_with_policy() -> LoadBalancerSpec {
    let mut spec = balancer_spec("web", 80, 1);
    spec.pools.push(PoolSpec { name: named("api"), ..PoolSpec::default() });
    spec.listeners[0].name = named("web-80");
    spec.listeners[0].policies.push(to_pool("api", "/api", "api"));
    spec
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_cannot_be_deleted_while_policy_uses_it() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    node.create(eve, balancer_with_policy()).await.unwrap();
    node.create(eve, balancer_spec("other", 81, 1)).await.unwrap();
    let delete_pool =
        || with_token(eve, v1::DeletePoolRequest { pool: "api".to_owned(), ..Default::default() });
    let (code, message) = expect_error(node.pools().delete_pool(delete_pool()).await);
    assert!(
        code == Code::FailedPrecondition && message.starts_with("the pool is in use by listener "),
        "{message}"
    );
    let foreign = create(to_pool("foreign", "/", "other"));
    let (code, message) = expect_error(node.policies().create_policy(with_token(eve, foreign)).await);
    assert!(code == Code::InvalidArgument && message.starts_with("redirect_pool: \"other\""), "{message}");
    let cross_project = create(to_pool("strange", "/", "web"));
    assert_eq!(
        expect_error(node.policies().create_policy(with_token(max, cross_project)).await).0,
        Code::NotFound
    );

    // A policy also uses the default pool, so that pool is still in use after the listener gets another
    // default.
    let second = create(to_pool("second", "/old", "web"));
    let second = node.policies().create_policy(with_token(eve, second)).await.unwrap().into_inner();
    assert_eq!(second.position, 2);
    assert_eq!(second.name, "second");
    let spec = Some(ListenerSpec { default_pool: named("api"), ..ListenerSpec::default() });
    let update = v1::UpdateListenerRequest { listener: "web-80".to_owned(), spec, ..Default::default() };
    node.listeners().update_listener(with_token(eve, update)).await.unwrap();
    let delete = v1::DeletePoolRequest { pool: "web".to_owned(), ..Default::default() };
    assert_eq!(
        expect_error(node.pools().delete_pool(with_token(eve, delete.clone())).await).0,
        Code::FailedPrecondition
    );
    let policy = |policy: &str| v1::DeletePolicyRequest {
        listener: "web-80".to_owned(),
        policy: policy.to_owned(),
        ..Default::default()
    };
    node.policies().delete_policy(with_token(eve, policy("second"))).await.unwrap();
    node.pools().delete_pool(with_token(eve, delete)).await.unwrap();
    let (code, message) =
        expect_error(node.policies().delete_policy(with_token(eve, policy("second"))).await);
    assert!(code == Code::NotFound && message.starts_with("there is no policy \"second\""), "{message}");

    let delete = v1::DeleteLoadBalancerRequest {
        load_balancer: "web".to_owned(),
        cascade: true,
        ..Default::default()
    };
    node.balancers().delete_load_balancer(with_token(eve, delete)).await.unwrap();
    assert_eq!(node.usage().await, [1, 1, 1, 1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_update_reorders_and_keeps_omitted_fields() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, balancer_with_policy()).await.unwrap();
    let first = create(PolicySpec { position: Some(1), ..to_pool("first", "/v2", "api") });
    let first = node.policies().create_policy(with_token(eve, first)).await.unwrap().into_inner();
    let update = v1::UpdatePolicyRequest {
        listener: "web-80".to_owned(),
        policy: first.id.clone(),
        spec: Some(PolicySpec { position: Some(2), admin_state_up: Some(false), ..PolicySpec::default() }),
        expected_version: first.version,
        ..Default::default()
    };
    let updated = node.policies().update_policy(with_token(eve, update.clone())).await.unwrap().into_inner();
    let expected = v1::Policy {
        position: 2,
        admin_state_up: false,
        version: updated.version,
        updated_unix_ms: updated.updated_unix_ms,
        ..first
    };
    assert_eq!(updated, expected);
    assert_eq!(expect_error(node.policies().update_policy(with_token(eve, update)).await).0, Code::Aborted);
    let list = v1::ListPoliciesRequest { listener: "web-80".to_owned(), ..Default::default() };
    let policies = node.policies().list_policies(with_token(eve, list)).await.unwrap().into_inner().policies;
    assert_eq!(policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>(), ["api", "first"]);
    assert_eq!(policies[1], updated);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_settings_of_listeners_and_pools_round_trip() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let persistence =
        SessionPersistence { r#type: SessionPersistenceType::HttpCookie.into(), cookie_name: String::new() };
    let mut spec = balancer_spec("web", 80, 1);
    spec.pools[0].session_persistence = Some(persistence.clone());
    spec.listeners[0].allowed_cidrs = Some(v1::Cidrs { cidrs: vec!["10.0.0.0/8".to_owned()] });
    spec.listeners[0].client_request_limit = Some(5);
    node.create(eve, spec).await.unwrap();
    let get = v1::GetPoolRequest { pool: "web".to_owned(), ..Default::default() };
    let pool = node.pools().get_pool(with_token(eve, get)).await.unwrap().into_inner();
    assert_eq!(pool.session_persistence, Some(persistence));
    let list = v1::ListListenersRequest::default();
    let listeners =
        node.listeners().list_listeners(with_token(eve, list)).await.unwrap().into_inner().listeners;
    assert_eq!(listeners[0].allowed_cidrs, ["10.0.0.0/8"]);
    assert_eq!(listeners[0].client_request_limit, 5);
    assert_eq!(listeners[0].insert_headers.as_ref().unwrap().x_forwarded_for, Some(true));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_keeps_timestamps_when_another_is_added() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.create(eve, balancer_with_policy()).await.unwrap();
    let request = with_token(eve, create(to_pool("old", "/old", "web")));
    let created = node.policies().create_policy(request).await.unwrap().into_inner();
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
    let updated = node.policies().update_policy(with_token(eve, update)).await.unwrap().into_inner();
    assert_eq!(updated.rules[0], first);
    assert_eq!(updated.rules[1].created_unix_ms, updated.updated_unix_ms);
    node.stop().await;
}
