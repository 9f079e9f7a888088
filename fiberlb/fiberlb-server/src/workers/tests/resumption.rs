//! Tests of TLS session resumption across nodes and processes.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use photon_runtime::https::crypto_provider;
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned, SupportedProtocolVersion,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};
use uuid::Uuid;

use super::fixture::{Member, Site};
use crate::{
    certificates::{
        examples::{ca, signed, trust_record},
        read_chain,
    },
    metadata::tls::Authentication,
};

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// `OK` from a member that closes its connection.
const OK_CLOSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A client configuration that trusts `server_pem` and has a client certificate, a session cache and 0-RTT
/// enabled.
fn client(
    server_pem: &str,
    (certificate, key): &(String, String),
    version: &'static SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(server_pem).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let mut config = builder.with_client_auth_cert(read_chain(certificate), key).unwrap();
    config.enable_early_data = true;
    Arc::new(config)
}

fn connect(site: &Site, config: &Arc<ClientConfig>) -> Client {
    let stream = TcpStream::connect(site.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut session = ClientConnection::new(Arc::clone(config), HOST.try_into().unwrap()).unwrap();
    assert!(session.early_data().is_none(), "early data can be replayed and must not be offered");
    StreamOwned::new(session, stream)
}

/// Sends one request on a new connection, and returns the kind of handshake.
#[track_caller]
fn request_once(site: &Site, member: &Member, config: &Arc<ClientConfig>) -> HandshakeKind {
    let mut client = connect(site, config);
    client.write_all(GET.as_bytes()).unwrap();
    let mut upstream = member.accept();
    upstream.head();
    upstream.send(OK_CLOSE);
    let mut received = vec![0; OK.len()];
    client.read_exact(&mut received).unwrap();
    assert_eq!(String::from_utf8_lossy(&received), OK);
    client.conn.handshake_kind().unwrap()
}

/// Requires client certificates issued by `ca`.
fn require_client_ca(site: &mut Site, ca: Uuid) {
    site.change(|listener| {
        if let Some(record) = &mut listener.certificates {
            record.tls.authentication = Authentication::Mandatory;
            record.tls.ca = Some(ca);
        }
    });
}

#[test]
fn only_tls13_session_resumes_on_another_node() {
    let member = Member::new();
    let ada = signed(&ca("Root", None), "ada", 1);
    let mut site = Site::new(&[&member]);
    let server_pem = site.enable_tls(HOST);
    let other_node = site.second_node();
    for (version, kind) in [(&TLS13, HandshakeKind::Resumed), (&TLS12, HandshakeKind::Full)] {
        let client = client(&server_pem, &ada, version);
        assert_eq!(request_once(&site, &member, &client), HandshakeKind::Full, "{version:?}");
        assert_eq!(request_once(&site, &member, &client), HandshakeKind::Resumed, "{version:?}");
        assert_eq!(request_once(&other_node, &member, &client), kind, "{version:?}");
    }
}

#[test]
fn changing_client_ca_invalidates_sessions() {
    let root = ca("Root", None);
    let other_root = ca("Stranger", None);
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let server_pem = site.enable_tls(HOST);
    let (first_ca, _) = site.add_certificate(|_, _| trust_record(root.pem(), String::new()));
    let (both_cas, _) =
        site.add_certificate(|_, _| trust_record(root.pem() + &other_root.pem(), String::new()));
    let (second_ca, _) = site.add_certificate(|_, _| trust_record(other_root.pem(), String::new()));
    require_client_ca(&mut site, first_ca);
    let mut other_node = site.second_node();
    let ada = client(&server_pem, &signed(&root, "ada", 1), &TLS13);
    assert_eq!(request_once(&site, &member, &ada), HandshakeKind::Full);
    assert_eq!(request_once(&other_node, &member, &ada), HandshakeKind::Resumed);

    require_client_ca(&mut other_node, both_cas);
    assert_eq!(
        request_once(&other_node, &member, &ada),
        HandshakeKind::Full,
        "the client must authenticate again"
    );
    require_client_ca(&mut other_node, second_ca);
    let mut refused = connect(&other_node, &ada);
    let mut response = Vec::new();
    // The alert may arrive before or after the request is sent.
    drop(refused.write_all(GET.as_bytes()).and_then(|()| refused.read_to_end(&mut response)));
    assert!(response.is_empty(), "{}", String::from_utf8_lossy(&response));
}
