//! Tests of TLS to members, and of verifying their certificates.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    thread,
    time::Duration,
};

use fiberlb_http::Reply;
use http::Response;
use photon_runtime::https::crypto_provider;
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use tokio::{runtime::Builder, sync::oneshot, time::timeout};
use tokio_rustls::TlsAcceptor;
use uuid::Uuid;

use super::fixture::{Member, Site};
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

type MemberTlsStream = StreamOwned<ServerConnection, TcpStream>;

/// A member's TLS configuration with a certificate for `host`. It requires a client certificate if
/// `client_ca` is set.
fn server(issuer: &Ca, host: &str, client_ca: Option<&str>) -> ServerConfig {
    let (certificate, key) = signed(issuer, host, 1);
    let provider = Arc::new(crypto_provider());
    let verifier = match client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(client_ca) => {
            let mut roots = RootCertStore::empty();
            roots.add(read_chain(client_ca).remove(0)).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
            verifier.build().unwrap()
        }
    };
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    builder.with_client_cert_verifier(verifier).with_single_cert(read_chain(&certificate), key).unwrap()
}

/// Pool TLS settings that verify members as `HOST` against `ca`.
fn tls(ca: Uuid) -> MemberTlsRecord {
    let server_name = Some(HOST.to_owned());
    MemberTlsRecord { is_enabled: true, ca: Some(ca), server_name, ..MemberTlsRecord::default() }
}

impl Member {
    /// Accepts the next connection as a TLS server.
    fn accept_tls(&self, config: &Arc<ServerConfig>) -> MemberTlsStream {
        StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), self.accept().into_stream())
    }
}

#[track_caller]
fn expect(upstream: &mut MemberTlsStream, text: &str) {
    let mut received = vec![0; text.len()];
    upstream.read_exact(&mut received).unwrap();
    assert_eq!(String::from_utf8_lossy(&received), text);
}

#[test]
fn mutual_tls_connection_is_reused() {
    let root = ca("Root", None);
    let member = Member::new();
    let mut site = Site::new(&[]);
    let (ca, _) = site.add_certificate(|_, _| examples::trust_record(root.pem(), String::new()));
    let (certificate_id, certificate_pem) =
        site.add_certificate(|vault, id| examples::record(vault, id, "lb.example"));
    site.configure_pool(&[&member], |pool| {
        pool.tls = MemberTlsRecord { certificate: Some(certificate_id), ..tls(ca) }
    });
    let config = Arc::new(server(&root, HOST, Some(&certificate_pem)));
    let get = site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n");
    let mut client = site.client();
    client.send(GET);
    let mut upstream = member.accept_tls(&config);
    for _ in 0..3 {
        expect(&mut upstream, &get);
        upstream.write_all(OK.as_bytes()).unwrap();
        client.expect(OK);
        client.send(GET);
    }
}

#[test]
fn member_with_wrong_name_fails_with_reason() {
    let root = ca("Root", None);
    let member = Member::new();
    let monitor = MonitorRecord {
        interval_ms: 100,
        timeout_ms: 20_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        common: Default::default(),
    };
    let mut site = Site::with(1, &[], None, |_| {});
    let (ca, _) = site.add_certificate(|_, _| examples::trust_record(root.pem(), String::new()));
    site.configure_pool(&[&member], |pool| pool.tls = tls(ca));
    let mut client = site.client();
    client.send(GET);
    let config = Arc::new(server(&root, "b.example", None));
    let mut upstream = member.accept_tls(&config);
    assert!(upstream.read(&mut [0]).is_err());
    client.expect(Reply::BadGateway.bytes());

    site.configure_pool(&[&member], |pool| pool.monitor = Some(monitor));
    assert!(member.accept_tls(&config).read(&mut [0]).is_err());
    site.wait(|status| {
        let members = status.record().members;
        members.iter().any(|remark| remark.message.starts_with("down: its certificate is not for a.example"))
    });
}

#[test]
fn tcp_listener_relays_to_tls_member() {
    let root = ca("Root", None);
    let member = Member::new();
    let mut site = Site::with(1, &[], None, |listener| listener.protocol = ListenerProtocol::Tcp);
    let (ca, _) = site.add_certificate(|_, _| examples::trust_record(root.pem(), String::new()));
    site.configure_pool(&[&member], |pool| {
        pool.protocol = PoolProtocol::Tcp;
        pool.tls = tls(ca);
    });
    let mut client = site.client();
    let mut upstream = member.accept_tls(&Arc::new(server(&root, HOST, None)));
    upstream.write_all(b"220 ready\r\n").unwrap();
    client.expect("220 ready\r\n");
    client.send("hello");
    expect(&mut upstream, "hello");
    client.shutdown_write();
    assert_eq!(upstream.read(&mut [0]).unwrap(), 0, "the proxy sends close_notify");
    upstream.write_all(b"bye").unwrap();
    upstream.conn.send_close_notify();
    upstream.flush().unwrap();
    client.expect("bye");
    client.expect_eof();
}

#[test]
fn http2_is_negotiated_with_alpn() {
    let root = ca("Root", None);
    let member = Member::new();
    let mut site = Site::new(&[]);
    let (ca, _) = site.add_certificate(|_, _| examples::trust_record(root.pem(), String::new()));
    site.configure_pool(&[&member], |pool| {
        pool.protocol = PoolProtocol::H2;
        pool.tls = tls(ca);
    });
    let mut config = server(&root, HOST, None);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let listener = member.into_listener();
    let (done, done_receiver) = oneshot::channel::<()>();
    let member_task = async move {
        listener.set_nonblocking(true).unwrap();
        let (stream, _) = tokio::net::TcpListener::from_std(listener).unwrap().accept().await.unwrap();
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (request, mut respond) = connection.accept().await.unwrap().unwrap();
        assert_eq!(request.uri().scheme_str(), Some("https"));
        respond.send_response(Response::new(()), true).unwrap();
        tokio::select! {
            _ = connection.accept() => {}
            _ = done_receiver => {}
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { timeout(TIMEOUT, member_task).await.unwrap() });
        });
        let mut client = site.client();
        client.send(GET);
        let head = client.head();
        drop(done);
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    });
}
