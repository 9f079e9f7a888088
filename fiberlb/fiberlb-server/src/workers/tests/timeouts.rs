//! Tests of client and member timeouts, and the retries that they cause.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener},
    thread::yield_now,
    time::{Duration, Instant},
};

use fiberlb_http::Reply;

use super::fixture::{Member, Site};
use crate::metadata::records::{CheckRecord, MonitorRecord};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// The member hangs, and is marked down long before its timeout.
#[test]
fn only_safe_request_fails_over_when_member_is_marked_down() {
    let first_monitor = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let second_monitor = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let first_port = first_monitor.local_addr().unwrap().port();
    let second_port = second_monitor.local_addr().unwrap().port();
    let first = Member::new().with_monitor_port(first_port);
    let second = Member::backup().with_monitor_port(second_port);
    let monitor = MonitorRecord {
        interval_ms: 100,
        timeout_ms: 1_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        common: Default::default(),
    };
    let site = Site::with(1, &[&first, &second], Some(monitor), |_| {});
    while !site.metrics().contains("state=\"up\"} 2") {
        yield_now();
    }
    let mut get_client = site.client();
    let mut post_client = site.client();
    get_client.send(GET);
    let mut hung = first.accept();
    assert!(hung.head().starts_with("GET / "));
    post_client.send(POST);
    let mut busy = first.accept();
    assert!(busy.head().starts_with("POST / "));
    drop(first_monitor);
    let mut upstream = second.accept();
    assert!(upstream.head().starts_with("GET / "));
    upstream.send(OK);
    get_client.expect(OK);
    busy.send(OK);
    post_client.expect(OK);
}

#[test]
fn request_that_members_leave_unanswered_is_retried_once() {
    // The members never call `accept`, but the kernel still receives the request.
    let members = [Member::new(), Member::new(), Member::new()];
    let member_timeout = Duration::from_secs(1);
    let site = Site::with(1, &members.each_ref(), None, |listener| {
        listener.member_data_timeout_ms = 1_000;
        listener.member_connect_timeout_ms = 100;
    });
    let mut client = site.client();
    let started_at = Instant::now();
    client.send(GET);
    client.expect(Reply::GatewayTimeout.bytes());
    photon_testkit::budget::time("the gateway timeout", started_at.elapsed(), member_timeout * 2);
    let metrics = site.metrics();
    let name = "fiberlb_retries_total{";
    assert!(metrics.lines().any(|line| line.starts_with(name) && line.ends_with("} 1")), "{metrics}");
}

/// The member could still apply the write later, after the client's newer writes to another member.
#[test]
fn timed_out_put_is_not_retried() {
    let members = [Member::new(), Member::new()];
    let site = Site::with(1, &members.each_ref(), None, |listener| listener.member_data_timeout_ms = 250);
    let mut client = site.client();
    client.send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi");
    client.expect(Reply::GatewayTimeout.bytes());
    let metrics = site.metrics();
    let name = "fiberlb_retries_total{";
    assert!(!metrics.lines().any(|line| line.starts_with(name) && line.ends_with("} 1")), "{metrics}");
}

/// Some servers ignore `Expect: 100-continue`.
#[test]
fn proxy_sends_continue_if_member_does_not() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| listener.client_data_timeout_ms = 1_000);
    let put = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
    let continue_response = "HTTP/1.1 100 Continue\r\n\r\n";
    let mut client = site.client();
    client.send(put);
    let mut upstream = member.accept();
    assert!(upstream.head().starts_with("PUT / "));
    client.expect(continue_response);
    client.send("data");
    upstream.expect("data");
    upstream.send(OK);
    client.expect(OK);

    let mut silent = site.client();
    silent.send(put);
    silent.expect(continue_response);
    // The timeout is the client's (408), not the member's (504).
    silent.expect(Reply::RequestTimeout.bytes());
}

#[test]
fn trickled_request_body_gets_408() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| listener.client_data_timeout_ms = 250);
    let mut client = site.client();
    client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n");
    let mut upstream = member.accept();
    assert!(upstream.head().starts_with("POST / "));
    let mut client = client.into_stream();
    client.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let mut response = [0; 1_024];
    // One byte every 50 ms never triggers the inactivity timeout.
    let response_len = (0..200).find_map(|_| {
        client.write_all(b"a").unwrap();
        client.read(&mut response).ok()
    });
    let bytes = response_len.expect("the request must time out");
    assert!(response[..bytes].starts_with(b"HTTP/1.1 408 "), "{}", response[..bytes].escape_ascii());
}

#[test]
fn websocket_and_event_stream_have_their_own_timeout() {
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n";
    for (headers, response) in [
        (upgrade, format!("HTTP/1.1 101 OK\r\n{upgrade}\r\n")),
        ("", "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n".to_owned()),
    ] {
        let member = Member::new();
        let site = Site::with(1, &[&member], None, |listener| {
            listener.member_data_timeout_ms = 500;
            listener.handling.tunnel_timeout_ms = Some(900);
        });
        let mut client = site.client();
        client.send(format!("GET / HTTP/1.1\r\nHost: a\r\n{headers}\r\n"));
        let mut backend = member.accept();
        backend.head();
        let started_at = Instant::now();
        backend.send(response);
        client.head();
        client.expect_reset();
        assert!(started_at.elapsed() >= Duration::from_millis(900));
    }
}
