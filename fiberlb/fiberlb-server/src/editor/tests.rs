//! Tests of changes that are concurrent or span several resources.

use std::time::Duration;

use fiberlb_proto::v1::{
    ListenerProtocol, ListenerSpec, LoadBalancerSpec, MemberSpec, PolicySpec, PoolProtocol, PoolSpec,
};
use metadata_store::{EmbeddedStore, MetadataStore as _};
use tempfile::TempDir;

use super::*;
use crate::{
    metadata::{NAMESPACE, keys, records::ListenerRecord},
    quota::QuotaUsage,
};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn temporary_store() -> (TempDir, ServiceStore) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    (dir, ServiceStore::over(Arc::new(store)))
}

#[tokio::test(flavor = "multi_thread")]
async fn cascade_delete_leaves_no_orphans_despite_concurrent_creates() {
    let (_dir, store) = temporary_store().await;
    // Separate editors have separate queues, like two processes.
    let editor = Editor::new(store.clone(), Vec::new());
    let other_editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let named = |name: &str| Some(name.to_owned());
    let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let balancer_spec =
        LoadBalancerSpec { name: named("web"), listeners: vec![listener], ..LoadBalancerSpec::default() };
    let member = MemberSpec { address: named("10.0.0.5"), protocol_port: Some(80), ..MemberSpec::default() };
    let pool = PoolSpec { members: vec![member], ..PoolSpec::default() };
    for round in 0..20 {
        let ((id, _), _) = editor.edit("shop", &ada, &CreateBalancer { spec: &balancer_spec }).await.unwrap();
        let deletion = async {
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            editor.edit("shop", &ada, &delete).await.unwrap().0
        };
        let additions = async {
            let mut count = 0;
            while count < 5
                && other_editor.edit("shop", &ada, &CreatePool { balancer: id, spec: &pool }).await.is_ok()
            {
                count += 1;
            }
        };
        let (is_deleted, ()) = tokio::join!(deletion, additions);
        assert!(is_deleted, "{round}");
        let remaining = store.scan(keys::PREFIX, 0, None).await.unwrap().records.into_iter();
        let remaining: Vec<String> = remaining.map(|record| record.key).collect();
        assert_eq!(remaining, [keys::project("shop")], "{round}");
        assert_eq!(editor.quota_usage("shop").await.unwrap(), QuotaUsage::default());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dependent_of_unknown_kind_blocks_deletion() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let balancer_spec = LoadBalancerSpec { listeners: vec![listener], ..LoadBalancerSpec::default() };
    let ((id, _), _) = editor.edit("shop", &ada, &CreateBalancer { spec: &balancer_spec }).await.unwrap();
    let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
    let listener = editor.objects::<ListenerRecord>(Kind::Listener, "shop").await.unwrap().remove(0).id;
    for (resource, kind) in [(id, "load balancer"), (listener, "listener")] {
        let policy = format!("{}policies/p", keys::uses(resource));
        let version = store.create(&policy, "{}".into()).await.unwrap();
        let error = editor.edit("shop", &ada, &delete).await.unwrap_err().to_string();
        assert_eq!(error, format!("the {kind} is in use by policies p"));
        store.compare_and_delete(&policy, version).await.unwrap();
    }
    assert!(editor.edit("shop", &ada, &delete).await.unwrap().0);
}

/// A concurrent pool deletion detects changes through the project's record, and would otherwise orphan the
/// new member.
#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_member_bumps_project_record_version() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let member = |address: &str| MemberSpec {
        address: Some(address.to_owned()),
        protocol_port: Some(80),
        ..MemberSpec::default()
    };
    let balancer_spec = LoadBalancerSpec::default();
    let ((balancer, _), _) =
        editor.edit("shop", &ada, &CreateBalancer { spec: &balancer_spec }).await.unwrap();
    let spec = PoolSpec { members: vec![member("10.0.0.5")], ..PoolSpec::default() };
    let ((pool, _), _) = editor.edit("shop", &ada, &CreatePool { balancer, spec: &spec }).await.unwrap();
    let key = keys::project("shop");
    let specs = [member("10.0.0.6")];
    let before = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
    let change = ReplaceMembers { pool, specs: &specs, is_additive: false };
    let ((), version) = editor.edit("shop", &ada, &change).await.unwrap();
    let after = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
    assert_eq!(after.version, version);
    assert_eq!(after.value, before.value);
}

