//! Handshakes with a CA that asks, and with everybody else, while a certificate is ordered.

use rustls::{
    ClientConfig, ClientConnection, Connection, Error, ServerConnection, crypto::ring::default_provider,
};
use x509_parser::parse_x509_certificate;

use super::*;
use crate::{
    certificates::{examples, read_chain},
    desired_state::DesiredState,
    metadata::{
        acme::{AcmeRecord, OrderRecord},
        records::ShownRecord,
    },
    plan::{self, Plan},
    tls::{Anybody, Tls},
};

const HOST: &str = "a.example";
const ACME_IDENTIFIER: &str = "1.3.6.1.5.5.7.1.31";

/// Says all that one side has to say, and has the other one hear it.
fn pass(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut said = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut said).unwrap();
    }
    let mut heard = &said[..];
    while !heard.is_empty() {
        to.read_tls(&mut heard).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

/// What a client is shown that asks for the host, and offers these protocols.
fn shown(tls: &Tls, protocols: &[&[u8]]) -> Result<Vec<u8>, Error> {
    let config = ClientConfig::builder_with_provider(default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().dangerous();
    let mut config = config.with_custom_certificate_verifier(Arc::new(Anybody)).with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let client = ClientConnection::new(config.into(), HOST.try_into().unwrap()).unwrap();
    let server = ServerConnection::new(Arc::clone(tls.config.as_ref().unwrap())).unwrap();
    let (mut client, mut server) = (Connection::from(client), Connection::from(server));
    while client.is_handshaking() {
        pass(&mut client, &mut server)?;
        pass(&mut server, &mut client)?;
    }
    Ok(client.peer_certificates().unwrap()[0].to_vec())
}

/// Whether a certificate has the digest in it that a CA waits for (RFC 8737 §3).
fn is_answer(certificate: &[u8], digest: &[u8]) -> bool {
    let (_, certificate) = parse_x509_certificate(certificate).unwrap();
    let mut extensions = certificate.extensions().iter();
    let extension = extensions.find(|extension| extension.oid.to_id_string() == ACME_IDENTIFIER);
    extension.is_some_and(|extension| extension.critical && extension.value.ends_with(digest))
}

#[test]
fn ca_is_answered_by_listeners_of_the_order_and_clients_notice_nothing() {
    let (vault, balancer) = (Arc::new(examples::vault()), Uuid::now_v7());
    let [certificate, own, strange] = [(); 3].map(|()| Uuid::now_v7());
    let mut wanted = DesiredState::default();
    wanted.balancers.insert(balancer, plan::examples::balancer());
    for (id, port) in [(own, 443), (strange, 8443)] {
        let mut listener = plan::examples::listener(balancer, port, None);
        let (default, by_host, tls) = (certificate, Vec::new(), Default::default());
        listener.certificates = Some(ShownRecord { default, by_host, tls });
        wanted.listeners.insert(id, listener);
    }
    let mut record = examples::record(&vault, certificate, HOST);
    wanted.certificates.insert(certificate, Arc::new(record.clone()));
    let before = Plan::opening_by(vault).next(&wanted);
    let tls = |plan: &Plan, id: Uuid| {
        let listener = plan.listeners.values().find(|listener| listener.id == id).unwrap();
        Arc::clone(listener.tls.as_ref().unwrap())
    };
    assert!(shown(&tls(&before, own), &[PROTOCOL]).is_err(), "nobody has ordered anything");

    let digest = [7; DIGEST_BYTES];
    let order = OrderRecord {
        listeners: [own].into(),
        answers: [(HOST.to_owned(), URL_SAFE_NO_PAD.encode(digest))].into(),
        ..OrderRecord::default()
    };
    record.acme = Some(AcmeRecord { order: Some(order), ..AcmeRecord::default() });
    wanted.certificates.insert(certificate, Arc::new(record.clone()));
    let during = before.next(&wanted);
    assert!(is_answer(&shown(&tls(&during, own), &[PROTOCOL]).unwrap(), &digest));
    assert!(shown(&tls(&during, strange), &[PROTOCOL]).is_err(), "it belongs to somebody else");
    let usual = read_chain(&record.chain).remove(0);
    let offers: [&[&[u8]]; 3] = [&[], &[b"h2", b"http/1.1"], &[PROTOCOL, b"h2"]];
    for protocols in offers {
        assert!(shown(&tls(&during, own), protocols).unwrap() == usual[..], "{protocols:?}");
    }
    assert!(Arc::ptr_eq(&tls(&before, strange), &tls(&during, strange)), "others go on as they were");
    assert!(Arc::ptr_eq(&tls(&during, own), &tls(&during.next(&wanted), own)));

    record.acme = None;
    wanted.certificates.insert(certificate, Arc::new(record));
    assert!(shown(&tls(&during.next(&wanted), own), &[PROTOCOL]).is_err(), "the order has ended");
}
