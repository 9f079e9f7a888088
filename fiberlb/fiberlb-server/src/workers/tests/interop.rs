//! Tests that non-conforming members and disconnecting clients are handled as in other proxies.

use super::fixture::{Member, Peer, Site};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
const PLAIN: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Sends a request, and returns the client and member sockets. The request must open a new member connection.
fn request(site: &Site, member: &Member, head: &str) -> (Peer, Peer) {
    let mut client = site.client();
    client.send(head);
    let mut server = member.accept();
    server.head();
    (client, server)
}

#[test]
fn sloppy_responses_are_repaired_and_their_connections_closed() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let chunks = format!("{CHUNKED}2\r\nok\r\n0\r\n\r\n");
    for (sent, expected) in [
        (PLAIN.replace('\r', ""), PLAIN),
        (PLAIN.replace(": 2", ": 2\r\ncontent-length: 2"), PLAIN),
        (PLAIN.replace(": 2", ": 2, 2"), PLAIN),
        (chunks.replace("OK", "OK\r\nContent-Length: 9"), &chunks),
        (chunks.replace("2\r", "2  \r"), &chunks),
        (chunks.replace('\r', ""), &chunks),
    ] {
        let (mut client, mut server) = request(&site, &member, GET);
        server.send(sent);
        client.expect(expected);
        server.expect_reset();
    }
    let (mut client, mut server) = request(&site, &member, GET);
    server.send(PLAIN.replace(": 2", ": 2\r\nContent-Length: 3"));
    client.expect("HTTP/1.1 502");
}

#[test]
fn http_1_0_client_gets_no_chunks() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let (mut client, mut server) =
        request(&site, &member, "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    server.send(format!("{CHUNKED}2\r\nok\r\n1"));
    client.expect("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nok");
    server.send("\r\n!\r\n0\r\nA: b\r\n\r\n");
    client.expect("!");
    client.expect_eof();
}

#[test]
fn client_disconnect_closes_member_connection() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let (client, mut server) = request(&site, &member, GET);
    client.reset();
    server.expect_eof();

    let (mut client, mut server) = request(&site, &member, GET);
    server.send(CHUNKED.replace("OK", "OK\r\nContent-Type: text/event-stream; charset=utf-8"));
    client.head();
    drop(client);
    server.expect_eof();

    site.change(|listener| listener.handling.abort_on_close = true);
    let (client, mut server) = request(&site, &member, GET);
    drop(client);
    server.expect_eof();
}

#[test]
fn half_closed_client_gets_its_response() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let (mut client, mut server) = request(&site, &member, GET);
    client.shutdown_write();
    for part in [CHUNKED, "2\r\nok\r\n", "0\r\n\r\n"] {
        server.send(part);
        client.expect(part);
    }
}
