//! Two projects that compete for host names, ports and addresses.

use std::time::Duration;

use fiberlb_proto::v1::{
    self, AcmeSpec, CertificateSpec, ListenerSpec, LoadBalancerSpec, MemberSpec, PoolSpec, SetBudgetsRequest,
};
use metadata_store::{EmbeddedStore, Version};
use photon_runtime::feature_level::FeatureGate;
use tempfile::TempDir;

use super::*;
use crate::{
    certificates::examples,
    editor::{Author, CreateBalancer, CreatePool, DeleteBalancer, MemberKey, SetBudgets, UpdateMember},
    metadata::{NAMESPACE, ServiceStore, addresses::AddressPool},
};

async fn editor() -> (Editor, TempDir) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
    let editor = Editor::new(ServiceStore::over(Arc::new(store)), Vec::new());
    (editor.with_vault(Arc::new(examples::vault())).with_acme(), dir)
}

fn author(is_operator: bool) -> Author {
    Author { name: "ada".to_owned(), is_operator }
}

fn site(port: u32, names: &[&str]) -> LoadBalancerSpec {
    let names = names.iter().map(|&name| name.to_owned()).collect();
    let listener = ListenerSpec {
        protocol_port: Some(port),
        host_names: Some(v1::HostNames { names }),
        ..ListenerSpec::default()
    };
    LoadBalancerSpec { listeners: vec![listener], ..LoadBalancerSpec::default() }
}

fn order(name: &str) -> LoadBalancerSpec {
    let acme = Some(AcmeSpec { dns_names: vec![name.to_owned()], ..AcmeSpec::default() });
    LoadBalancerSpec {
        certificates: vec![CertificateSpec { acme, ..CertificateSpec::default() }],
        ..LoadBalancerSpec::default()
    }
}

fn upload(port: u32, name: &str) -> LoadBalancerSpec {
    let (certificate, key) = examples::self_signed(&[name]);
    let mut spec = site(port, &[]);
    spec.certificates.push(CertificateSpec {
        name: Some(name.to_owned()),
        certificate: Some((certificate + &key).into_bytes()),
        ..CertificateSpec::default()
    });
    spec.listeners[0].set_protocol(v1::ListenerProtocol::TerminatedHttps);
    spec.listeners[0].default_certificate = Some(name.to_owned());
    spec
}

async fn create(editor: &Editor, project: &str, spec: LoadBalancerSpec) -> Result<Uuid, EditError> {
    let ((id, _), _) = editor.edit(project, &author(false), &CreateBalancer { spec: &spec }).await?;
    Ok(id)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, EditError>, reason: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(reason), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_exclusive_until_its_resource_is_deleted() {
    let (editor, _dir) = editor().await;
    let id = create(&editor, "a", site(80, &["site.a.example"])).await.unwrap();
    create(&editor, "a", order("order.a.example")).await.unwrap();
    create(&editor, "a", upload(443, "upload.a.example")).await.unwrap();
    for name in ["SITE.a.example", "order.a.example", "upload.a.example"] {
        for spec in [site(81, &[name]), order(name), upload(8443, name), site(80, &["*.a.example"])] {
            assert_refused(create(&editor, "b", spec).await, "belongs to another project");
        }
    }
    assert_refused(create(&editor, "a", site(80, &["site.a.example."])).await, "already serves");
    let delete = DeleteBalancer { id, expected: Version::ABSENT, cascades: true };
    editor.edit("a", &author(false), &delete).await.unwrap();
    create(&editor, "b", site(80, &["site.a.example"])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_first_uses_have_one_winner() {
    let (editor, _dir) = editor().await;
    let other = Editor::new(editor.store().clone(), Vec::new());
    for round in 0..10 {
        let exact = create(&editor, "a", site(80, &[&format!("www.{round}.example")]));
        let wildcard = create(&other, "b", site(81, &[&format!("*.{round}.example")]));
        let (exact, wildcard) = tokio::join!(exact, wildcard);
        assert_ne!(exact.is_ok(), wildcard.is_ok(), "{exact:?} {wildcard:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_listener_excludes_other_projects_except_on_web_ports() {
    let (mut editor, _dir) = editor().await;
    editor.gate = FeatureGate::closed();
    for port in [80, 81] {
        create(&editor, "a", site(port, &[])).await.unwrap();
    }
    assert_refused(create(&editor, "b", site(80, &["b.example"])).await, "feature level");
    editor.gate.force_open();
    for port in [80, 82] {
        create(&editor, "b", site(port, &["b.example"])).await.unwrap();
    }
    assert_refused(create(&editor, "b", site(81, &["b.example"])).await, "is taken");
    assert_refused(create(&editor, "a", site(82, &[])).await, "is taken");
    assert_refused(create(&editor, "b", site(443, &["b.example"])).await, "443 for HTTPS");
}

#[tokio::test(flavor = "multi_thread")]
async fn budgets_limit_only_their_project() {
    let (editor, _dir) = editor().await;
    let pool = AddressPool {
        interface: "eth0".to_owned(),
        ..AddressPool::new("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap())
    };
    editor.add_address_pool("lan", &pool).await.unwrap();
    let limits = SetBudgetsRequest {
        host_names_max: Some(1),
        acme_orders_max: Some(1),
        ..SetBudgetsRequest::default()
    };
    editor.edit("b", &author(true), &SetBudgets(&limits)).await.unwrap();
    let pooled = LoadBalancerSpec { address_pool: "lan".to_owned(), ..LoadBalancerSpec::default() };
    create(&editor, "b", pooled.clone()).await.unwrap();
    create(&editor, "b", order("b.example")).await.unwrap();
    for (spec, flag) in [
        (pooled, "--lb-addresses"),
        (order("c.example"), "--acme-orders"),
        (site(80, &["d.example"]), "--host-names"),
    ] {
        assert_refused(create(&editor, "b", spec.clone()).await, flag);
        create(&editor, "a", spec).await.unwrap();
    }
    let budgets = editor.budgets("b").await.unwrap();
    assert_eq!([budgets.addresses, budgets.acme_orders, budgets.host_names], [1; 3]);

    let spec = LoadBalancerSpec { vip_address: Some("10.0.0.1".to_owned()), ..site(80, &["a.example"]) };
    assert_refused(create(&editor, "a", spec.clone()).await, "only operators");
    editor.edit("a", &author(true), &CreateBalancer { spec: &spec }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn editor_cannot_redirect_checks_of_an_operators_member() {
    let (editor, _dir) = editor().await;
    let balancer = create(&editor, "a", site(80, &[])).await.unwrap();
    let member = MemberSpec {
        address: Some("127.0.0.1".to_owned()),
        protocol_port: Some(8080),
        ..MemberSpec::default()
    };
    let spec = PoolSpec { members: vec![member], ..PoolSpec::default() };
    let ((pool, _), _) =
        editor.edit("a", &author(true), &CreatePool { balancer, spec: &spec }).await.unwrap();
    let update = UpdateMember {
        slot: MemberKey { pool, address: "127.0.0.1:8080".parse().unwrap() },
        spec: &MemberSpec { monitor_port: Some(22), ..MemberSpec::default() },
        expected: Version::ABSENT,
    };
    assert_refused(editor.edit("a", &author(false), &update).await, "for operators");
}