/// The deletion needs several commits, and other changes can run between them.
#[tokio::test(flavor = "multi_thread")]
async fn partly_deleted_load_balancer_rejects_new_children() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store.clone(), Vec::new());
    let other_editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let ((id, _), _) =
        editor.edit("shop", &ada, &CreateBalancer { spec: &LoadBalancerSpec::default() }).await.unwrap();
    let member = |index: usize| MemberSpec {
        address: Some(format!("10.0.{}.{}", index / 200, index % 200)),
        protocol_port: Some(80),
        ..MemberSpec::default()
    };
    let pool_spec = PoolSpec { members: (0..400).map(member).collect(), ..PoolSpec::default() };
    let mut pool = id;
    for _ in 0..2 {
        ((pool, _), _) =
            editor.edit("shop", &ada, &CreatePool { balancer: id, spec: &pool_spec }).await.unwrap();
    }

    let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
    assert!(!editor.edit("shop", &ada, &delete).await.unwrap().0, "the deletion needs several commits");
    let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let new_member = member(500);
    let replace = ReplaceMembers { pool, specs: std::slice::from_ref(&new_member), is_additive: true };
    let errors = [
        other_editor.edit("shop", &ada, &CreatePool { balancer: id, spec: &PoolSpec::default() }).await.err(),
        other_editor
            .edit("shop", &ada, &CreateListener { balancer: id, spec: &listener, pool: None })
            .await
            .err(),
        other_editor.edit("shop", &ada, &CreateMember { pool, spec: &new_member }).await.err(),
        other_editor.edit("shop", &ada, &replace).await.err(),
    ];
    for error in errors {
        let message = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(message.starts_with("the load balancer is being deleted"), "{message:?}");
    }
    while !editor.edit("shop", &ada, &delete).await.unwrap().0 {}
    assert_eq!(editor.quota_usage("shop").await.unwrap(), QuotaUsage::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_reject_load_balancer_as_its_own_member() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store, Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let address = Some("10.0.0.200".to_owned());
    let listeners = vec![ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() }];
    let balancer =
        LoadBalancerSpec { vip_address: address.clone(), listeners, ..LoadBalancerSpec::default() };
    editor.edit("shop", &ada, &CreateBalancer { spec: &balancer }).await.unwrap();
    let listener = editor.objects::<ListenerRecord>(Kind::Listener, "shop").await.unwrap().remove(0).id;
    let members = vec![MemberSpec { address, protocol_port: Some(80), ..MemberSpec::default() }];
    let looping = PoolSpec { members, ..PoolSpec::default() };

    let create = CreateDefaultPool { listener, spec: &looping };
    let error = editor.edit("shop", &ada, &create).await.unwrap_err();
    assert!(error.to_string().ends_with("this is the load balancer itself"), "{error}");

    let create = CreateDefaultPool { listener, spec: &PoolSpec::default() };
    let ((pool, _), _) = editor.edit("shop", &ada, &create).await.unwrap();
    let replace = ReplaceMembers { pool, specs: &looping.members, is_additive: false };
    let error = editor.edit("shop", &ada, &replace).await.unwrap_err();
    assert!(error.to_string().ends_with("this is the load balancer itself"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_rejects_pool_that_has_it_as_member() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store, Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let address = Some("10.0.0.200".to_owned());
    let protocol = ListenerProtocol::Http.into();
    let on_port = |port| ListenerSpec { protocol, protocol_port: Some(port), ..ListenerSpec::default() };
    let spec = LoadBalancerSpec {
        vip_address: address.clone(),
        listeners: vec![on_port(80)],
        ..LoadBalancerSpec::default()
    };
    editor.edit("shop", &ada, &CreateBalancer { spec: &spec }).await.unwrap();
    let listener = editor.objects::<ListenerRecord>(Kind::Listener, "shop").await.unwrap().remove(0);
    let balancer = listener.record.balancer;
    let member =
        |port| MemberSpec { address: address.clone(), protocol_port: Some(port), ..MemberSpec::default() };
    let spec = PoolSpec {
        protocol: PoolProtocol::Http.into(),
        members: vec![member(80), member(81)],
        ..PoolSpec::default()
    };
    let ((pool, _), _) = editor.edit("shop", &ada, &CreatePool { balancer, spec: &spec }).await.unwrap();

    let create = CreateListener { balancer, spec: &on_port(81), pool: Some(pool) };
    let spec = ListenerSpec { default_pool: Some(pool.to_string()), ..ListenerSpec::default() };
    let update =
        UpdateListener { id: listener.id, spec: &spec, pool: Some(pool), expected: listener.version };
    let spec = PolicySpec { redirect_pool: Some(pool.to_string()), ..PolicySpec::default() };
    let route = CreatePolicy { listener: listener.id, spec: &spec };
    let errors = [
        editor.edit("shop", &ada, &create).await.unwrap_err(),
        editor.edit("shop", &ada, &update).await.unwrap_err(),
        editor.edit("shop", &ada, &route).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().ends_with("which is the listener itself"), "{error}");
    }

    let other_port = CreateListener { balancer, spec: &on_port(82), pool: Some(pool) };
    editor.edit("shop", &ada, &other_port).await.unwrap();
}
