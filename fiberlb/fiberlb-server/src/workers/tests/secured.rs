//! Members that speak TLS, and what they have to prove.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    thread,
    time::Duration,
};

use fiberlb_http::Reply;
use http::Response;
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    crypto::ring::default_provider,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use tokio::{runtime::Builder, sync::oneshot, time::timeout};
use tokio_rustls::TlsAcceptor;
use uuid::Uuid;

use super::site::{Member, Site};
use crate::{
    certificates::{
        examples::{self, Ca, ca, signed},
        read_chain,
    },
    metadata::{
        records::{CheckRecord, ListenerProtocol, MonitorRecord, PoolProtocol},
        tls::MemberTlsRecord,
    },
};

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

type There = StreamOwned<ServerConnection, TcpStream>;

/// A member that shows a certificate for this host, and wants to see one if there is somebody whom it believes.
fn server(issuer: &Ca, host: &str, believed: Option<&str>) -> ServerConfig {
    let (certificate, key) = signed(issuer, host, 1);
    let provider = Arc::new(default_provider());
    let verifier = match believed {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(believed) => {
            let mut roots = RootCertStore::empty();
            roots.add(read_chain(believed).remove(0)).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
            verifier.build().unwrap()
        }
    };
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    builder.with_client_cert_verifier(verifier).with_single_cert(read_chain(&certificate), key).unwrap()
}

/// How members are spoken to that this CA knows as the host.
fn tls(ca: Uuid) -> MemberTlsRecord {
    let server_name = Some(HOST.to_owned());
    MemberTlsRecord { is_enabled: true, ca: Some(ca), server_name, ..MemberTlsRecord::default() }
}

impl Member {
    /// The next connection, over which this is spoken.
    fn accept_by(&self, config: &Arc<ServerConfig>) -> There {
        StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), self.accept().into_stream())
    }
}

#[track_caller]
fn expect(there: &mut There, text: &str) {
    let mut arrived = vec![0; text.len()];
    there.read_exact(&mut arrived).unwrap();
    assert_eq!(String::from_utf8_lossy(&arrived), text);
}

#[test]
fn both_sides_prove_who_they_are_and_the_connection_is_used_again() {
    let (root, member) = (ca("Root", None), Member::new());
    let mut site = Site::new(&[]);
    let (ca, _) = site.know(|_, _| examples::trusted(root.pem(), String::new()));
    let (own, shown) = site.know(|vault, id| examples::record(vault, id, "lb.example"));
    site.serve_by(&[&member], |pool| pool.tls = MemberTlsRecord { certificate: Some(own), ..tls(ca) });
    let config = Arc::new(server(&root, HOST, Some(&shown)));
    let get = site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n");
    let mut client = site.client();
    client.send(GET);
    let mut there = member.accept_by(&config);
    for _ in 0..3 {
        expect(&mut there, &get);
        there.write_all(OK.as_bytes()).unwrap();
        client.expect(OK);
        client.send(GET);
    }
}

#[test]
fn member_that_is_somebody_else_fails_and_says_why() {
    let (root, member) = (ca("Root", None), Member::new());
    let monitor = MonitorRecord {
        interval_ms: 100,
        timeout_ms: 20_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        about: Default::default(),
    };
    let mut site = Site::with(1, &[], None, |_| {});
    let (ca, _) = site.know(|_, _| examples::trusted(root.pem(), String::new()));
    site.serve_by(&[&member], |pool| pool.tls = tls(ca));
    let mut client = site.client();
    client.send(GET);
    let config = Arc::new(server(&root, "b.example", None));
    let mut there = member.accept_by(&config);
    assert!(there.read(&mut [0]).is_err());
    client.expect(Reply::BadGateway.bytes());

    site.serve_by(&[&member], |pool| pool.monitor = Some(monitor));
    assert!(member.accept_by(&config).read(&mut [0]).is_err());
    site.wait(|seen| {
        let members = seen.record().members;
        members.iter().any(|remark| remark.message.starts_with("down: its certificate is not for a.example"))
    });
}

#[test]
fn connections_of_any_protocol_pass_over_tls() {
    let (root, member) = (ca("Root", None), Member::new());
    let mut site = Site::with(1, &[], None, |listener| listener.protocol = ListenerProtocol::Tcp);
    let (ca, _) = site.know(|_, _| examples::trusted(root.pem(), String::new()));
    site.serve_by(&[&member], |pool| {
        (pool.protocol, pool.tls) = (PoolProtocol::Tcp, tls(ca));
    });
    let mut client = site.client();
    let mut there = member.accept_by(&Arc::new(server(&root, HOST, None)));
    there.write_all(b"220 ready\r\n").unwrap();
    client.expect("220 ready\r\n");
    client.send("hello");
    expect(&mut there, "hello");
    client.end();
    assert_eq!(there.read(&mut [0]).unwrap(), 0, "it is a proper end");
    there.write_all(b"bye").unwrap();
    there.conn.send_close_notify();
    there.flush().unwrap();
    client.expect("bye");
    client.expect_end();
}

#[test]
fn http2_is_agreed_on_over_tls() {
    let (root, member) = (ca("Root", None), Member::new());
    let mut site = Site::new(&[]);
    let (ca, _) = site.know(|_, _| examples::trusted(root.pem(), String::new()));
    site.serve_by(&[&member], |pool| {
        (pool.protocol, pool.tls) = (PoolProtocol::H2, tls(ca));
    });
    let mut config = server(&root, HOST, None);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let listener = member.into_listener();
    let (done, is_done) = oneshot::channel::<()>();
    let played = async move {
        listener.set_nonblocking(true).unwrap();
        let (stream, _) = tokio::net::TcpListener::from_std(listener).unwrap().accept().await.unwrap();
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (request, mut respond) = connection.accept().await.unwrap().unwrap();
        assert_eq!(request.uri().scheme_str(), Some("https"));
        respond.send_response(Response::new(()), true).unwrap();
        tokio::select! {
            _ = connection.accept() => {}
            _ = is_done => {}
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { timeout(TIMEOUT, played).await.unwrap() });
        });
        let mut client = site.client();
        client.send(GET);
        let head = client.head();
        drop(done);
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    });
}
