//! Tests of changes that are concurrent or span several resources.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use fiberlb_proto::v1::{
    ListenerProtocol, ListenerSpec, LoadBalancerSpec, MemberSpec, PolicySpec, PoolProtocol, PoolSpec,
};
use metadata_store::{EmbeddedStore, MetadataStore as _};
use tempfile::TempDir;
use tokio::{sync::Barrier, time::timeout};

use super::*;
use crate::{
    metadata::{
        NAMESPACE, keys,
        networks::HostRecord,
        records::{ListenerRecord, PoolRecord},
    },
    quota::QuotaUsage,
};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn temporary_store() -> (TempDir, ServiceStore) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    (dir, ServiceStore::over(Arc::new(store)))
}

/// A change whose first attempt pauses between its reads and its commit.
struct Paused<'a, C> {
    change: &'a C,
    attempts: AtomicUsize,
    /// Passed twice: when the pause starts, and when it ends.
    barrier: Barrier,
}

impl<C: Change> Change for Paused<'_, C> {
    type Output = C::Output;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<C::Output, EditError> {
        let is_first_attempt = self.attempts.fetch_add(1, Ordering::Relaxed) == 0;
        let output = Box::pin(self.change.decide(transaction)).await?;
        if is_first_attempt {
            self.barrier.wait().await;
            self.barrier.wait().await;
        }
        Ok(output)
    }
}

/// Commits `rival` between the reads and the commit of `change`, and returns the result of `change`.
async fn overlap<C: Change>(
    store: &ServiceStore,
    change: &C,
    rival: &impl Change,
) -> Result<C::Output, EditError> {
    // Separate editors have separate queues, like two processes.
    let editor = Editor::new(store.clone(), Vec::new());
    let rival_editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let paused = Paused { change, attempts: AtomicUsize::new(0), barrier: Barrier::new(2) };
    let commit_rival = async {
        timeout(TIMEOUT, paused.barrier.wait()).await.expect("the first attempt should succeed");
        rival_editor.edit("shop", &ada, rival).await.unwrap();
        paused.barrier.wait().await;
    };

    let (result, ()) = tokio::join!(editor.edit("shop", &ada, &paused), commit_rival);

    assert!(paused.attempts.into_inner() > 1, "the first commit should conflict with the rival's");
    result.map(|(output, _)| output)
}

/// Which of two overlapping changes commits first.
#[derive(Debug, Clone, Copy)]
enum Winner {
    Creation,
    Deletion,
}

/// Overlaps the deletion of a load balancer with `create`, and checks that nothing of either remains.
async fn assert_no_orphans(store: &ServiceStore, balancer: Uuid, create: &impl Change, winner: Winner) {
    let delete = DeleteBalancer { id: balancer, expected: Version::ABSENT, cascades: true };
    match winner {
        Winner::Creation => assert!(overlap(store, &delete, create).await.unwrap()),
        Winner::Deletion => {
            let error = overlap(store, create, &delete).await.err();
            assert!(matches!(error, Some(EditError::NotFound { .. })), "{error:?}");
        }
    }
    let remaining = store.scan(keys::PREFIX, 0, None).await.unwrap().records.into_iter();
    let remaining: Vec<String> = remaining.map(|record| record.key).collect();
    assert_eq!(remaining, [keys::project("shop")], "{winner:?}");
    let editor = Editor::new(store.clone(), Vec::new());
    assert_eq!(editor.quota_usage("shop").await.unwrap(), QuotaUsage::default(), "{winner:?}");
}

/// Returns the IDs of a new load balancer with a listener, and of its empty pool.
async fn create_balancer_with_pool(editor: &Editor) -> (Uuid, Uuid) {
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let listeners = vec![ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() }];
    let spec = LoadBalancerSpec { name: Some("web".to_owned()), listeners, ..LoadBalancerSpec::default() };
    let ((balancer, _), _) = editor.edit("shop", &ada, &CreateBalancer { spec: &spec }).await.unwrap();
    let create = CreatePool { balancer, spec: &PoolSpec::default() };
    let ((pool, _), _) = editor.edit("shop", &ada, &create).await.unwrap();
    (balancer, pool)
}

