//! Tests of successful HTTP/1.1 exchanges with each kind of framing.

use std::thread;

use super::fixture::{Member, Site};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

#[test]
fn keep_alive_and_pipelining_reuse_connections() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("GET /1 HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("GET /1 HTTP/1.1\r\nHost: a\r\n"));
    upstream.send(OK);
    client.expect(OK);

    // Two pipelined requests, the second one fragmented.
    client.send("GET /2 HTTP/1.1\r\nHost: a\r\n\r\nPUT /3 HTTP/1.1\r\nHost: a\r\nContent-Le");
    upstream.expect(site.forwarded("GET /2 HTTP/1.1\r\nHost: a\r\n"));
    upstream.send(OK);
    client.expect(OK);
    client.send("ngth: 4\r\n\r\nda");
    upstream.expect(site.forwarded("PUT /3 HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n") + "da");
    client.send("ta");
    upstream.expect("ta");
    upstream.send(OK);
    client.expect(OK);
    assert!(site.metrics().contains("fiberlb_requests_total{"), "{}", site.metrics());
}

#[test]
fn chunked_bodies_are_forwarded_unchanged() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n");
    let mut upstream = member.accept();
    let head = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n";
    upstream.expect(site.forwarded(head) + "3\r\nabc\r\n");
    client.send("0\r\nX-Sum: 1\r\n");
    client.send("\r\n");
    upstream.expect("0\r\nX-Sum: 1\r\n\r\n");
    for part in ["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1", "\r\na\r\n", "0\r\n\r\n"] {
        upstream.send(part);
    }
    client.expect("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n");
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
}

#[test]
fn large_bodies_are_forwarded_both_ways() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let data: Vec<u8> = (0..6_000_000_u32).map(|number| b'a' + (number % 23) as u8).collect();
    let length = data.len();
    let data = &data;
    let mut client = site.client();
    client.send(format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n"));
    let mut upstream = member.accept();
    upstream.expect(site.forwarded(&format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n")));
    thread::scope(|scope| {
        let mut sender = client.duplicate();
        scope.spawn(move || sender.send(data));
        upstream.expect(data);
    });
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
    upstream.send(&head);
    client.expect(&head);
    thread::scope(|scope| {
        let mut sender = upstream.duplicate();
        scope.spawn(move || sender.send(data));
        client.expect(data);
    });
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
}

#[test]
fn bodyless_responses_end_after_head() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("HEAD / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("HEAD / HTTP/1.1\r\nHost: a\r\n"));
    let mut response = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n";
    for next in
        ["HTTP/1.1 204 No Content\r\n\r\n", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", OK]
    {
        upstream.send(response);
        client.expect(response);
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
        response = next;
    }
    upstream.send(response);
    client.expect(response);
}

#[test]
fn response_without_length_ends_at_close() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    upstream.send("HTTP/1.1 200 OK\r\n\r\nsome");
    client.expect("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nsome");
    upstream.send(" more");
    drop(upstream);
    client.expect(" more");
    client.expect_eof();
}

#[test]
fn final_response_survives_unread_client_data() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    client.send("GET /more HTTP/1.1\r\nHost: a\r\n\r\n");
    upstream.send(OK);
    client.expect("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok");
    client.expect_eof();
}

#[test]
fn continue_response_is_forwarded() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    let head = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 4\r\n";
    client.send(format!("{head}\r\n"));
    let mut upstream = member.accept();
    upstream.expect(site.forwarded(head));
    upstream.send("HTTP/1.1 100 Continue\r\n\r\n");
    client.expect("HTTP/1.1 100 Continue\r\n\r\n");
    client.send("data");
    upstream.expect("data");
    upstream.send(OK);
    client.expect(OK);
}

#[test]
fn early_response_is_forwarded_and_closes_connection() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    let head = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n";
    client.send(format!("{head}\r\nsome"));
    let mut upstream = member.accept();
    upstream.expect(site.forwarded(head) + "some");
    upstream.send("HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n");
    client.expect("HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    client.send([b'a'; 100_000]);
    client.expect_eof();
}

#[test]
fn upgraded_connection_propagates_half_close() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nearly");
    let mut upstream = member.accept();
    let head = "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: upgrade\r\n";
    upstream.expect(site.forwarded(head));
    upstream
        .send("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\nhello");
    let head = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n";
    client.expect(format!("{head}hello"));
    upstream.expect("early");
    client.send("last words");
    client.shutdown_write();
    upstream.expect("last words");
    upstream.expect_eof();
    upstream.send("still here");
    client.expect("still here");
    drop(upstream);
    client.expect_eof();
}
