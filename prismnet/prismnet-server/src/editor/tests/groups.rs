//! Tests of security groups, their rules and their dependencies.

use std::collections::BTreeSet;

use prismnet_proto::v1::{AddressGroupSpec, RuleSpec, SecurityGroupSpec, Texts};

use super::*;
use crate::metadata::records::{RemoteRecord, RuleRecord, RulesRecord};

fn group_named(name: &str) -> SecurityGroupSpec {
    SecurityGroupSpec { name: Some(name.to_owned()), ..SecurityGroupSpec::default() }
}

fn rule_from_group(group: &str) -> RuleSpec {
    RuleSpec { remote_group: group.to_owned(), ..RuleSpec::default() }
}

async fn rules(cloud: &Cloud, group: Uuid) -> Vec<(Uuid, RuleRecord)> {
    let records = cloud.store.scan(&keys::rules("shop", group), 0, None).await.unwrap().records;
    records.iter().flat_map(|record| record.decode::<RulesRecord>().unwrap().rules).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_first_ports_share_one_default_group() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let other_editor = cloud.editor();
    let (network, _) = network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (first, second) = tokio::join!(port(&editor, "shop", network), port(&other_editor, "shop", network));
    let first = first.unwrap().1;
    let second = second.unwrap().1;
    let group = editor.resolve_id(Kind::Group, "shop", "default").await.unwrap();
    assert_eq!((&first.groups, &second.groups), (&BTreeSet::from([group]), &first.groups));
    let rules = rules(&cloud, group).await;
    let allows = |is_egress: bool, is_ipv6: bool, remote: RemoteRecord| {
        rules.iter().any(|(_, rule)| {
            (rule.is_egress, rule.is_ipv6, rule.remote, rule.protocol) == (is_egress, is_ipv6, remote, None)
        })
    };
    for is_ipv6 in [false, true] {
        assert!(allows(true, is_ipv6, RemoteRecord::Anybody));
        assert!(allows(false, is_ipv6, RemoteRecord::Group(group)));
    }
    assert_eq!(
        (rules.len(), editor.quota_usage("shop").await.unwrap().usage_and_limit(Kind::Rule).0),
        (4, 4)
    );
    let duplicate = CreateGroup { spec: &group_named("default"), rules: &[], without_egress: false };
    assert!(edit_error(&editor.as_neutron(), "shop", &duplicate).await.contains("already"));
}

