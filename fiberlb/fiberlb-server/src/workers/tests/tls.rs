//! Clients that speak TLS. To members it makes no difference but for what they are told.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned, SupportedProtocolVersion,
    crypto::ring::default_provider,
    version::{TLS12, TLS13},
};

use super::site::{Member, Site};
use crate::certificates::read_chain;

const TIMEOUT: Duration = Duration::from_secs(20);
const HOST: &str = "a.example";
const GET: &str = "GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

type Client = StreamOwned<ClientConnection, TcpStream>;

/// Clients that believe this certificate, and remember their sessions.
pub(super) fn clients(certificate: &str, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(read_chain(certificate).remove(0)).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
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
    let mut arrived = vec![0; data.len()];
    client.read_exact(&mut arrived).unwrap();
    assert!(arrived == data, "{}", String::from_utf8_lossy(&arrived[..arrived.len().min(2_000)]));
}

fn forwarded(site: &Site, head: &str) -> String {
    site.forwarded(head).replace("Proto: http\r\n", "Proto: https\r\n")
}

fn get(site: &Site) -> String {
    forwarded(site, "GET / HTTP/1.1\r\nHost: a.example\r\n")
}

#[test]
fn requests_pass_in_both_versions_and_any_worker_resumes_a_session() {
    let member = Member::new();
    let mut site = Site::with(3, &[&member], None, |_| {});
    let certificate = site.show(HOST);
    for version in [&TLS12, &TLS13] {
        let config = clients(&certificate, version);
        // Each has another worker, or may have.
        for number in 0..6 {
            let mut client = connect(&site, &config);
            client.write_all(GET.as_bytes()).unwrap();
            let mut there = member.accept();
            there.expect(get(&site));
            there.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok");
            expect(&mut client, OK.as_bytes());
            let kind = if number == 0 { HandshakeKind::Full } else { HandshakeKind::Resumed };
            assert_eq!(client.conn.handshake_kind(), Some(kind), "{version:?}, {number}");
        }
    }
}

#[test]
fn large_data_passes_both_ways() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let config = clients(&site.show(HOST), &TLS13);
    let data: Vec<u8> = (0..3_000_000_u32).map(|number| b'a' + (number % 23) as u8).collect();
    let length = data.len();
    let mut client = connect(&site, &config);
    let head = format!("PUT / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {length}\r\n");
    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
    let expected = forwarded(&site, &head);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut there = member.accept();
            there.expect(&expected);
            there.expect(&data);
            there.send(&answer);
            there.send(&data);
        });
        client.write_all(format!("{head}\r\n").as_bytes()).unwrap();
        client.write_all(&data).unwrap();
        expect(&mut client, answer.as_bytes());
        expect(&mut client, &data);
    });
}

#[test]
fn connection_goes_on_when_its_certificate_is_replaced() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let old = clients(&site.show(HOST), &TLS13);
    let mut client = connect(&site, &old);
    client.write_all(GET.as_bytes()).unwrap();
    let mut there = member.accept();
    there.expect(get(&site));
    let new = clients(&site.show(HOST), &TLS13);
    there.send(OK);
    expect(&mut client, OK.as_bytes());
    for client in [&mut client, &mut connect(&site, &new)] {
        client.write_all(GET.as_bytes()).unwrap();
        there.expect(get(&site));
        there.send(OK);
        expect(client, OK.as_bytes());
    }
}

#[test]
fn end_of_an_answer_is_told_from_an_attack() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let config = clients(&site.show(HOST), &TLS13);
    let answered = |answer: &str| {
        let mut client = connect(&site, &config);
        client.write_all(GET.as_bytes()).unwrap();
        let mut there = member.accept();
        there.expect(get(&site));
        there.send(answer);
        expect(&mut client, b"HTTP/1.1 200 OK\r\n");
        drop(there);
        let mut rest = String::new();
        client.read_to_string(&mut rest).map(|_| rest)
    };
    let whole = answered("HTTP/1.1 200 OK\r\n\r\nall").unwrap();
    assert!(whole.ends_with("\r\n\r\nall"), "{whole}");
    let cut = answered("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").unwrap_err();
    assert!(matches!(cut.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof), "{cut}");
}

#[test]
fn who_speaks_no_tls_reaches_nobody() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let _certificate = site.show(HOST);
    let mut client = TcpStream::connect(site.address).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(GET.as_bytes()).unwrap();
    let mut answer = Vec::new();
    // There may be an alert before the end, which may be a reset.
    drop(client.read_to_end(&mut answer));
    assert!(!answer.starts_with(b"HTTP"));
    // It is counted when the connection has ended.
    let until = Instant::now() + TIMEOUT;
    while !site.metrics().contains("reason=\"client_handshake\"} 1") {
        assert!(Instant::now() < until, "{}", site.metrics());
        thread::yield_now();
    }
}
