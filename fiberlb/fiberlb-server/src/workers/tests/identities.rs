//! Clients that prove who they are, and what else a listener says about TLS.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
    crypto::ring::default_provider,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};

use super::site::{Member, Site};
use crate::{
    certificates::{
        examples::{ca, crl, signed, trusted},
        read_chain,
    },
    metadata::tls::{Authentication, CertificateHeader, ClientTlsRecord, HstsRecord, TlsVersion},
};

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\nX-SSL-Client-CN: eve\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// The same of a member that has no more to say.
const LAST: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A client that believes `shown`, and has a certificate or none.
fn connect(
    site: &Site,
    shown: &str,
    proof: Option<&(String, String)>,
    version: &'static SupportedProtocolVersion,
) -> Client {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(shown).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let config = match proof {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            builder.with_client_auth_cert(read_chain(certificate), key).unwrap()
        }
    };
    let stream = TcpStream::connect(site.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), HOST.try_into().unwrap()).unwrap(), stream)
}

/// Whether a client gets no answer, however that is told.
fn is_refused(mut client: Client) -> bool {
    let mut answer = Vec::new();
    // The alert may come before or after the request has gone.
    drop(client.write_all(GET.as_bytes()).and_then(|()| client.read_to_end(&mut answer)));
    answer.is_empty()
}

#[track_caller]
fn expect(client: &mut Client, text: &str) {
    let mut arrived = vec![0; text.len()];
    client.read_exact(&mut arrived).unwrap();
    assert_eq!(String::from_utf8_lossy(&arrived), text);
}

fn change(site: &mut Site, tls: ClientTlsRecord) {
    site.change(|listener| {
        if let Some(shown) = &mut listener.certificates {
            shown.tls = tls;
        }
    });
}

#[test]
fn only_clients_that_a_ca_knows_get_in_and_members_hear_who_they_are() {
    let (root, stranger, member) = (ca("Root", None), ca("Stranger", None), Member::new());
    let mut site = Site::new(&[&member]);
    let shown = site.show(HOST);
    let (authority, _) = site.know(|_, _| trusted(root.pem(), String::new()));
    let (list, _) = site.know(|_, _| trusted(String::new(), crl(&root, &[7])));
    let tls = ClientTlsRecord {
        authentication: Authentication::Mandatory,
        ca: Some(authority),
        crl: Some(list),
        headers: vec![CertificateHeader::HasCert, CertificateHeader::Cn],
        ..ClientTlsRecord::default()
    };
    change(&mut site, tls.clone());
    let (ada, bob, eve) = (signed(&root, "ada", 6), signed(&root, "bob", 7), signed(&stranger, "eve", 8));
    let get = |told: &str| {
        let head =
            site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n").replace("Proto: http\r\n", "Proto: https\r\n");
        format!("{}{told}\r\n", head.strip_suffix("\r\n").unwrap())
    };
    let (known, unknown) = (
        get("X-SSL-Client-Has-Cert: 1\r\nX-SSL-Client-CN: \"ada\"\r\n"),
        get("X-SSL-Client-Has-Cert: 0\r\nX-SSL-Client-CN: \"\"\r\n"),
    );
    for version in [&TLS12, &TLS13] {
        let mut client = connect(&site, &shown, Some(&ada), version);
        client.write_all(GET.as_bytes()).unwrap();
        let mut there = member.accept();
        there.expect(&known);
        there.send(LAST);
        expect(&mut client, OK);
        for proof in [None, Some(&bob), Some(&eve)] {
            assert!(is_refused(connect(&site, &shown, proof, version)), "{version:?}");
        }
    }
    change(&mut site, ClientTlsRecord { authentication: Authentication::Optional, ..tls });
    let mut client = connect(&site, &shown, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut there = member.accept();
    there.expect(&unknown);
    there.send(OK);
    expect(&mut client, OK);
    assert!(is_refused(connect(&site, &shown, Some(&bob), &TLS13)), "it is revoked");
}

#[test]
fn who_came_in_without_proof_does_not_stay_when_one_is_needed() {
    let (root, member) = (ca("Root", None), Member::new());
    let mut site = Site::new(&[&member]);
    let shown = site.show(HOST);
    let mut client = connect(&site, &shown, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut there = member.accept();
    there.head();
    there.send(OK);
    expect(&mut client, OK);
    let (authority, _) = site.know(|_, _| trusted(root.pem(), String::new()));
    let (authentication, ca) = (Authentication::Mandatory, Some(authority));
    change(&mut site, ClientTlsRecord { authentication, ca, ..ClientTlsRecord::default() });
    assert!(is_refused(client));
}

#[test]
fn browsers_are_told_what_the_listener_says_and_old_versions_are_not_spoken() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let shown = site.show(HOST);
    let mut tls = ClientTlsRecord {
        hsts: Some(HstsRecord { max_age_s: 60, includes_subdomains: true, is_preloaded: false }),
        ..ClientTlsRecord::default()
    };
    tls.dialect.versions = vec![TlsVersion::Tls13];
    change(&mut site, tls);
    let mut client = connect(&site, &shown, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut there = member.accept();
    there.head();
    there.send("HTTP/1.1 200 OK\r\nstrict-transport-security: max-age=1\r\nContent-Length: 2\r\n\r\nok");
    let told = "Strict-Transport-Security: max-age=60; includeSubDomains\r\n";
    expect(&mut client, &format!("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n{told}\r\nok"));
    assert!(is_refused(connect(&site, &shown, None, &TLS12)));
}
