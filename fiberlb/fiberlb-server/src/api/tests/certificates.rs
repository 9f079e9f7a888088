//! Certificates from their creation to their end, and who uses them.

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
    let (certificate, key) = examples::web(&[host]);
    let certificate = Some([certificate, key].concat().into_bytes());
    CertificateSpec { name: named(name), certificate, ..CertificateSpec::default() }
}

fn why<T: std::fmt::Debug>(answered: Result<T, Status>) -> String {
    answered.unwrap_err().message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_comes_with_its_certificate_which_stays_while_it_is_used() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut whole = web("web", 443, 1);
    whole.certificates.push(spec("web", "a.example"));
    whole.listeners[0].protocol = ListenerProtocol::TerminatedHttps.into();
    assert!(
        why(node.create(eve, whole.clone()).await).starts_with("listeners[0].default_certificate: nothing")
    );
    whole.listeners[0].default_certificate = named("web");
    node.create(eve, whole).await.unwrap();

    let get = v1::GetCertificateRequest { certificate: "web".to_owned(), ..Default::default() };
    let made = node.certificates().get_certificate(by(eve, get)).await.unwrap().into_inner();
    assert_eq!(made.dns_names, ["a.example"]);
    assert!(!made.certificate.contains("PRIVATE KEY"));
    let delete = || {
        let certificate = "web".to_owned();
        by(eve, v1::DeleteCertificateRequest { certificate, ..Default::default() })
    };
    let refused = node.certificates().delete_certificate(delete()).await;
    assert!(why(refused).starts_with("the certificate is in use by listener "));

    let request = v1::DeleteLoadBalancerRequest {
        load_balancer: "web".to_owned(),
        cascade: true,
        ..Default::default()
    };
    node.balancers().delete_load_balancer(by(eve, request)).await.unwrap();
    node.certificates().delete_certificate(delete()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_certificate_leaves_the_one_that_is_there() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let create = |spec| by(eve, v1::CreateCertificateRequest { project: String::new(), spec: Some(spec) });
    let made = node.certificates().create_certificate(create(spec("web", "a.example"))).await;
    let made = made.unwrap().into_inner();
    let update = |spec| {
        let certificate = "web".to_owned();
        by(eve, v1::UpdateCertificateRequest { certificate, spec: Some(spec), ..Default::default() })
    };
    let (certificate, _) = examples::web(&["b.example"]);
    let without_key = CertificateSpec { certificate: Some(certificate.into_bytes()), ..Default::default() };
    let refused = node.certificates().update_certificate(update(without_key)).await;
    assert!(why(refused).starts_with("private_key: a key that does not match the certificate"));
    let list = by(eve, v1::ListCertificatesRequest::default());
    let listed = node.certificates().list_certificates(list).await.unwrap().into_inner().certificates;
    assert_eq!(listed, [made]);

    let renewed = node.certificates().update_certificate(update(spec("web", "b.example"))).await;
    assert_eq!(renewed.unwrap().into_inner().dns_names, ["b.example"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_a_ca_needs_one_in_the_configuration() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let acme = Some(v1::AcmeSpec { dns_names: vec!["a.example".to_owned()] });
    let spec = CertificateSpec { acme, ..CertificateSpec::default() };
    let request = by(eve, v1::CreateCertificateRequest { project: String::new(), spec: Some(spec) });
    let refused = node.certificates().create_certificate(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().starts_with("ACME is not enabled"), "{}", refused.message());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_changes_what_it_shows_and_lets_the_others_go() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut whole = web("web", 443, 1);
    whole.certificates = ["a", "b", "c"].map(|name| spec(name, "a.example")).to_vec();
    let names = |names: &[&str]| {
        let certificates = names.iter().map(|name| (*name).to_owned()).collect();
        Some(CertificateNames { certificates })
    };
    let listener = &mut whole.listeners[0];
    listener.name = named("web-443");
    listener.protocol = ListenerProtocol::TerminatedHttps.into();
    (listener.default_certificate, listener.sni_certificates) = (named("a"), names(&["b", "a", "b"]));
    node.create(eve, whole).await.unwrap();
    let change = ListenerSpec { sni_certificates: names(&["c"]), ..ListenerSpec::default() };
    let listener = "web-443".to_owned();
    let request = v1::UpdateListenerRequest { listener, spec: Some(change), ..Default::default() };
    let updated = node.listeners().update_listener(by(eve, request)).await.unwrap().into_inner();
    assert_eq!(updated.sni_certificate_ids.len(), 1);
    for (name, is_free) in [("a", false), ("b", true), ("c", false)] {
        let request = v1::DeleteCertificateRequest { certificate: name.to_owned(), ..Default::default() };
        let deleted = node.certificates().delete_certificate(by(eve, request)).await;
        assert_eq!(deleted.is_ok(), is_free, "{name}");
    }
    node.stop().await;
}
