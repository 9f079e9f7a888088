//! The default access policy, and the limits on external and shared networks.

use metadata_store::Commit;
use photon_runtime::feature_level::FeatureGate;
use prismnet_proto::v1::{Limit, Texts};

use super::*;

async fn delete_key(cloud: &Cloud, key: &str) {
    let record = cloud.store.get(key, Version::ABSENT).await.unwrap().unwrap();
    cloud.store.commit(Commit::delete(key, record.version)).await.unwrap();
}

#[tokio::test]
async fn only_a_new_cloud_starts_closed() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    assert!(editor.access().await.unwrap().1.policy.is_closed);

    delete_key(&cloud, keys::ACCESS).await;
    network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    assert!(!editor.access().await.unwrap().1.policy.is_closed);
}

#[tokio::test]
async fn address_budget_is_half_the_pool_or_prior_usage() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let spec = NetworkSpec { shared: Some(true), ..NetworkSpec::default() };
    let (lan, _) = network(&editor, "default", &spec, &["192.0.2.0/29"]).await;
    for _ in 0..3 {
        port(&editor, "shop", lan).await.unwrap();
    }
    assert!(matches!(port(&editor, "shop", lan).await, Err(EditError::AddressBudget { used: 3, .. })));

    let limits = [Limit { resource: "external_address".to_owned(), limit: 4 }];
    edit(&editor, "shop", &LimitProject { limits: &limits }).await.unwrap();
    let (id, _) = port(&editor, "shop", lan).await.unwrap();
    // This leaves the state of an upgraded cloud: usage above the default, and no budget record.
    delete_key(&cloud, &keys::budgets("shop")).await;
    edit(&editor, "shop", &DeletePort { id, expected: Version::ABSENT }).await.unwrap();
    port(&editor, "shop", lan).await.unwrap();
    assert!(matches!(port(&editor, "shop", lan).await, Err(EditError::AddressBudget { used: 4, .. })));
    port(&editor, "bank", lan).await.unwrap();
}

#[tokio::test]
async fn shared_network_admits_only_listed_projects() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let only = |project: &str| NetworkSpec {
        shared: Some(true),
        allowed_projects: Some(Texts { texts: vec![project.to_owned()] }),
        ..NetworkSpec::default()
    };
    let (id, _) = network(&editor, "default", &only("shop"), &["192.0.2.0/24"]).await;
    port(&editor, "shop", id).await.unwrap();
    assert!(matches!(port(&editor, "bank", id).await, Err(EditError::Invalid(_))));

    let expected = Version::ABSENT;
    let error = edit_error(&editor, "default", &UpdateNetwork { id, spec: &only("bank"), expected }).await;
    assert_eq!(error, "the network is in use by project shop");
    edit(&editor, "default", &UpdateNetwork { id, spec: &only("*"), expected }).await.unwrap();
    port(&editor, "bank", id).await.unwrap();
}

#[tokio::test]
async fn member_cannot_interrupt_the_other_projects_of_a_shared_network() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let shared = NetworkSpec { shared: Some(true), ..NetworkSpec::default() };
    let (id, subnets) = network(&editor, "default", &shared, &["192.0.2.0/24"]).await;
    let (guest, _) = port(&editor, "shop", id).await.unwrap();
    let expected = Version::ABSENT;
    let member = author(false);
    let off = NetworkSpec { admin_state_up: Some(false), ..NetworkSpec::default() };
    let switch_off = UpdateNetwork { id, spec: &off, expected };
    let no_dhcp = SubnetSpec { dhcp: Some(false), ..SubnetSpec::default() };
    let end_dhcp = UpdateSubnet { id: subnets[0].0, spec: &no_dhcp, expected };

    assert!(matches!(editor.edit("default", &member, &switch_off).await, Err(EditError::Conflict(_))));
    assert!(matches!(editor.edit("default", &member, &end_dhcp).await, Err(EditError::Conflict(_))));

    edit(&editor, "default", &end_dhcp).await.unwrap();
    edit(&editor, "shop", &DeletePort { id: guest, expected }).await.unwrap();
    editor.edit("default", &member, &switch_off).await.unwrap();
}

#[tokio::test]
async fn default_budgets_wait_for_the_upgrade_and_spare_existing_projects() {
    let cloud = Cloud::new().await;
    let gate = FeatureGate::closed();
    let editor = cloud.editor().with_gate(gate.clone());
    let spec = NetworkSpec { shared: Some(true), ..NetworkSpec::default() };
    let (lan, _) = network(&editor, "default", &spec, &["192.0.2.0/29"]).await;
    assert!(!editor.is_legacy("default").await.unwrap());

    delete_key(&cloud, keys::ACCESS).await;
    for _ in 0..4 {
        port(&editor, "shop", lan).await.unwrap();
    }
    assert!(editor.is_legacy("bank").await.unwrap());

    gate.force_open();
    editor.clone().activate_budgets(gate.clone()).await;
    assert!(matches!(port(&editor, "shop", lan).await, Err(EditError::AddressBudget { used: 4, .. })));
    port(&editor, "bank", lan).await.unwrap();
    editor.clone().activate_budgets(gate).await;
    for (project, is_legacy) in [("default", true), ("shop", true), ("bank", false)] {
        assert_eq!(editor.is_legacy(project).await.unwrap(), is_legacy, "{project}");
    }
    assert!(!editor.access().await.unwrap().1.policy.is_closed);
}

#[tokio::test]
async fn storage_servers_of_an_upgraded_cloud_stay_open_until_closed() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    network(&editor, "shop", &NetworkSpec::default(), &[]).await;
    assert!(editor.access().await.unwrap().1.policy.is_storage_closed());

    // The policy as version 0.3 stored it.
    let (version, _) = editor.access().await.unwrap();
    let old = r#"{"is_closed":true,"exceptions":[],"blocked":[],"legacy_projects":[]}"#;
    let old: crate::metadata::isolation::AccessRecord = serde_json::from_str(old).unwrap();
    cloud.store.compare_and_set(keys::ACCESS, version, metadata_store::encode(&old).unwrap()).await.unwrap();
    let servers = [("nas".to_owned(), ["10.0.0.9".parse().unwrap()].into())].into();
    editor.set_backup_servers("plasmavmc", servers).await.unwrap();
    let (_, state) = editor.access().await.unwrap();
    assert_eq!(state.storage_servers().len(), 1);
    assert!(!state.policy.is_storage_closed());

    let close = UpdateAccess { closes_storage: Some(true), ..UpdateAccess::default() };
    edit(&editor, "default", &close).await.unwrap();
    assert!(editor.access().await.unwrap().1.policy.is_storage_closed());

    let uplink = Some(("unknown".to_owned(), ["eth0".to_owned()].into()));
    let error = edit_error(&editor, "default", &UpdateAccess { uplink, ..UpdateAccess::default() }).await;
    assert!(error.starts_with("uplink.node"), "{error}");
}