#[tokio::test(flavor = "multi_thread")]
async fn cascade_delete_leaves_no_orphans_despite_concurrent_creates() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store.clone(), Vec::new());
    let listener_spec = ListenerSpec { protocol_port: Some(81), ..ListenerSpec::default() };
    let address = Some("10.0.0.5".to_owned());
    let member_spec = MemberSpec { address, protocol_port: Some(80), ..MemberSpec::default() };
    let pool_spec = PoolSpec { members: vec![member_spec.clone()], ..PoolSpec::default() };

    for winner in [Winner::Creation, Winner::Deletion] {
        let (balancer, _) = create_balancer_with_pool(&editor).await;
        let create = CreatePool { balancer, spec: &pool_spec };
        assert_no_orphans(&store, balancer, &create, winner).await;

        let (balancer, _) = create_balancer_with_pool(&editor).await;
        let create = CreateListener { balancer, spec: &listener_spec, pool: None };
        assert_no_orphans(&store, balancer, &create, winner).await;

        let (balancer, pool) = create_balancer_with_pool(&editor).await;
        let create = CreateMember { pool, spec: &member_spec };
        assert_no_orphans(&store, balancer, &create, winner).await;
    }
}

/// Stores a host name in a pool without resolving it.
struct StoreHost<'a> {
    pool: Uuid,
    host: &'a HostRecord,
}

impl Change for StoreHost<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        record.hosts.push(self.host.clone());
        let key = keys::object(Kind::Pool, transaction.project, self.pool);
        transaction.records.replace(key, version, &record)?;
        Ok(())
    }
}

/// Only an operator's host name may resolve to a loopback address. The author of the update does not count.
#[tokio::test(flavor = "multi_thread")]
async fn host_addresses_are_checked_for_the_user_who_added_the_name() {
    for is_restricted in [false, true] {
        let (_dir, store) = temporary_store().await;
        let editor = Editor::new(store.clone(), Vec::new());
        let (_, pool) = create_balancer_with_pool(&editor).await;
        let host =
            HostRecord { name: "app.example.org".to_owned(), port: 8080, is_restricted, template: None };
        let author = Author { name: "ada".to_owned(), is_operator: is_restricted };
        editor.edit("shop", &author, &StoreHost { pool, host: &host }).await.unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], host.port));

        let sync = SyncHost { pool, host: &host, addresses: [address].into() };
        let (rejection, _) = editor.edit("shop", &author, &sync).await.unwrap();

        let member = store.get(&keys::member("shop", pool, address), Version::ABSENT).await.unwrap();
        assert_eq!(rejection.is_some(), is_restricted, "{rejection:?}");
        assert_eq!(member.is_some(), !is_restricted);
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

#[tokio::test]
async fn broken_member_keeps_changes_and_is_deleted_with_its_pool() {
    let (_dir, store) = temporary_store().await;
    let editor = Editor::new(store.clone(), Vec::new());
    let ada = Author { name: "ada".to_owned(), is_operator: true };
    let (balancer, pool) = create_balancer_with_pool(&editor).await;
    editor.edit("shop", &ada, &AddBrokenMember(pool)).await.unwrap();
    let (address, _) = crate::plan::examples::broken_member();

    for admin_state_up in [false, true] {
        let spec = MemberSpec { admin_state_up: Some(admin_state_up), ..MemberSpec::default() };
        let update =
            UpdateMember { slot: MemberKey { pool, address }, spec: &spec, expected: Version::ABSENT };
        let (member, _) = editor.edit("shop", &ada, &update).await.unwrap();
        assert_eq!(member.admin_state_up(), admin_state_up);
        assert!(member.is_broken() && !member.is_enabled);
    }

    let delete = DeleteBalancer { id: balancer, expected: Version::ABSENT, cascades: true };
    editor.edit("shop", &ada, &delete).await.unwrap();
    assert_eq!(editor.quota_usage("shop").await.unwrap(), QuotaUsage::default());
}

struct AddBrokenMember(Uuid);

impl Change for AddBrokenMember {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (address, member) = crate::plan::examples::broken_member();
        transaction.insert_member(self.0, address, member).map(drop)
    }
}