#[tokio::test(flavor = "multi_thread")]
async fn referenced_group_cannot_be_deleted() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (network, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    // A rule that references its own group does not block deletion.
    let create =
        CreateGroup { spec: &group_named("web"), rules: &[rule_from_group("web")], without_egress: true };
    let (web, _) = edit(&editor, "shop", &create).await.unwrap();
    let create =
        CreateGroup { spec: &group_named("data"), rules: &[rule_from_group("web")], without_egress: false };
    let (data, _) = edit(&editor, "shop", &create).await.unwrap();
    let delete = DeleteGroup { id: web, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &delete).await.starts_with("the security group is in use by rule "));
    let mut data_rules = rules(&cloud, data).await;
    data_rules.retain(|(_, rule)| rule.remote == RemoteRecord::Group(web));
    let (id, _) = data_rules.remove(0);
    assert_eq!(editor.rule(Some("shop"), id).await.unwrap().0, data);
    edit(&editor, "shop", &DeleteRule { group: data, id }).await.unwrap();

    let groups = Texts { texts: vec!["web".to_owned(), data.to_string()] };
    let spec = PortSpec { security_groups: Some(groups), ..PortSpec::default() };
    let (guest, record) =
        edit(&editor, "shop", &CreatePort { network, spec: &spec, binding: None }).await.unwrap();
    assert_eq!(record.groups, BTreeSet::from([web, data]));
    assert_eq!(
        edit_error(&editor, "shop", &delete).await,
        format!("the security group is in use by port {guest}")
    );
    let spec = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
    let update = UpdatePort { id: guest, spec: &spec, expected: Version::ABSENT };
    assert!(edit(&editor, "shop", &update).await.unwrap().groups.is_empty());
    assert!(edit(&editor, "shop", &delete).await.unwrap());
    assert!(rules(&cloud, web).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_project_deletes_its_groups() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let offices = AddressGroupSpec { name: Some("offices".to_owned()), ..AddressGroupSpec::default() };
    edit(&editor, "shop", &CreateAddressGroup { spec: &offices }).await.unwrap();
    let from_offices = RuleSpec { remote_address_group: "offices".to_owned(), ..RuleSpec::default() };
    for (name, rules) in [
        ("web", [rule_from_group("web"), from_offices.clone()]),
        ("data", [rule_from_group("web"), from_offices]),
    ] {
        let create = CreateGroup { spec: &group_named(name), rules: &rules, without_egress: false };
        edit(&editor, "shop", &create).await.unwrap();
    }
    let before = cloud.records().await;
    assert!(edit(&editor, "shop", &CloseProject { is_dry_run: true }).await.unwrap());
    assert_eq!(cloud.records().await, before);
    for _ in 0..2 {
        assert!(edit(&editor, "shop", &CloseProject { is_dry_run: false }).await.unwrap());
    }
    let remaining: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(remaining, [keys::project("shop")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_rule_is_rejected() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let other_editor = cloud.editor().as_neutron();
    let create = CreateGroup { spec: &group_named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let rules = [rule_from_group("web")];
    let add = AddRules { group, rules: &rules };
    let (first, second) = tokio::join!(edit(&editor, "shop", &add), edit(&other_editor, "shop", &add));
    let errors = [first, second].into_iter().filter_map(Result::err).collect::<Vec<_>>();
    let [EditError::RuleExists { rule }] = &errors[..] else { panic!("{errors:?}") };
    let rule = *rule;
    assert_eq!(self::rules(&cloud, group).await.len(), 1);
    assert_eq!(editor.rule(None, rule).await.unwrap().0, group);
    assert!(editor.rule(Some("other"), rule).await.is_err());
    let any_remote = ["", "0.0.0.0/0"]
        .map(|prefix| RuleSpec { remote_ip_prefix: prefix.to_owned(), ..RuleSpec::default() });
    let error = edit_error(&editor, "shop", &AddRules { group, rules: &any_remote }).await;
    assert!(error.contains("ingress-ipv4-any-any-any-anybody"), "{error}");
    edit(&editor, "shop", &DeleteRule { group, id: rule }).await.unwrap();
    edit(&editor, "shop", &add).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_rules_fit_in_one_commit() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let create = CreateGroup { spec: &group_named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let tcp = |port: u32| RuleSpec { protocol: Some(6), port_range_min: Some(port), ..RuleSpec::default() };
    let specs: Vec<RuleSpec> = (1..=3_000).map(tcp).collect();
    let add = AddRules { group, rules: &specs };
    let (created, version) = editor.edit("shop", &author(true), &add).await.unwrap();
    assert!(created.iter().map(|(_, rule)| rule.first_port).eq((1..=3_000).map(Some)));
    assert!(created.is_sorted_by_key(|(id, _)| *id), "IDs follow creation order");
    assert_eq!(rules(&cloud, group).await.len(), 3_000);
    let records = cloud.store.scan(&keys::rules("shop", group), 0, None).await.unwrap().records;
    assert!(records.len() <= 256 && records.iter().all(|record| record.version == version));

    // Deleting a rule leaves the other rules in its page unchanged.
    let first = created[0].0;
    let is_in_same_page =
        |id: &Uuid| *id != first && keys::rule_page_id(*id, 0) == keys::rule_page_id(first, 0);
    let neighbor = created.iter().map(|(id, _)| *id).find(is_in_same_page).unwrap();
    edit(&editor, "shop", &DeleteRule { group, id: neighbor }).await.unwrap();
    let (_, remaining) = editor.rule(Some("shop"), first).await.unwrap();
    assert_eq!((remaining.version, remaining.record.first_port), (version, Some(1)));
    assert!(editor.rule(Some("shop"), neighbor).await.is_err());
    assert!(edit(&editor, "shop", &DeleteGroup { id: group, expected: Version::ABSENT }).await.unwrap());
    let remaining: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(remaining, [keys::project("shop")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn group_can_outgrow_one_commit() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let create = CreateGroup { spec: &group_named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let tcp = |port: u32| RuleSpec {
        protocol: Some(6),
        port_range_min: Some(port),
        description: "x".repeat(250),
        ..RuleSpec::default()
    };
    let specs: Vec<RuleSpec> = (1..=20_000).map(tcp).collect();
    let mut created = Vec::new();
    for rules in specs.chunks(10_000) {
        created.extend(edit(&editor, "shop", &AddRules { group, rules }).await.unwrap());
    }
    for index in [0, 19_999] {
        let id = created[index].0;
        let duplicate = AddRules { group, rules: &specs[index..=index] };
        assert_eq!(editor.rule(Some("shop"), id).await.unwrap().1.record, created[index].1);
        let error = edit(&editor, "shop", &duplicate).await.unwrap_err();
        assert!(matches!(error, EditError::RuleExists { rule } if rule == id), "{error}");
        edit(&editor, "shop", &DeleteRule { group, id }).await.unwrap();
        assert!(editor.rule(Some("shop"), id).await.is_err());
        edit(&editor, "shop", &duplicate).await.unwrap();
    }

    // A chain's later pages stay reachable after its first page is emptied.
    let last = created[19_998].0;
    let first = keys::rule_page("shop", group, keys::rule_page_id(last, 0));
    let first = cloud.store.get(&first, Version::ABSENT).await.unwrap().unwrap();
    for id in first.decode::<RulesRecord>().unwrap().rules.into_keys().filter(|id| *id != last) {
        edit(&editor, "shop", &DeleteRule { group, id }).await.unwrap();
    }
    edit(&editor, "shop", &DeleteRule { group, id: last }).await.unwrap();
    while !edit(&editor, "shop", &DeleteGroup { id: group, expected: Version::ABSENT }).await.unwrap() {}
    assert_eq!(cloud.records().await.len(), 1, "only the project is left");
}

/// Every rule references an address group, so the deletion exceeds one commit.
#[tokio::test(flavor = "multi_thread")]
async fn large_group_is_deleted_in_several_commits() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let offices = AddressGroupSpec { name: Some("offices".to_owned()), ..AddressGroupSpec::default() };
    let (offices, _) = edit(&editor, "shop", &CreateAddressGroup { spec: &offices }).await.unwrap();
    let create = CreateGroup { spec: &group_named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let rule = |port: u32| RuleSpec {
        protocol: Some(6),
        port_range_min: Some(port),
        remote_address_group: "offices".to_owned(),
        ..RuleSpec::default()
    };
    let too_many = vec![rule(1); 10_001];
    let error = edit_error(&editor, "shop", &AddRules { group, rules: &too_many }).await;
    assert_eq!(error, "rules: a list of 10001 is not accepted; accepted: at most 10000");
    let specs: Vec<RuleSpec> = (1..=901).map(rule).collect();
    for rules in specs[..900].chunks(300) {
        let created = edit(&editor, "shop", &AddRules { group, rules }).await.unwrap();
        assert_eq!(created.len(), 300);
    }
    let delete_offices = DeleteAddressGroup { id: offices, expected: Version::ABSENT };
    assert!(
        edit_error(&editor, "shop", &delete_offices)
            .await
            .starts_with("the address group is in use by rule ")
    );
    let delete = DeleteGroup { id: group, expected: Version::ABSENT };
    assert!(!edit(&editor, "shop", &delete).await.unwrap(), "deletion needs several commits");
    let error = edit_error(&editor, "shop", &AddRules { group, rules: &specs[900..] }).await;
    assert!(error.starts_with("the security group is being deleted"), "{error}");
    while !edit(&editor, "shop", &delete).await.unwrap() {}
    assert_eq!(editor.quota_usage("shop").await.unwrap().usage_and_limit(Kind::Rule).0, 0);
    edit(&editor, "shop", &delete_offices).await.unwrap();
    let remaining: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(remaining, [keys::project("shop")]);
}
