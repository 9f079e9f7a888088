//! Tests of networks and subnets: deletion, validation and sharing.

use prismnet_proto::v1::Limit;

use super::*;
use crate::metadata::records::{BindingRecord, PlugRecord};

#[tokio::test(flavor = "multi_thread")]
async fn delete_racing_with_creates_leaves_no_orphans() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let other_editor = cloud.editor();
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    for round in 0..20 {
        let (id, _) = network(&editor, "shop", &spec, &["10.0.0.0/24"]).await;
        let deletion = async {
            let delete = DeleteNetwork { id, expected: Version::ABSENT };
            while let Err(error) = edit(&editor, "shop", &delete).await {
                assert!(matches!(error, EditError::InUse { .. }), "{round}: {error}");
                let prefix = keys::kind_prefix(Kind::Port, Some("shop"));
                for port in read::list_resources::<PortRecord>(&cloud.store, &prefix).await.unwrap() {
                    let delete = DeletePort { id: port.id, expected: Version::ABSENT };
                    edit(&editor, "shop", &delete).await.unwrap();
                }
            }
        };
        let additions = async {
            let spec = subnet("10.0.1.0/24");
            let _result = edit(&other_editor, "shop", &CreateSubnet { network: id, spec: &spec }).await;
            let mut count = 0;
            while count < 5 && port(&other_editor, "shop", id).await.is_ok() {
                count += 1;
            }
        };
        tokio::join!(deletion, additions);
        let remaining: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
        let groups = ["/prismnet/groups/", "/prismnet/rules/", "/prismnet/names/groups/"];
        let (groups, mut remaining): (Vec<String>, Vec<String>) =
            remaining.into_iter().partition(|key| groups.iter().any(|prefix| key.starts_with(prefix)));
        let owner_keys: Vec<String> =
            groups.iter().filter_map(|key| keys::id_of(key)).map(keys::owner).collect();
        remaining.retain(|key| !owner_keys.contains(key));
        assert_eq!(remaining, [keys::project("shop")], "{round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_change_reports_reason_and_writes_nothing() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    let (id, subnets) = network(&editor, "shop", &spec, &["10.0.0.0/24"]).await;
    let (guest, _) = port(&editor, "shop", id).await.unwrap();
    let before = cloud.records().await;
    let delete = DeleteNetwork { id, expected: Version::ABSENT };
    assert_eq!(edit_error(&editor, "shop", &delete).await, format!("the network is in use by port {guest}"));
    let delete = DeleteSubnet { id: subnets[0].0, expected: Version::ABSENT };
    assert_eq!(edit_error(&editor, "shop", &delete).await, format!("the subnet is in use by port {guest}"));
    let duplicate = CreateNetwork { spec: &spec, subnets: &[] };
    assert_eq!(edit_error(&editor, "shop", &duplicate).await, r#"the project already has a network "web""#);
    let inside = subnet("10.0.0.128/25");
    assert_eq!(
        edit_error(&editor, "shop", &CreateSubnet { network: id, spec: &inside }).await,
        "10.0.0.128/25 overlaps 10.0.0.0/24, which already exists"
    );
    let overlapping = [subnet("10.1.0.0/24"), subnet("10.1.0.0/16")];
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &overlapping };
    assert!(edit_error(&editor, "shop", &create).await.starts_with("10.1.0.0/16 overlaps"));
    let outdated = UpdateNetwork { id, spec: &NetworkSpec::default(), expected: Version(u64::MAX) };
    assert!(edit_error(&editor, "shop", &outdated).await.starts_with("expected_version: "));
    assert!(
        edit_error(&editor, "other", &CreateSubnet { network: id, spec: &inside })
            .await
            .contains("no network")
    );
    assert!(matches!(port(&editor, "other", id).await, Err(EditError::Missing { kind: Kind::Network, .. })));
    assert_eq!(cloud.records().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_subnet_requires_minimum_mtu() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let with_mtu = |mtu| NetworkSpec { mtu: Some(mtu), ..NetworkSpec::default() };
    let (id, _) = network(&editor, "shop", &with_mtu(68), &["10.0.0.0/24"]).await;
    let ipv6 = CreateSubnet { network: id, spec: &subnet("fd00::/64") };
    assert!(
        edit_error(&editor, "shop", &ipv6).await.ends_with("the network's mtu is 68, and IPv6 needs 1280")
    );
    let large = with_mtu(1_280);
    let small = with_mtu(1_279);
    let update = |spec| UpdateNetwork { id, spec, expected: Version::ABSENT };
    edit(&editor, "shop", &update(&large)).await.unwrap();
    edit(&editor, "shop", &ipv6).await.unwrap();
    assert!(edit_error(&editor, "shop", &update(&small)).await.starts_with("mtu: 1279 is not accepted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn neutron_allows_duplicate_names() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("web".to_owned()), ..NetworkSpec::default() };
    let (first, _) = network(&editor, "shop", &spec, &[]).await;
    assert_eq!(editor.resolve_id(Kind::Network, "shop", "web").await.unwrap(), first);
    let (second, _) = network(&editor.as_neutron(), "shop", &spec, &[]).await;
    assert!(matches!(
        editor.resolve_id(Kind::Network, "shop", "web").await,
        Err(EditError::Ambiguous { .. })
    ));
    edit(&editor, "shop", &DeleteNetwork { id: first, expected: Version::ABSENT }).await.unwrap();
    assert_eq!(editor.resolve_id(Kind::Network, "shop", "web").await.unwrap(), second);
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_network_cannot_be_unshared_while_in_use() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { name: Some("lan".to_owned()), shared: Some(true), ..NetworkSpec::default() };
    let (id, subnets) = network(&editor, "office", &spec, &["10.0.0.0/24"]).await;
    assert_eq!(editor.resolve_id(Kind::Network, "shop", "lan").await.unwrap(), id);
    assert_eq!(editor.owning_project(id).await.unwrap().as_deref(), Some("office"));
    assert_eq!(editor.subnet_ids(id).await.unwrap(), [subnets[0].0]);
    let (guest, _) = port(&editor, "shop", id).await.unwrap();
    let delete = DeleteNetwork { id, expected: Version::ABSENT };
    let error = edit_error(&editor, "office", &delete).await;
    assert_eq!(error, "the network is in use by another project's port");
    let delete = DeleteSubnet { id: subnets[0].0, expected: Version::ABSENT };
    let error = edit_error(&editor, "office", &delete).await;
    assert_eq!(error, "the subnet is in use by another project's port");
    let spec = NetworkSpec { shared: Some(false), ..NetworkSpec::default() };
    let update = UpdateNetwork { id, spec: &spec, expected: Version::ABSENT };
    assert!(edit_error(&editor, "office", &update).await.ends_with("by another project's port"));
    edit(&editor, "shop", &DeletePort { id: guest, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "office", &update).await.unwrap();
    assert!(port(&editor, "shop", id).await.is_err());
}

/// Exactly one of the two concurrent changes must succeed.
#[tokio::test(flavor = "multi_thread")]
async fn unsharing_conflicts_with_foreign_port_creation() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let other_editor = cloud.editor();
    let spec = |is_shared| NetworkSpec { shared: Some(is_shared), ..NetworkSpec::default() };
    let (id, _) = network(&editor, "office", &spec(true), &[]).await;
    let shared = spec(true);
    let private = spec(false);
    for round in 0..20 {
        let update = UpdateNetwork { id, spec: &private, expected: Version::ABSENT };
        let (updated, created) =
            tokio::join!(edit(&editor, "office", &update), port(&other_editor, "shop", id));
        assert_ne!(updated.is_ok(), created.is_ok(), "{round}");
        if let Ok((guest, _)) = created {
            edit(&other_editor, "shop", &DeletePort { id: guest, expected: Version::ABSENT }).await.unwrap();
        }
        let update = UpdateNetwork { id, spec: &shared, expected: Version::ABSENT };
        edit(&editor, "office", &update).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn public_name_index_tracks_renames_and_sharing() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = |name: &str, is_shared| NetworkSpec {
        name: Some(name.to_owned()),
        shared: Some(is_shared),
        ..NetworkSpec::default()
    };
    let (id, _) = network(&editor, "office", &spec("lan", false), &[]).await;
    let (other, _) = network(&editor, "office", &spec("lan/2", true), &[]).await;
    assert!(editor.resolve_id(Kind::Network, "shop", "lan").await.is_err());
    assert_eq!(editor.resolve_id(Kind::Network, "shop", "lan/2").await.unwrap(), other);
    for (name, is_shared, visible_name) in [
        ("lan", true, Some("lan")),
        ("hall", true, Some("hall")),
        ("hall", false, None),
        ("lan", true, Some("lan")),
    ] {
        let spec = spec(name, is_shared);
        edit(&editor, "office", &UpdateNetwork { id, spec: &spec, expected: Version::ABSENT }).await.unwrap();
        for name in ["lan", "hall"] {
            let expected = (visible_name == Some(name)).then_some(id);
            assert_eq!(editor.resolve_id(Kind::Network, "shop", name).await.ok(), expected, "{name}");
        }
    }
    assert_eq!(editor.public_network_ids().await.unwrap().len(), 2);
    for id in [id, other] {
        edit(&editor, "office", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    }
    assert!(editor.public_network_ids().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn physical_segment_belongs_to_one_network() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = |vlan| NetworkSpec {
        physical_network: Some("lan".to_owned()),
        vlan_id: Some(vlan),
        ..NetworkSpec::default()
    };
    let (first, _) = network(&editor, "office", &spec(7), &[]).await;
    network(&editor, "office", &spec(0), &[]).await;
    let error = edit_error(&editor, "shop", &CreateNetwork { spec: &spec(7), subnets: &[] }).await;
    assert!(error.starts_with(r#"physical_network: "lan", VLAN 7 is not accepted"#), "{error}");
    edit(&editor, "office", &DeleteNetwork { id: first, expected: Version::ABSENT }).await.unwrap();
    network(&editor, "shop", &spec(7), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bound_port_must_be_unbound_before_moving() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (network, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    let (id, record) = port(&editor, "shop", network).await.unwrap();
    assert!(record.addresses.is_empty(), "there is no subnet");
    let bind_to = |node: &str| {
        let plug = PlugRecord::Tap { device: None, user: 0 };
        PlugPort { id, binding: Some(BindingRecord { machine: node.to_owned(), plug }) }
    };
    let plugged = edit(&editor, "shop", &bind_to("host-1")).await.unwrap();
    let before = cloud.records().await;
    assert_eq!(edit(&editor, "shop", &bind_to("host-1")).await.unwrap(), plugged);
    let error = edit_error(&editor, "shop", &bind_to("host-2")).await;
    assert_eq!(error, "the port is in use by node host-1; unplug it first");
    assert_eq!(cloud.records().await, before);
    edit(&editor, "shop", &PlugPort { id, binding: None }).await.unwrap();
    edit(&editor, "shop", &bind_to("host-2")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn project_is_limited_and_closed() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let limits = [Limit { resource: "network".to_owned(), limit: 1 }];
    edit(&editor, "shop", &LimitProject { limits: &limits }).await.unwrap();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &[] };
    assert!(
        edit_error(&editor, "shop", &create).await.starts_with("the project may have 1 network, and has 1")
    );
    let close = |is_dry_run| CloseProject { is_dry_run };
    assert!(
        edit_error(&editor, "shop", &close(true)).await.ends_with("1 network, which must be deleted first")
    );
    edit(&editor, "shop", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &close(true)).await.unwrap();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    edit(&editor, "shop", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &close(false)).await.unwrap();
    assert!(edit_error(&editor, "shop", &create).await.contains("is being deleted"));
}
