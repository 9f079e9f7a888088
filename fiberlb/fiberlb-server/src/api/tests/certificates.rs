//! Tests of the certificate lifecycle and of references to certificates.

use fiberlb_proto::v1::{
    CertificateNames, CertificateSpec, ListenerProtocol, certificates_client::CertificatesClient,
};

use super::*;
use crate::certificates::examples;

impl Node {
    fn certificates(&self) -> CertificatesClient<Channel> {
        CertificatesClient::new(self.channel.clone())
    }
}

/// A certificate for this host, with its key in the same file.
fn spec(name: &str, host: &str) -> CertificateSpec {
    let (certificate, key) = examples::self_signed(&[host]);
    let certificate = Some([certificate, key].concat().into_bytes());
    CertificateSpec { name: named(name), certificate, ..CertificateSpec::default() }
}

fn error_message<T: std::fmt::Debug>(result: Result<T, Status>) -> String {
    result.unwrap_err().message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_certificate_cannot_be_deleted_while_in_use() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut balancer = balancer_spec("web", 443, 1);
    balancer.certificates.push(spec("web", "a.example"));
    balancer.listeners[0].protocol = ListenerProtocol::TerminatedHttps.into();
    let message = error_message(node.create(eve, balancer.clone()).await);
    assert!(message.starts_with("listeners[0].default_certificate: nothing"));
    balancer.listeners[0].default_certificate = named("web");
    node.create(eve, balancer).await.unwrap();

    let get = v1::GetCertificateRequest { certificate: "web".to_owned(), ..Default::default() };
    let created = node.certificates().get_certificate(with_token(eve, get)).await.unwrap().into_inner();
    assert_eq!(created.dns_names, ["a.example"]);
    assert!(!created.certificate.contains("PRIVATE KEY"));
    let delete = || {
        let certificate = "web".to_owned();
        with_token(eve, v1::DeleteCertificateRequest { certificate, ..Default::default() })
    };
    let result = node.certificates().delete_certificate(delete()).await;
    assert!(error_message(result).starts_with("the certificate is in use by listener "));

    let request = v1::DeleteLoadBalancerRequest {
        load_balancer: "web".to_owned(),
        cascade: true,
        ..Default::default()
    };
    node.balancers().delete_load_balancer(with_token(eve, request)).await.unwrap();
    node.certificates().delete_certificate(delete()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_update_keeps_existing_certificate() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let create =
        |spec| with_token(eve, v1::CreateCertificateRequest { project: String::new(), spec: Some(spec) });
    let created = node.certificates().create_certificate(create(spec("web", "a.example"))).await;
    let created = created.unwrap().into_inner();
    let update = |spec| {
        let certificate = "web".to_owned();
        with_token(eve, v1::UpdateCertificateRequest { certificate, spec: Some(spec), ..Default::default() })
    };
    let (certificate, _) = examples::self_signed(&["b.example"]);
    let without_key = CertificateSpec { certificate: Some(certificate.into_bytes()), ..Default::default() };
    let result = node.certificates().update_certificate(update(without_key)).await;
    assert!(error_message(result).starts_with("private_key: a key that does not match the certificate"));
    let list = with_token(eve, v1::ListCertificatesRequest::default());
    let certificates = node.certificates().list_certificates(list).await.unwrap().into_inner().certificates;
    assert_eq!(certificates, [created]);

    let renewed = node.certificates().update_certificate(update(spec("web", "b.example"))).await;
    assert_eq!(renewed.unwrap().into_inner().dns_names, ["b.example"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acme_certificate_requires_configured_ca() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let acme = Some(v1::AcmeSpec { dns_names: vec!["a.example".to_owned()], ..Default::default() });
    let spec = CertificateSpec { acme, ..CertificateSpec::default() };
    let request = with_token(eve, v1::CreateCertificateRequest { project: String::new(), spec: Some(spec) });
    let error = node.certificates().create_certificate(request).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().starts_with("ACME is not enabled"), "{}", error.message());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_update_releases_unused_certificates() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut balancer = balancer_spec("web", 443, 1);
    balancer.certificates = ["a", "b", "c"].map(|name| spec(name, "a.example")).to_vec();
    let names = |names: &[&str]| {
        let certificates = names.iter().map(|name| (*name).to_owned()).collect();
        Some(CertificateNames { certificates })
    };
    let listener = &mut balancer.listeners[0];
    listener.name = named("web-443");
    listener.protocol = ListenerProtocol::TerminatedHttps.into();
    listener.default_certificate = named("a");
    listener.sni_certificates = names(&["b", "a", "b"]);
    node.create(eve, balancer).await.unwrap();
    let change = ListenerSpec { sni_certificates: names(&["c"]), ..ListenerSpec::default() };
    let listener = "web-443".to_owned();
    let request = v1::UpdateListenerRequest { listener, spec: Some(change), ..Default::default() };
    let updated = node.listeners().update_listener(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!(updated.sni_certificate_ids.len(), 1);
    for (name, is_unused) in [("a", false), ("b", true), ("c", false)] {
        let request = v1::DeleteCertificateRequest { certificate: name.to_owned(), ..Default::default() };
        let result = node.certificates().delete_certificate(with_token(eve, request)).await;
        assert_eq!(result.is_ok(), is_unused, "{name}");
    }
    node.stop().await;
}
