//! Tests of TLS termination. Members see a difference only in the forwarding headers.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use photon_runtime::https::crypto_provider;
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned, SupportedProtocolVersion,
    version::{TLS12, TLS13},
};

use super::fixture::{Member, Site};
use crate::certificates::read_chain;

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A client configuration that trusts `certificate` and caches sessions.
pub(super) fn client_config(
    certificate: &str,
    version: &'static SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(certificate).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_protocol_versions(&[version]).unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

pub(super) fn connect(site: &Site, config: &Arc<ClientConfig>) -> Client {
    let stream = TcpStream::connect(site.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let session = ClientConnection::new(Arc::clone(config), HOST.try_into().unwrap()).unwrap();
    StreamOwned::new(session, stream)
}

#[track_caller]
pub(super) fn expect(client: &mut Client, data: &[u8]) {
    let mut received = vec![0; data.len()];
    client.read_exact(&mut received).unwrap();
    assert!(received == data, "{}", String::from_utf8_lossy(&received[..received.len().min(2_000)]));
}

fn forwarded(site: &Site, head: &str) -> String {
    site.forwarded(head).replace("Proto: http\r\n", "Proto: https\r\n")
}

fn forwarded_get(site: &Site) -> String {
    forwarded(site, "GET / HTTP/1.1\r\nHost: a.example\r\n")
}

#[test]
fn tls12_and_tls13_sessions_resume_on_any_worker() {
    let member = Member::new();
    let mut site = Site::with(3, &[&member], None, |_| {});
    let certificate = site.enable_tls(HOST);
    for version in [&TLS12, &TLS13] {
        let config = client_config(&certificate, version);
        // Each connection may reach a different worker.
        for index in 0..6 {
            let mut client = connect(&site, &config);
            client.write_all(GET.as_bytes()).unwrap();
            let mut upstream = member.accept();
            upstream.expect(forwarded_get(&site));
            upstream.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok");
            expect(&mut client, OK.as_bytes());
            let kind = if index == 0 { HandshakeKind::Full } else { HandshakeKind::Resumed };
            assert_eq!(client.conn.handshake_kind(), Some(kind), "{version:?}, {index}");
        }
    }
}

#[test]
fn large_bodies_are_forwarded_both_ways() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let config = client_config(&site.enable_tls(HOST), &TLS13);
    let data: Vec<u8> = (0..3_000_000_u32).map(|index| b'a' + (index % 23) as u8).collect();
    let length = data.len();
    let mut client = connect(&site, &config);
    let head = format!("PUT / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {length}\r\n");
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
    let expected = forwarded(&site, &head);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut upstream = member.accept();
            upstream.expect(&expected);
            upstream.expect(&data);
            upstream.send(&response);
            upstream.send(&data);
        });
        client.write_all(format!("{head}\r\n").as_bytes()).unwrap();
        client.write_all(&data).unwrap();
        expect(&mut client, response.as_bytes());
        expect(&mut client, &data);
    });
}

#[test]
fn connection_survives_certificate_rotation() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let old = client_config(&site.enable_tls(HOST), &TLS13);
    let mut client = connect(&site, &old);
    client.write_all(GET.as_bytes()).unwrap();
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    let new = client_config(&site.enable_tls(HOST), &TLS13);
    upstream.send(OK);
    expect(&mut client, OK.as_bytes());
    for client in [&mut client, &mut connect(&site, &new)] {
        client.write_all(GET.as_bytes()).unwrap();
        upstream.expect(forwarded_get(&site));
        upstream.send(OK);
        expect(client, OK.as_bytes());
    }
}

#[test]
fn truncated_response_omits_close_notify() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let config = client_config(&site.enable_tls(HOST), &TLS13);
    let fetch = |response: &str| {
        let mut client = connect(&site, &config);
        client.write_all(GET.as_bytes()).unwrap();
        let mut upstream = member.accept();
        upstream.expect(forwarded_get(&site));
        upstream.send(response);
        expect(&mut client, b"HTTP/1.1 200 OK\r\n");
        drop(upstream);
        let mut rest = String::new();
        client.read_to_string(&mut rest).map(|_| rest)
    };
    let complete = fetch("HTTP/1.1 200 OK\r\n\r\nall").unwrap();
    assert!(complete.ends_with("\r\n\r\nall"), "{complete}");
    let truncated = fetch("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").unwrap_err();
    assert!(matches!(truncated.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof), "{truncated}");
}

#[test]
fn empty_connection_is_no_failure() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let _certificate = site.enable_tls(HOST);
    // A failure is counted only after its connection closes, so one probe would prove nothing.
    for _ in 0..10 {
        let mut client = TcpStream::connect(site.address).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        client.read_to_end(&mut Vec::new()).unwrap();
    }
    assert!(!site.metrics().contains("client_handshake"), "{}", site.metrics());
}

#[test]
fn plaintext_request_fails_handshake() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let _certificate = site.enable_tls(HOST);
    let mut client = TcpStream::connect(site.address).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(GET.as_bytes()).unwrap();
    let mut response = Vec::new();
    // The server may send an alert, and may close with a reset.
    drop(client.read_to_end(&mut response));
    assert!(!response.starts_with(b"HTTP"));
    // The failure is counted only after the connection closes.
    let deadline = Instant::now() + TIMEOUT;
    while !site.metrics().contains("reason=\"client_handshake\"} 1") {
        assert!(Instant::now() < deadline, "{}", site.metrics());
        thread::yield_now();
    }
}
