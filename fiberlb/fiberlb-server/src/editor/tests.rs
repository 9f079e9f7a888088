//! Two processes that change the same at once.

use std::time::Duration;

use fiberlb_proto::v1::{ListenerSpec, LoadBalancerSpec, MemberSpec, PoolSpec};
use metadata_store::{EmbeddedStore, MetadataStore as _};
use tempfile::TempDir;

use super::*;
use crate::{
    metadata::{NAMESPACE, keys, records::ListenerRecord},
    quota::QuotaUsage,
};

const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_what_one_deletes_while_another_adds_to_it() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    // Each has queues of its own, as two processes have.
    let [one, other] = [(); 2].map(|()| Editor::new(store.clone(), Vec::new()));
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let named = |name: &str| Some(name.to_owned());
    let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let whole =
        LoadBalancerSpec { name: named("web"), listeners: vec![listener], ..LoadBalancerSpec::default() };
    let member = MemberSpec { address: named("10.0.0.5"), protocol_port: Some(80), ..MemberSpec::default() };
    let pool = PoolSpec { members: vec![member], ..PoolSpec::default() };
    for round in 0..20 {
        let ((id, _), _) = one.edit("shop", &ada, &CreateBalancer { spec: &whole }).await.unwrap();
        let deleted = async {
            let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
            one.edit("shop", &ada, &delete).await.unwrap().0
        };
        let added = async {
            let mut count = 0;
            while count < 5
                && other.edit("shop", &ada, &CreatePool { balancer: id, spec: &pool }).await.is_ok()
            {
                count += 1;
            }
        };
        let (is_gone, ()) = tokio::join!(deleted, added);
        assert!(is_gone, "{round}");
        let left = store.scan(keys::PREFIX, 0, None).await.unwrap().records.into_iter();
        let left: Vec<String> = left.map(|record| record.key).collect();
        assert_eq!(left, [keys::project("shop")], "{round}");
        assert_eq!(one.held("shop").await.unwrap(), QuotaUsage::default());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_newer_processes_know_is_not_left_behind() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let (editor, ada) =
        (Editor::new(store.clone(), Vec::new()), Author { name: "ada".to_owned(), is_operator: true });
    let listener = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let whole = LoadBalancerSpec { listeners: vec![listener], ..LoadBalancerSpec::default() };
    let ((id, _), _) = editor.edit("shop", &ada, &CreateBalancer { spec: &whole }).await.unwrap();
    let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
    let listener = editor.objects::<ListenerRecord>(Kind::Listener, "shop").await.unwrap().remove(0).id;
    for (used, word) in [(id, "load balancer"), (listener, "listener")] {
        let policy = format!("{}policies/p", keys::uses(used));
        let version = store.create(&policy, "{}".into()).await.unwrap();
        let refused = editor.edit("shop", &ada, &delete).await.unwrap_err().to_string();
        assert_eq!(refused, format!("the {word} is in use by policies p"));
        store.compare_and_delete(&policy, version).await.unwrap();
    }
    assert!(editor.edit("shop", &ada, &delete).await.unwrap().0);
}

/// Whoever deletes a pool goes by the project's record, and would leave the new member behind.
#[tokio::test(flavor = "multi_thread")]
async fn member_in_place_of_another_changes_the_record_of_the_project() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let (editor, ada) =
        (Editor::new(store.clone(), Vec::new()), Author { name: "ada".to_owned(), is_operator: true });
    let member = |address: &str| MemberSpec {
        address: Some(address.to_owned()),
        protocol_port: Some(80),
        ..MemberSpec::default()
    };
    let whole = LoadBalancerSpec::default();
    let ((balancer, _), _) = editor.edit("shop", &ada, &CreateBalancer { spec: &whole }).await.unwrap();
    let spec = PoolSpec { members: vec![member("10.0.0.5")], ..PoolSpec::default() };
    let ((pool, _), _) = editor.edit("shop", &ada, &CreatePool { balancer, spec: &spec }).await.unwrap();
    let (key, specs) = (keys::project("shop"), [member("10.0.0.6")]);
    let before = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
    let change = ReplaceMembers { pool, specs: &specs, is_additive: false };
    let ((), version) = editor.edit("shop", &ada, &change).await.unwrap();
    let after = store.get(&key, Version::ABSENT).await.unwrap().unwrap();
    assert_eq!((after.version, after.value), (version, before.value));
}

/// More than one commit takes. Between the first and the last one, others get their turn.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_new_comes_to_what_is_deleted_piece_by_piece() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    let [one, other] = [(); 2].map(|()| Editor::new(store.clone(), Vec::new()));
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let ((id, _), _) =
        one.edit("shop", &ada, &CreateBalancer { spec: &LoadBalancerSpec::default() }).await.unwrap();
    let member = |last: usize| MemberSpec {
        address: Some(format!("10.0.{}.{}", last / 200, last % 200)),
        protocol_port: Some(80),
        ..MemberSpec::default()
    };
    let whole = PoolSpec { members: (0..400).map(member).collect(), ..PoolSpec::default() };
    let mut pool = id;
    for _ in 0..2 {
        ((pool, _), _) = one.edit("shop", &ada, &CreatePool { balancer: id, spec: &whole }).await.unwrap();
    }

    let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
    assert!(!one.edit("shop", &ada, &delete).await.unwrap().0, "it takes more than one step");
    let (listener, new) = (ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() }, member(500));
    let refused = [
        other.edit("shop", &ada, &CreatePool { balancer: id, spec: &PoolSpec::default() }).await.err(),
        other.edit("shop", &ada, &CreateListener { balancer: id, spec: &listener, pool: None }).await.err(),
        other.edit("shop", &ada, &CreateMember { pool, spec: &new }).await.err(),
        other
            .edit(
                "shop",
                &ada,
                &ReplaceMembers { pool, specs: std::slice::from_ref(&new), is_additive: true },
            )
            .await
            .err(),
    ];
    for refused in refused {
        let why = refused.map(|error| error.to_string()).unwrap_or_default();
        assert!(why.starts_with("the load balancer is being deleted"), "{why:?}");
    }
    while !one.edit("shop", &ada, &delete).await.unwrap().0 {}
    assert_eq!(one.held("shop").await.unwrap(), QuotaUsage::default());
}
