//! Networks and their subnets: what stays, what goes, and whose they are.

use prismnet_proto::v1::Limit;

use super::*;
use crate::metadata::records::{BindingRecord, PlugRecord};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_what_one_deletes_while_another_adds_to_it() {
    let cloud = Cloud::new().await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    for round in 0..20 {
        let (id, _) = network(&one, "shop", &spec, &["10.0.0.0/24"]).await;
        let deleted = async {
            let delete = DeleteNetwork { id, expected: Version::ABSENT };
            while let Err(error) = edit(&one, "shop", &delete).await {
                assert!(matches!(error, EditError::InUse { .. }), "{round}: {error}");
                let prefix = keys::all(Kind::Port, Some("shop"));
                for port in read::all::<PortRecord>(&cloud.store, &prefix).await.unwrap() {
                    let delete = DeletePort { id: port.id, expected: Version::ABSENT };
                    edit(&one, "shop", &delete).await.unwrap();
                }
            }
        };
        let added = async {
            let spec = subnet("10.0.1.0/24");
            let _any = edit(&other, "shop", &CreateSubnet { network: id, spec: &spec }).await;
            let mut count = 0;
            while count < 5 && port(&other, "shop", id).await.is_ok() {
                count += 1;
            }
        };
        tokio::join!(deleted, added);
        let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
        let groups = ["/prismnet/groups/", "/prismnet/rules/", "/prismnet/names/groups/"];
        let (groups, mut left): (Vec<String>, Vec<String>) =
            left.into_iter().partition(|key| groups.iter().any(|prefix| key.starts_with(prefix)));
        let homes: Vec<String> = groups.iter().filter_map(|key| keys::id_of(key)).map(keys::home).collect();
        left.retain(|key| !homes.contains(key));
        assert_eq!(left, [keys::project("shop")], "{round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_says_why_and_changes_nothing() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    let (id, subnets) = network(&editor, "shop", &spec, &["10.0.0.0/24"]).await;
    let (guest, _) = port(&editor, "shop", id).await.unwrap();
    let before = cloud.records().await;
    let delete = DeleteNetwork { id, expected: Version::ABSENT };
    assert_eq!(refusal(&editor, "shop", &delete).await, format!("the network is in use by port {guest}"));
    let delete = DeleteSubnet { id: subnets[0].0, expected: Version::ABSENT };
    assert_eq!(refusal(&editor, "shop", &delete).await, format!("the subnet is in use by port {guest}"));
    let again = CreateNetwork { spec: &spec, subnets: &[] };
    assert_eq!(refusal(&editor, "shop", &again).await, r#"the project already has a network "web""#);
    let inside = subnet("10.0.0.128/25");
    assert_eq!(
        refusal(&editor, "shop", &CreateSubnet { network: id, spec: &inside }).await,
        "10.0.0.128/25 overlaps 10.0.0.0/24, which already exists"
    );
    let twice = [subnet("10.1.0.0/24"), subnet("10.1.0.0/16")];
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &twice };
    assert!(refusal(&editor, "shop", &create).await.starts_with("10.1.0.0/16 overlaps"));
    let outdated = UpdateNetwork { id, spec: &NetworkSpec::default(), expected: Version(u64::MAX) };
    assert!(refusal(&editor, "shop", &outdated).await.starts_with("expected_version: "));
    assert!(
        refusal(&editor, "other", &CreateSubnet { network: id, spec: &inside }).await.contains("no network")
    );
    assert!(matches!(port(&editor, "other", id).await, Err(EditError::Missing { kind: Kind::Network, .. })));
    assert_eq!(cloud.records().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn packets_are_as_small_as_the_subnets_allow() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let with = |mtu| NetworkSpec { mtu: Some(mtu), ..NetworkSpec::default() };
    let (id, _) = network(&editor, "shop", &with(68), &["10.0.0.0/24"]).await;
    let ipv6 = CreateSubnet { network: id, spec: &subnet("fd00::/64") };
    assert!(refusal(&editor, "shop", &ipv6).await.ends_with("the network's mtu is 68, and IPv6 needs 1280"));
    let [large, small] = [1_280, 1_279].map(with);
    let update = |spec| UpdateNetwork { id, spec, expected: Version::ABSENT };
    edit(&editor, "shop", &update(&large)).await.unwrap();
    edit(&editor, "shop", &ipv6).await.unwrap();
    assert!(refusal(&editor, "shop", &update(&small)).await.starts_with("mtu: 1279 is not accepted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn names_may_repeat_where_the_protocol_lets_them() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    let (first, _) = network(&editor, "shop", &spec, &[]).await;
    assert_eq!(editor.id(Kind::Network, "shop", "web").await.unwrap(), first);
    let (second, _) = network(&editor.as_neutron(), "shop", &spec, &[]).await;
    assert!(matches!(editor.id(Kind::Network, "shop", "web").await, Err(EditError::Ambiguous { .. })));
    edit(&editor, "shop", &DeleteNetwork { id: first, expected: Version::ABSENT }).await.unwrap();
    assert_eq!(editor.id(Kind::Network, "shop", "web").await.unwrap(), second);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_network_is_found_by_all_and_stays_shared_while_they_need_it() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("lan".to_owned()), shared: Some(true), ..NetworkSpec::default() };
    let (id, subnets) = network(&editor, "office", &spec, &["10.0.0.0/24"]).await;
    assert_eq!(editor.id(Kind::Network, "shop", "lan").await.unwrap(), id);
    assert_eq!(editor.home(id).await.unwrap().as_deref(), Some("office"));
    assert_eq!(editor.of_network(id).await.unwrap(), [subnets[0].0]);
    let (guest, _) = port(&editor, "shop", id).await.unwrap();
    let delete = DeleteNetwork { id, expected: Version::ABSENT };
    let refused = refusal(&editor, "office", &delete).await;
    assert_eq!(refused, "the network is in use by another project's port");
    let delete = DeleteSubnet { id: subnets[0].0, expected: Version::ABSENT };
    let refused = refusal(&editor, "office", &delete).await;
    assert_eq!(refused, "the subnet is in use by another project's port");
    let spec = NetworkSpec { shared: Some(false), ..NetworkSpec::default() };
    let update = UpdateNetwork { id, spec: &spec, expected: Version::ABSENT };
    assert!(refusal(&editor, "office", &update).await.ends_with("by another project's port"));
    edit(&editor, "shop", &DeletePort { id: guest, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "office", &update).await.unwrap();
    assert!(port(&editor, "shop", id).await.is_err());
}

/// Either the port comes first, and the network stays shared, or there is no port.
#[tokio::test(flavor = "multi_thread")]
async fn no_port_comes_to_a_network_that_stops_being_shared() {
    let cloud = Cloud::new().await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    let spec = |is_shared| NetworkSpec { shared: Some(is_shared), ..NetworkSpec::default() };
    let (id, _) = network(&one, "office", &spec(true), &[]).await;
    let [shared, own] = [true, false].map(spec);
    for round in 0..20 {
        let update = UpdateNetwork { id, spec: &own, expected: Version::ABSENT };
        let (updated, made) = tokio::join!(edit(&one, "office", &update), port(&other, "shop", id));
        assert_ne!(updated.is_ok(), made.is_ok(), "{round}");
        if let Ok((guest, _)) = made {
            edit(&other, "shop", &DeletePort { id: guest, expected: Version::ABSENT }).await.unwrap();
        }
        let update = UpdateNetwork { id, spec: &shared, expected: Version::ABSENT };
        edit(&one, "office", &update).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_network_is_found_by_the_name_that_it_has() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = |name: &str, is_shared| NetworkSpec {
        name: Some(name.to_owned()),
        shared: Some(is_shared),
        ..NetworkSpec::default()
    };
    let (id, _) = network(&editor, "office", &spec("lan", false), &[]).await;
    let (other, _) = network(&editor, "office", &spec("lan/2", true), &[]).await;
    assert!(editor.id(Kind::Network, "shop", "lan").await.is_err());
    assert_eq!(editor.id(Kind::Network, "shop", "lan/2").await.unwrap(), other);
    for (name, is_shared, found) in [
        ("lan", true, Some("lan")),
        ("hall", true, Some("hall")),
        ("hall", false, None),
        ("lan", true, Some("lan")),
    ] {
        let spec = spec(name, is_shared);
        edit(&editor, "office", &UpdateNetwork { id, spec: &spec, expected: Version::ABSENT }).await.unwrap();
        for name in ["lan", "hall"] {
            let expected = (found == Some(name)).then_some(id);
            assert_eq!(editor.id(Kind::Network, "shop", name).await.ok(), expected, "{name}");
        }
    }
    assert_eq!(editor.open_networks().await.unwrap().len(), 2);
    for id in [id, other] {
        edit(&editor, "office", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    }
    assert!(editor.open_networks().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn part_of_a_physical_network_is_one_network() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = |vlan| NetworkSpec {
        physical_network: Some("lan".to_owned()),
        vlan_id: Some(vlan),
        ..NetworkSpec::default()
    };
    let (first, _) = network(&editor, "office", &spec(7), &[]).await;
    network(&editor, "office", &spec(0), &[]).await;
    let refused = refusal(&editor, "shop", &CreateNetwork { spec: &spec(7), subnets: &[] }).await;
    assert!(refused.starts_with(r#"physical_network: "lan", VLAN 7 is not accepted"#), "{refused}");
    edit(&editor, "office", &DeleteNetwork { id: first, expected: Version::ABSENT }).await.unwrap();
    network(&editor, "shop", &spec(7), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn port_is_plugged_in_at_one_place() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (network, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    let (id, record) = port(&editor, "shop", network).await.unwrap();
    assert!(record.addresses.is_empty(), "there is no subnet");
    let at = |machine: &str| {
        let plug = PlugRecord::Tap { device: None, user: 0 };
        PlugPort { id, binding: Some(BindingRecord { machine: machine.to_owned(), plug }) }
    };
    let plugged = edit(&editor, "shop", &at("host-1")).await.unwrap();
    let before = cloud.records().await;
    assert_eq!(edit(&editor, "shop", &at("host-1")).await.unwrap(), plugged);
    let refused = refusal(&editor, "shop", &at("host-2")).await;
    assert_eq!(refused, "the port is in use by machine host-1; unplug it first");
    assert_eq!(cloud.records().await, before);
    edit(&editor, "shop", &PlugPort { id, binding: None }).await.unwrap();
    edit(&editor, "shop", &at("host-2")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn project_is_limited_and_closed() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let limits = [Limit { resource: "network".to_owned(), limit: 1 }];
    edit(&editor, "shop", &LimitProject { limits: &limits }).await.unwrap();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &[] };
    assert!(refusal(&editor, "shop", &create).await.starts_with("the project may have 1 network, and has 1"));
    let close = |is_trial| CloseProject { is_trial };
    assert!(refusal(&editor, "shop", &close(true)).await.ends_with("1 network, which must be deleted first"));
    edit(&editor, "shop", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &close(true)).await.unwrap();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    edit(&editor, "shop", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &close(false)).await.unwrap();
    assert!(refusal(&editor, "shop", &create).await.contains("is being deleted"));
}
