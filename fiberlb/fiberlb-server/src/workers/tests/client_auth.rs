//! Tests of client certificates, HSTS and TLS version limits.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use photon_runtime::https::crypto_provider;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};

use super::fixture::{Member, Site};
use crate::{
    certificates::{
        examples::{ca, crl, signed, trust_record},
        read_chain,
    },
    metadata::tls::{Authentication, CertificateHeader, ClientTlsRecord, HstsRecord, TlsVersion},
};

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\nX-SSL-Client-CN: eve\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// `OK` from a member that closes its connection.
const OK_CLOSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// Connects a client that trusts `server_pem`, optionally with a client certificate.
fn connect(
    site: &Site,
    server_pem: &str,
    identity: Option<&(String, String)>,
    version: &'static SupportedProtocolVersion,
) -> Client {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(server_pem).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let config = match identity {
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

/// Whether the connection closes without a response.
fn is_refused(mut client: Client) -> bool {
    let mut response = Vec::new();
    // The alert may arrive before or after the request is sent.
    drop(client.write_all(GET.as_bytes()).and_then(|()| client.read_to_end(&mut response)));
    response.is_empty()
}

#[track_caller]
fn expect(client: &mut Client, text: &str) {
    let mut received = vec![0; text.len()];
    client.read_exact(&mut received).unwrap();
    assert_eq!(String::from_utf8_lossy(&received), text);
}

fn set_tls(site: &mut Site, tls: ClientTlsRecord) {
    site.change(|listener| {
        if let Some(record) = &mut listener.certificates {
            record.tls = tls;
        }
    });
}

#[test]
fn client_certificates_are_verified_and_forwarded() {
    let root = ca("Root", None);
    let untrusted = ca("Stranger", None);
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let server_pem = site.enable_tls(HOST);
    let (authority, _) = site.add_certificate(|_, _| trust_record(root.pem(), String::new()));
    let (crl_id, _) = site.add_certificate(|_, _| trust_record(String::new(), crl(&root, &[7])));
    let tls = ClientTlsRecord {
        authentication: Authentication::Mandatory,
        ca: Some(authority),
        crl: Some(crl_id),
        headers: vec![CertificateHeader::HasCert, CertificateHeader::Cn],
        ..ClientTlsRecord::default()
    };
    set_tls(&mut site, tls.clone());
    let ada = signed(&root, "ada", 6);
    let bob = signed(&root, "bob", 7);
    let eve = signed(&untrusted, "eve", 8);
    let forwarded_get = |extra_headers: &str| {
        let head =
            site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n").replace("Proto: http\r\n", "Proto: https\r\n");
        format!("{}{extra_headers}\r\n", head.strip_suffix("\r\n").unwrap())
    };
    let with_certificate = forwarded_get("X-SSL-Client-Has-Cert: 1\r\nX-SSL-Client-CN: \"ada\"\r\n");
    let without_certificate = forwarded_get("X-SSL-Client-Has-Cert: 0\r\nX-SSL-Client-CN: \"\"\r\n");
    for version in [&TLS12, &TLS13] {
        let mut client = connect(&site, &server_pem, Some(&ada), version);
        client.write_all(GET.as_bytes()).unwrap();
        let mut upstream = member.accept();
        upstream.expect(&with_certificate);
        upstream.send(OK_CLOSE);
        expect(&mut client, OK);
        for identity in [None, Some(&bob), Some(&eve)] {
            assert!(is_refused(connect(&site, &server_pem, identity, version)), "{version:?}");
        }
    }
    set_tls(&mut site, ClientTlsRecord { authentication: Authentication::Optional, ..tls });
    let mut client = connect(&site, &server_pem, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut upstream = member.accept();
    upstream.expect(&without_certificate);
    upstream.send(OK);
    expect(&mut client, OK);
    assert!(is_refused(connect(&site, &server_pem, Some(&bob), &TLS13)), "the certificate is revoked");
}

#[test]
fn requiring_certificates_closes_unauthenticated_connections() {
    let root = ca("Root", None);
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let server_pem = site.enable_tls(HOST);
    let mut client = connect(&site, &server_pem, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut upstream = member.accept();
    upstream.head();
    upstream.send(OK);
    expect(&mut client, OK);
    let (authority, _) = site.add_certificate(|_, _| trust_record(root.pem(), String::new()));
    let authentication = Authentication::Mandatory;
    let ca = Some(authority);
    set_tls(&mut site, ClientTlsRecord { authentication, ca, ..ClientTlsRecord::default() });
    assert!(is_refused(client));
}

#[test]
fn hsts_is_overridden_and_disabled_tls_version_rejected() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let server_pem = site.enable_tls(HOST);
    let mut tls = ClientTlsRecord {
        hsts: Some(HstsRecord { max_age_s: 60, includes_subdomains: true, is_preloaded: false }),
        ..ClientTlsRecord::default()
    };
    tls.dialect.versions = vec![TlsVersion::Tls13];
    set_tls(&mut site, tls);
    let mut client = connect(&site, &server_pem, None, &TLS13);
    client.write_all(GET.as_bytes()).unwrap();
    let mut upstream = member.accept();
    upstream.head();
    upstream.send("HTTP/1.1 200 OK\r\nstrict-transport-security: max-age=1\r\nContent-Length: 2\r\n\r\nok");
    let hsts_header = "Strict-Transport-Security: max-age=60; includeSubDomains\r\n";
    expect(&mut client, &format!("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n{hsts_header}\r\nok"));
    assert!(is_refused(connect(&site, &server_pem, None, &TLS12)));
}
