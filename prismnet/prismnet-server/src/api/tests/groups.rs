//! Security groups, their rules, and address groups.

use prismnet_proto::v1::{
    address_groups_client::AddressGroupsClient, security_groups_client::SecurityGroupsClient,
};

use super::*;

fn add_rule_request(spec: v1::RuleSpec) -> v1::AddRulesRequest {
    v1::AddRulesRequest { security_group: "web".to_owned(), rules: vec![spec], ..Default::default() }
}

fn create_request(name: &str) -> v1::CreateSecurityGroupRequest {
    let spec = v1::SecurityGroupSpec { name: Some(name.to_owned()), ..Default::default() };
    v1::CreateSecurityGroupRequest { spec: Some(spec), ..Default::default() }
}

/// Returns a rule for one TCP port.
fn tcp(port: u32) -> v1::RuleSpec {
    v1::RuleSpec {
        protocol: Some(6),
        port_range_min: Some(port),
        port_range_max: Some(port),
        ..v1::RuleSpec::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_can_be_added_listed_and_deleted() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let mut groups = SecurityGroupsClient::new(node.channel.clone());
    let request = v1::CreateSecurityGroupRequest { rules: vec![tcp(443)], ..create_request("web") };
    let web = groups.create_security_group(with_token(eve, request)).await.unwrap().into_inner();
    let (code, message) = expect_error(groups.add_rules(with_token(eve, add_rule_request(tcp(443)))).await);
    assert!(code == Code::AlreadyExists && message.contains("allows this already, by rule "), "{message}");
    let from_web = v1::RuleSpec { remote_group: "web".to_owned(), ..tcp(5_432) };
    let added = groups
        .add_rules(with_token(eve, add_rule_request(from_web)))
        .await
        .unwrap()
        .into_inner()
        .rules
        .remove(0);
    assert_eq!((&added.security_group_id, &added.remote_group_id), (&web.id, &web.id));
    assert_eq!((added.direction(), added.port_range_max), (v1::Direction::Ingress, Some(5_432)));

    let list = |security_group: &str| {
        let security_group = security_group.to_owned();
        v1::ListRulesRequest { security_group, ..Default::default() }
    };
    let rules = groups.list_rules(with_token(eve, list("web"))).await.unwrap().into_inner().rules;
    let directions: Vec<_> = rules.iter().map(v1::Rule::direction).collect();
    let count = |direction: v1::Direction| directions.iter().filter(|actual| **actual == direction).count();
    // A new group allows all IPv4 and IPv6 egress.
    assert_eq!((count(v1::Direction::Ingress), count(v1::Direction::Egress)), (2, 2));
    assert_eq!(expect_error(groups.list_rules(with_token(max, list(&web.id))).await).0, Code::NotFound);

    let delete = |rule: &str| v1::DeleteRuleRequest { rule: rule.to_owned(), ..Default::default() };
    assert_eq!(expect_error(groups.delete_rule(with_token(max, delete(&added.id))).await).0, Code::NotFound);
    groups.delete_rule(with_token(eve, delete(&added.id))).await.unwrap();
    assert_eq!(expect_error(groups.delete_rule(with_token(eve, delete(&added.id))).await).0, Code::NotFound);
    let remaining = groups.list_rules(with_token(eve, list("web"))).await.unwrap().into_inner().rules;
    assert!(remaining.len() == 3 && !remaining.contains(&added));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_in_use_cannot_be_deleted() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut groups = SecurityGroupsClient::new(node.channel.clone());
    groups.create_security_group(with_token(eve, create_request("web"))).await.unwrap();
    assert_eq!(
        expect_error(groups.create_security_group(with_token(eve, create_request("web"))).await).0,
        Code::AlreadyExists
    );
    node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let texts = vec!["web".to_owned()];
    let spec = PortSpec { security_groups: Some(v1::Texts { texts }), ..PortSpec::default() };
    let port = node.port(eve, "office", spec).await.unwrap();
    let delete = || {
        let security_group = "web".to_owned();
        with_token(eve, v1::DeleteSecurityGroupRequest { security_group, ..Default::default() })
    };
    let (code, message) = expect_error(groups.delete_security_group(delete()).await);
    assert!(code == Code::FailedPrecondition && message.contains(&port.id), "{message}");
    node.delete_port(eve, &port.id).await.unwrap();
    groups.delete_security_group(delete()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rule_is_rejected() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut groups = SecurityGroupsClient::new(node.channel.clone());
    groups.create_security_group(with_token(eve, create_request("web"))).await.unwrap();
    for (spec, expected) in [
        (v1::RuleSpec { port_range_max: Some(1), ..tcp(2) }, Code::InvalidArgument),
        (v1::RuleSpec { remote_ip_prefix: "10.0.0.0/33".to_owned(), ..tcp(2) }, Code::InvalidArgument),
        (v1::RuleSpec { remote_group: "missing".to_owned(), ..tcp(2) }, Code::NotFound),
    ] {
        let (code, message) = expect_error(groups.add_rules(with_token(eve, add_rule_request(spec))).await);
        assert_eq!(code, expected, "{message}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn address_group_update_adds_and_removes_addresses() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut groups = AddressGroupsClient::new(node.channel.clone());
    let addresses = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>();
    let spec = v1::AddressGroupSpec {
        name: Some("branches".to_owned()),
        addresses: Some(v1::Addresses { addresses: addresses(&["192.0.2.0/24"]) }),
        ..Default::default()
    };
    let request = v1::CreateAddressGroupRequest { spec: Some(spec), ..Default::default() };
    let created = groups.create_address_group(with_token(eve, request)).await.unwrap().into_inner();
    let spec = v1::AddressGroupSpec {
        added_addresses: addresses(&["198.51.100.7"]),
        removed_addresses: created.addresses.clone(),
        ..Default::default()
    };
    let request = v1::UpdateAddressGroupRequest {
        address_group: "branches".to_owned(),
        spec: Some(spec),
        ..Default::default()
    };
    let updated = groups.update_address_group(with_token(eve, request)).await.unwrap().into_inner();
    let [address] = &updated.addresses[..] else { panic!("{updated:?}") };
    assert!(address.starts_with("198.51.100.7"), "{address}");
    let list = v1::ListAddressGroupsRequest::default();
    let listed = groups.list_address_groups(with_token(eve, list)).await.unwrap().into_inner().address_groups;
    assert_eq!(listed, [updated]);
    node.stop().await;
}
