//! Security groups, their rules, and who needs them.

use std::collections::BTreeSet;

use prismnet_proto::v1::{AddressGroupSpec, RuleSpec, SecurityGroupSpec, Texts};

use super::*;
use crate::metadata::records::{RemoteRecord, RuleRecord, RulesRecord};

fn named(name: &str) -> SecurityGroupSpec {
    SecurityGroupSpec { name: Some(name.to_owned()), ..SecurityGroupSpec::default() }
}

fn from(group: &str) -> RuleSpec {
    RuleSpec { remote_group: group.to_owned(), ..RuleSpec::default() }
}

async fn rules(cloud: &Cloud, group: Uuid) -> Vec<(Uuid, RuleRecord)> {
    let records = cloud.store.scan(&keys::rules("shop", group), 0, None).await.unwrap().records;
    records.iter().flat_map(|record| record.decode::<RulesRecord>().unwrap().rules).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn first_ports_of_a_project_make_one_usual_group() {
    let cloud = Cloud::new().await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    let (network, _) = network(&one, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (first, second) = tokio::join!(port(&one, "shop", network), port(&other, "shop", network));
    let (first, second) = (first.unwrap().1, second.unwrap().1);
    let group = one.id(Kind::Group, "shop", "default").await.unwrap();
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
    assert_eq!((rules.len(), one.held("shop").await.unwrap().of(Kind::Rule).0), (4, 4));
    let again = CreateGroup { spec: &named("default"), rules: &[], without_egress: false };
    assert!(refusal(&one.as_neutron(), "shop", &again).await.contains("already"));
}

#[tokio::test(flavor = "multi_thread")]
async fn group_stays_while_a_port_or_a_rule_of_another_needs_it() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (network, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    // A rule about the group itself goes with it.
    let create = CreateGroup { spec: &named("web"), rules: &[from("web")], without_egress: true };
    let (web, _) = edit(&editor, "shop", &create).await.unwrap();
    let create = CreateGroup { spec: &named("data"), rules: &[from("web")], without_egress: false };
    let (data, _) = edit(&editor, "shop", &create).await.unwrap();
    let delete = DeleteGroup { id: web, expected: Version::ABSENT };
    assert!(refusal(&editor, "shop", &delete).await.starts_with("the security group is in use by rule "));
    let mut of_data = rules(&cloud, data).await;
    of_data.retain(|(_, rule)| rule.remote == RemoteRecord::Group(web));
    let (id, _) = of_data.remove(0);
    assert_eq!(editor.rule(Some("shop"), id).await.unwrap().0, data);
    edit(&editor, "shop", &DeleteRule { group: data, id }).await.unwrap();

    let groups = Texts { texts: vec!["web".to_owned(), data.to_string()] };
    let spec = PortSpec { security_groups: Some(groups), ..PortSpec::default() };
    let (guest, record) =
        edit(&editor, "shop", &CreatePort { network, spec: &spec, binding: None }).await.unwrap();
    assert_eq!(record.groups, BTreeSet::from([web, data]));
    assert_eq!(
        refusal(&editor, "shop", &delete).await,
        format!("the security group is in use by port {guest}")
    );
    let spec = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
    let update = UpdatePort { id: guest, spec: &spec, expected: Version::ABSENT };
    assert!(edit(&editor, "shop", &update).await.unwrap().groups.is_empty());
    assert!(edit(&editor, "shop", &delete).await.unwrap());
    assert!(rules(&cloud, web).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_go_with_their_project() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let offices = AddressGroupSpec { name: Some("offices".to_owned()), ..AddressGroupSpec::default() };
    edit(&editor, "shop", &CreateAddressGroup { spec: &offices }).await.unwrap();
    let of_offices = RuleSpec { remote_address_group: "offices".to_owned(), ..RuleSpec::default() };
    for (name, rules) in [("web", [from("web"), of_offices.clone()]), ("data", [from("web"), of_offices])] {
        let create = CreateGroup { spec: &named(name), rules: &rules, without_egress: false };
        edit(&editor, "shop", &create).await.unwrap();
    }
    let before = cloud.records().await;
    assert!(edit(&editor, "shop", &CloseProject { is_trial: true }).await.unwrap());
    assert_eq!(cloud.records().await, before);
    for _ in 0..2 {
        assert!(edit(&editor, "shop", &CloseProject { is_trial: false }).await.unwrap());
    }
    let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, [keys::project("shop")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn group_has_no_rule_twice() {
    let cloud = Cloud::new().await;
    let [one, other] = [cloud.editor(), cloud.editor().as_neutron()];
    let create = CreateGroup { spec: &named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&one, "shop", &create).await.unwrap();
    let rules = [from("web")];
    let add = AddRules { group, rules: &rules };
    let (first, second) = tokio::join!(edit(&one, "shop", &add), edit(&other, "shop", &add));
    let refused = [first, second].into_iter().filter_map(Result::err).collect::<Vec<_>>();
    let [EditError::SameRule { rule }] = &refused[..] else { panic!("{refused:?}") };
    let rule = *rule;
    assert_eq!(self::rules(&cloud, group).await.len(), 1);
    assert_eq!(one.rule(None, rule).await.unwrap().0, group);
    assert!(one.rule(Some("other"), rule).await.is_err());
    let everybody = ["", "0.0.0.0/0"]
        .map(|prefix| RuleSpec { remote_ip_prefix: prefix.to_owned(), ..RuleSpec::default() });
    let refused = refusal(&one, "shop", &AddRules { group, rules: &everybody }).await;
    assert!(refused.contains("ingress-ipv4-any-any-any-anybody"), "{refused}");
    edit(&one, "shop", &DeleteRule { group, id: rule }).await.unwrap();
    edit(&one, "shop", &add).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_rules_are_one_change() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let create = CreateGroup { spec: &named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let tcp = |port: u32| RuleSpec { protocol: Some(6), port_range_min: Some(port), ..RuleSpec::default() };
    let specs: Vec<RuleSpec> = (1..=3_000).map(tcp).collect();
    let add = AddRules { group, rules: &specs };
    let (made, version) = editor.edit("shop", &author(true), &add).await.unwrap();
    assert!(made.iter().map(|(_, rule)| rule.first_port).eq((1..=3_000).map(Some)));
    assert!(made.is_sorted_by_key(|(id, _)| *id), "people see them in the order in which they were made");
    assert_eq!(rules(&cloud, group).await.len(), 3_000);
    let records = cloud.store.scan(&keys::rules("shop", group), 0, None).await.unwrap().records;
    assert!(records.len() <= 256 && records.iter().all(|record| record.version == version));

    // A rule that goes leaves those in its record as they were.
    let first = made[0].0;
    let is_beside = |id: &Uuid| *id != first && keys::page_of(*id, 0) == keys::page_of(first, 0);
    let beside = made.iter().map(|(id, _)| *id).find(is_beside).unwrap();
    edit(&editor, "shop", &DeleteRule { group, id: beside }).await.unwrap();
    let (_, left) = editor.rule(Some("shop"), first).await.unwrap();
    assert_eq!((left.version, left.record.first_port), (version, Some(1)));
    assert!(editor.rule(Some("shop"), beside).await.is_err());
    assert!(edit(&editor, "shop", &DeleteGroup { id: group, expected: Version::ABSENT }).await.unwrap());
    let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, [keys::project("shop")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_are_added_to_a_group_that_no_commit_could_hold() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let create = CreateGroup { spec: &named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let tcp = |port: u32| RuleSpec {
        protocol: Some(6),
        port_range_min: Some(port),
        description: "x".repeat(250),
        ..RuleSpec::default()
    };
    let specs: Vec<RuleSpec> = (1..=20_000).map(tcp).collect();
    let mut made = Vec::new();
    for rules in specs.chunks(10_000) {
        made.extend(edit(&editor, "shop", &AddRules { group, rules }).await.unwrap());
    }
    for place in [0, 19_999] {
        let (id, again) = (made[place].0, AddRules { group, rules: &specs[place..=place] });
        assert_eq!(editor.rule(Some("shop"), id).await.unwrap().1.record, made[place].1);
        let refused = edit(&editor, "shop", &again).await.unwrap_err();
        assert!(matches!(refused, EditError::SameRule { rule } if rule == id), "{refused}");
        edit(&editor, "shop", &DeleteRule { group, id }).await.unwrap();
        assert!(editor.rule(Some("shop"), id).await.is_err());
        edit(&editor, "shop", &again).await.unwrap();
    }

    // The end of a chain is found when its first record has no rule left.
    let last = made[19_998].0;
    let first = keys::page("shop", group, keys::page_of(last, 0));
    let first = cloud.store.get(&first, Version::ABSENT).await.unwrap().unwrap();
    for id in first.decode::<RulesRecord>().unwrap().rules.into_keys().filter(|id| *id != last) {
        edit(&editor, "shop", &DeleteRule { group, id }).await.unwrap();
    }
    edit(&editor, "shop", &DeleteRule { group, id: last }).await.unwrap();
    while !edit(&editor, "shop", &DeleteGroup { id: group, expected: Version::ABSENT }).await.unwrap() {}
    assert_eq!(cloud.records().await.len(), 1, "only the project is left");
}

/// More than one commit takes, as each rule names another group.
#[tokio::test(flavor = "multi_thread")]
async fn group_with_very_many_rules_is_made_and_deleted() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let offices = AddressGroupSpec { name: Some("offices".to_owned()), ..AddressGroupSpec::default() };
    let (offices, _) = edit(&editor, "shop", &CreateAddressGroup { spec: &offices }).await.unwrap();
    let create = CreateGroup { spec: &named("web"), rules: &[], without_egress: true };
    let (group, _) = edit(&editor, "shop", &create).await.unwrap();
    let rule = |port: u32| RuleSpec {
        protocol: Some(6),
        port_range_min: Some(port),
        remote_address_group: "offices".to_owned(),
        ..RuleSpec::default()
    };
    let too_many = vec![rule(1); 10_001];
    let refused = refusal(&editor, "shop", &AddRules { group, rules: &too_many }).await;
    assert_eq!(refused, "rules: a list of 10001 is not accepted; accepted: at most 10000");
    let many: Vec<RuleSpec> = (1..=901).map(rule).collect();
    for rules in many[..900].chunks(300) {
        let made = edit(&editor, "shop", &AddRules { group, rules }).await.unwrap();
        assert_eq!(made.len(), 300);
    }
    let unused = DeleteAddressGroup { id: offices, expected: Version::ABSENT };
    assert!(refusal(&editor, "shop", &unused).await.starts_with("the address group is in use by rule "));
    let delete = DeleteGroup { id: group, expected: Version::ABSENT };
    assert!(!edit(&editor, "shop", &delete).await.unwrap(), "it takes more than one step");
    let refused = refusal(&editor, "shop", &AddRules { group, rules: &many[900..] }).await;
    assert!(refused.starts_with("the security group is being deleted"), "{refused}");
    while !edit(&editor, "shop", &delete).await.unwrap() {}
    assert_eq!(editor.held("shop").await.unwrap().of(Kind::Rule).0, 0);
    edit(&editor, "shop", &unused).await.unwrap();
    let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, [keys::project("shop")]);
}
