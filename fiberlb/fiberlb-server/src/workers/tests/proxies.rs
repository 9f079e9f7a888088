//! Tests of receiving PROXY headers from proxies and sending them to members.

use super::fixture::{Member, Site};
use crate::{
    metadata::records::{ListenerProtocol, ListenerRecord},
    proxy_protocol::ProxyVersion,
};

const HEADER: &str = "PROXY TCP4 192.0.2.7 198.51.100.1 50000 443\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

fn behind_proxies(listener: &mut ListenerRecord) {
    listener.proxies = vec!["127.0.0.0/8".parse().unwrap()];
}

#[test]
fn proxy_header_is_forwarded_and_payload_unchanged() {
    let member = Member::new();
    let mut site = Site::with(1, &[&member], None, |listener| {
        behind_proxies(listener);
        listener.protocol = ListenerProtocol::Tcp;
    });
    site.configure_pool(&[&member], |pool| pool.proxy = Some(ProxyVersion::V1));
    let mut client = site.client();
    // Split the header, and follow it with a payload that looks like another header.
    client.send(&HEADER[..20]);
    client.send([&HEADER[20..], HEADER].concat());
    let mut upstream = member.accept();
    upstream.expect([HEADER, HEADER].concat());
}

#[test]
fn proxy_header_sets_forwarded_address() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, behind_proxies);
    let mut client = site.client();
    client.send([HEADER, "GET / HTTP/1.1\r\nHost: a\r\n\r\n"].concat());
    let expected = site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n").replace("127.0.0.1", "192.0.2.7");
    member.accept().expect(expected);
}

#[test]
fn access_rules_apply_to_proxied_client() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| {
        behind_proxies(listener);
        listener.handling.allowed_cidrs = vec!["192.0.2.0/24".parse().unwrap()];
    });
    let mut client = site.client();
    client.send([HEADER, "GET / HTTP/1.1\r\nHost: a\r\n\r\n"].concat());
    let expected = site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n").replace("127.0.0.1", "192.0.2.7");
    member.accept().expect(expected);
    let mut denied = site.client();
    denied.send(HEADER.replace("192.0.2.7", "203.0.113.7"));
    denied.expect_eof();
}

#[test]
fn access_rules_apply_to_local_proxy_connection() {
    let local: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    let get = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    for protocol in [ListenerProtocol::Tcp, ListenerProtocol::Http] {
        for header in [local, b"PROXY UNKNOWN\r\n", b"PROXY TCP4 127.0.0.1 127.0.0.1 50000 80\r\n"] {
            let member = Member::new();
            let mut site = Site::with(1, &[&member], None, |listener| {
                behind_proxies(listener);
                listener.protocol = protocol;
                listener.handling.allowed_cidrs = vec!["192.0.2.0/24".parse().unwrap()];
            });
            let mut refused = site.client();
            refused.send(header);
            refused.expect_eof();
            site.change(|listener| listener.handling.allowed_cidrs.push("127.0.0.0/8".parse().unwrap()));
            let mut check = site.client();
            check.send([header, get.as_bytes()].concat());
            member.accept().expect("GET / HTTP/1.1\r\nHost: a\r\n");
        }
    }
}

#[test]
fn trusted_proxy_without_header_is_rejected() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, behind_proxies);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    client.expect_reset();
    assert!(site.metrics().contains("reason=\"proxy_header\"} 1"), "{}", site.metrics());
}

#[test]
fn proxy_header_from_untrusted_peer_gets_400() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| {
        listener.proxies = vec!["192.0.2.0/24".parse().unwrap()];
    });
    let mut client = site.client();
    client.send([HEADER, "GET / HTTP/1.1\r\nHost: a\r\n\r\n"].concat());
    client.expect("HTTP/1.1 400 ");
}

#[test]
fn proxy_protocol_connections_are_not_shared() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    site.configure_pool(&[&member], |pool| pool.proxy = Some(ProxyVersion::V1));
    let get = site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n");
    let mut clients = [site.client(), site.client()].map(|client| {
        let header = format!("PROXY TCP4 127.0.0.1 127.0.0.1 {} {}\r\n", client.port(), site.address.port());
        (client, header)
    });
    let mut connections = Vec::new();
    for (client, header) in &mut clients {
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        let mut upstream = member.accept();
        upstream.expect(format!("{header}{get}"));
        upstream.send(OK);
        client.expect(OK);
        connections.push(upstream);
    }
    for ((client, _), upstream) in clients.iter_mut().zip(&mut connections) {
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        upstream.expect(&get);
        upstream.send(OK);
        client.expect(OK);
    }
}
