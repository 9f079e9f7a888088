//! Tests of handshakes by a validating CA and by ordinary clients during an ACME order.

use photon_runtime::https::crypto_provider;
use rustls::{ClientConfig, ClientConnection, Connection, Error, ServerConnection};
use x509_parser::parse_x509_certificate;

use super::*;
use crate::{
    certificates::{examples, read_chain},
    desired_state::DesiredState,
    metadata::{
        acme::{AcmeRecord, OrderRecord},
        records::ListenerTlsRecord,
    },
    plan::{self, Plan},
    tls::{NoVerifier, Tls},
};

const HOST: &str = "a.example";
const ACME_IDENTIFIER: &str = "1.3.6.1.5.5.7.1.31";

/// Delivers all pending TLS records from one connection to the other.
fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut unread = &bytes[..];
    while !unread.is_empty() {
        to.read_tls(&mut unread).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

/// The certificate presented to a client that offers these ALPN protocols.
fn presented_certificate(tls: &Tls, protocols: &[&[u8]]) -> Result<Vec<u8>, Error> {
    let config = ClientConfig::builder_with_provider(crypto_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().dangerous();
    let mut config = config.with_custom_certificate_verifier(Arc::new(NoVerifier)).with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let client = ClientConnection::new(config.into(), HOST.try_into().unwrap()).unwrap();
    let server = ServerConnection::new(Arc::clone(tls.config.as_ref().unwrap())).unwrap();
    let mut client = Connection::from(client);
    let mut server = Connection::from(server);
    while client.is_handshaking() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    Ok(client.peer_certificates().unwrap()[0].to_vec())
}

/// Whether a certificate has `digest` in its `acmeIdentifier` extension (RFC 8737 §3).
fn has_acme_digest(certificate: &[u8], digest: &[u8]) -> bool {
    let (_, certificate) = parse_x509_certificate(certificate).unwrap();
    let mut extensions = certificate.extensions().iter();
    let extension = extensions.find(|extension| extension.oid.to_id_string() == ACME_IDENTIFIER);
    extension.is_some_and(|extension| extension.critical && extension.value.ends_with(digest))
}

#[test]
fn only_order_listeners_serve_challenge_and_only_to_ca() {
    let vault = Arc::new(examples::vault());
    let balancer = Uuid::now_v7();
    let certificate = Uuid::now_v7();
    let own_listener = Uuid::now_v7();
    let other_listener = Uuid::now_v7();
    let mut desired = DesiredState::default();
    desired.balancers.insert(balancer, plan::examples::balancer());
    for (id, port) in [(own_listener, 443), (other_listener, 8443)] {
        let mut listener = plan::examples::listener(balancer, port, None);
        listener.certificates =
            Some(ListenerTlsRecord { default: certificate, by_host: Vec::new(), tls: Default::default() });
        desired.listeners.insert(id, listener);
    }
    let mut record = examples::record(&vault, certificate, HOST);
    desired.certificates.insert(certificate, Arc::new(record.clone()));
    let before = Plan::initial(vault).next(&desired);
    let tls = |plan: &Plan, id: Uuid| {
        let listener = plan.listeners.values().find(|listener| listener.id == id).unwrap();
        Arc::clone(listener.tls.as_ref().unwrap())
    };
    assert!(presented_certificate(&tls(&before, own_listener), &[PROTOCOL]).is_err(), "no order exists yet");

    let digest = [7; DIGEST_BYTES];
    let order = OrderRecord {
        listeners: [own_listener].into(),
        answers: [(HOST.to_owned(), URL_SAFE_NO_PAD.encode(digest))].into(),
        ..OrderRecord::default()
    };
    record.acme = Some(AcmeRecord { order: Some(order), ..AcmeRecord::default() });
    desired.certificates.insert(certificate, Arc::new(record.clone()));
    let during = before.next(&desired);
    assert!(has_acme_digest(
        &presented_certificate(&tls(&during, own_listener), &[PROTOCOL]).unwrap(),
        &digest
    ));
    assert!(
        presented_certificate(&tls(&during, other_listener), &[PROTOCOL]).is_err(),
        "the listener is not part of the order"
    );
    let regular = read_chain(&record.chain).remove(0);
    let offers: [&[&[u8]]; 3] = [&[], &[b"h2", b"http/1.1"], &[PROTOCOL, b"h2"]];
    for protocols in offers {
        assert!(
            presented_certificate(&tls(&during, own_listener), protocols).unwrap() == regular[..],
            "{protocols:?}"
        );
    }
    assert!(
        Arc::ptr_eq(&tls(&before, other_listener), &tls(&during, other_listener)),
        "other listeners are unchanged"
    );
    assert!(Arc::ptr_eq(&tls(&during, own_listener), &tls(&during.next(&desired), own_listener)));

    record.acme = None;
    desired.certificates.insert(certificate, Arc::new(record));
    assert!(
        presented_certificate(&tls(&during.next(&desired), own_listener), &[PROTOCOL]).is_err(),
        "the order is finished"
    );
}
