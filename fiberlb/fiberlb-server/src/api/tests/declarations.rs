//! Declared calls and dry runs.

use fiberlb_proto::v1::access_rules_client::AccessRulesClient;
use photon_records::declarations::{
    Checker, PATH_PREFIX, digest,
    v1::{Call, Declaration, declarations_client::DeclarationsClient},
};

use super::*;

const HASH: &str = "$apr1$XayTYOTV$x1i0AGMxnvP1dySM59xU80";

fn declared<T>(token: &Token, declaration: &Declaration, message: T) -> tonic::Request<T> {
    let mut request = with_token(token, message);
    declaration.attach(&mut request);
    request
}

async fn check(checker: &mut Checker, call: &Call) -> Result<(), Status> {
    checker.check(call.clone().into()).await.unwrap().status()
}

fn web_balancer(name: &str) -> LoadBalancerSpec {
    let mut spec = balancer_spec(name, 8080, 1);
    spec.listeners[0].name = named(name);
    spec
}

fn new_rule(name: &str) -> v1::CreateAccessRuleRequest {
    let spec = v1::AccessRuleSpec { htpasswd: Some(format!("ada:{HASH}")), ..Default::default() };
    v1::CreateAccessRuleRequest {
        listener: "web".to_owned(),
        name: name.to_owned(),
        spec: Some(spec),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn access_rule_has_its_own_declaration_and_digests() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let rule = async |token| {
        let resources = DeclarationsClient::new(node.channel_for(token)).resources("").await.unwrap();
        assert!(
            resources.iter().all(|resource| resource.kind == "access_rule" || resource.declaration.is_none())
        );
        resources.into_iter().find(|resource| resource.id.ends_with("/staff")).unwrap()
    };
    let rules = |path: &str| AccessRulesClient::with_origin(node.channel.clone(), path.parse().unwrap());
    let request = v1::CreateLoadBalancerRequest {
        spec: Some(web_balancer("web")),
        no_wait: true,
        ..Default::default()
    };
    node.balancers().create_load_balancer(with_token(editor, request)).await.unwrap();
    let declaration = Declaration::new("shop", "staff");

    rules(PATH_PREFIX).create_access_rule(declared(editor, &declaration, new_rule("staff"))).await.unwrap();

    assert_eq!(rule(editor).await.declaration, Some(declaration));
    assert_eq!(rule(editor).await.digests["password:ada"], digest(HASH));
    assert!(rule(viewer).await.digests.is_empty());
    let delete = v1::DeleteAccessRuleRequest {
        listener: "web".to_owned(),
        name: "staff".to_owned(),
        ..Default::default()
    };
    rules("/").delete_access_rule(with_token(editor, delete)).await.unwrap();
    rules("/").create_access_rule(with_token(editor, new_rule("staff"))).await.unwrap();
    assert_eq!(rule(editor).await.declaration, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_finds_a_port_conflict_between_its_calls() {
    let node = Node::start().await;
    let create = |name| {
        let request = v1::CreateLoadBalancerRequest { spec: Some(web_balancer(name)), ..Default::default() };
        Call::new("/photon.fiberlb.v1.LoadBalancers/CreateLoadBalancer", &request)
    };
    let mut checker = Checker::open(DeclarationsClient::new(node.channel_for(&node.admin))).await.unwrap();

    let response = checker.check(create("web").into()).await.unwrap();
    check(&mut checker, &Call::new("/photon.fiberlb.v1.AccessRules/CreateAccessRule", &new_rule("staff")))
        .await
        .unwrap();
    let conflict = check(&mut checker, &create("blog")).await.unwrap_err();

    assert_eq!(response.unchecked, ["whether a node can bind the port"]);
    assert!(conflict.message().contains("8080"), "{conflict}");
    assert_eq!(node.usage().await, [0; 4]);
    drop(checker);
    node.stop().await;
}
