//! TLS sessions that go on at another machine of the cluster, or in a later process, and those that may not.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned, SupportedProtocolVersion,
    crypto::ring::default_provider,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};
use uuid::Uuid;

use super::site::{Member, Site};
use crate::{
    certificates::{
        examples::{ca, signed, trusted},
        read_chain,
    },
    metadata::tls::Authentication,
};

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// The same of a member that has no more to say.
const LAST: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A client that believes `shown`, has a certificate, and remembers its sessions. It would not wait with its request (0-RTT), if it might.
fn client(
    shown: &str,
    (own, key): &(String, String),
    version: &'static SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(shown).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let mut config = builder.with_client_auth_cert(read_chain(own), key).unwrap();
    config.enable_early_data = true;
    Arc::new(config)
}

fn connect(site: &Site, config: &Arc<ClientConfig>) -> Client {
    let stream = TcpStream::connect(site.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut session = ClientConnection::new(Arc::clone(config), HOST.try_into().unwrap()).unwrap();
    assert!(session.early_data().is_none(), "anybody could repeat a request that comes so early");
    StreamOwned::new(session, stream)
}

/// Has a client get one answer; returns how its connection began.
#[track_caller]
fn visit(site: &Site, member: &Member, config: &Arc<ClientConfig>) -> HandshakeKind {
    let mut client = connect(site, config);
    client.write_all(GET.as_bytes()).unwrap();
    let mut there = member.accept();
    there.head();
    there.send(LAST);
    let mut arrived = vec![0; OK.len()];
    client.read_exact(&mut arrived).unwrap();
    assert_eq!(String::from_utf8_lossy(&arrived), OK);
    client.conn.handshake_kind().unwrap()
}

/// Has only clients get in that this CA knows.
fn believe(site: &mut Site, ca: Uuid) {
    site.change(|listener| {
        if let Some(shown) = &mut listener.certificates {
            (shown.tls.authentication, shown.tls.ca) = (Authentication::Mandatory, Some(ca));
        }
    });
}

#[test]
fn session_of_tls13_goes_on_at_another_machine_and_that_of_tls12_does_not() {
    let (member, ada) = (Member::new(), signed(&ca("Root", None), "ada", 1));
    let mut site = Site::new(&[&member]);
    let shown = site.show(HOST);
    let other = site.another();
    for (version, kind) in [(&TLS13, HandshakeKind::Resumed), (&TLS12, HandshakeKind::Full)] {
        let client = client(&shown, &ada, version);
        assert_eq!(visit(&site, &member, &client), HandshakeKind::Full, "{version:?}");
        assert_eq!(visit(&site, &member, &client), HandshakeKind::Resumed, "{version:?}");
        assert_eq!(visit(&other, &member, &client), kind, "{version:?}");
    }
}

#[test]
fn session_ends_when_another_ca_is_believed() {
    let (root, stranger, member) = (ca("Root", None), ca("Stranger", None), Member::new());
    let mut site = Site::new(&[&member]);
    let shown = site.show(HOST);
    let (known, _) = site.know(|_, _| trusted(root.pem(), String::new()));
    let (more, _) = site.know(|_, _| trusted(root.pem() + &stranger.pem(), String::new()));
    let (others, _) = site.know(|_, _| trusted(stranger.pem(), String::new()));
    believe(&mut site, known);
    let mut other = site.another();
    let ada = client(&shown, &signed(&root, "ada", 1), &TLS13);
    assert_eq!(visit(&site, &member, &ada), HandshakeKind::Full);
    assert_eq!(visit(&other, &member, &ada), HandshakeKind::Resumed);

    believe(&mut other, more);
    assert_eq!(visit(&other, &member, &ada), HandshakeKind::Full, "she has to prove it anew");
    believe(&mut other, others);
    let (mut refused, mut answer) = (connect(&other, &ada), Vec::new());
    // The alert may come before or after the request has gone.
    drop(refused.write_all(GET.as_bytes()).and_then(|()| refused.read_to_end(&mut answer)));
    assert!(answer.is_empty(), "{}", String::from_utf8_lossy(&answer));
}
