//! How long clients and members wait for each other, and what becomes of requests meanwhile.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener},
    thread::yield_now,
    time::{Duration, Instant},
};

use fiberlb_http::Reply;

use super::site::{Member, Site};
use crate::metadata::records::{CheckRecord, MonitorRecord};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// The member hangs, and its time-out is far away.
#[test]
fn request_goes_on_when_its_member_is_found_down_if_that_does_no_harm() {
    let [checked, well] = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
    let [first_at, second_at] = [&checked, &well].map(|checked| checked.local_addr().unwrap().port());
    let (first, second) = (Member::new().checked_at(first_at), Member::backup().checked_at(second_at));
    let monitor = MonitorRecord {
        interval_ms: 100,
        timeout_ms: 1_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        about: Default::default(),
    };
    let site = Site::with(1, &[&first, &second], Some(monitor), |_| {});
    while !site.metrics().contains("state=\"up\"} 2") {
        yield_now();
    }
    let (mut harmless, mut other) = (site.client(), site.client());
    harmless.send(GET);
    let mut hung = first.accept();
    assert!(hung.head().starts_with("GET / "));
    other.send(POST);
    let mut busy = first.accept();
    assert!(busy.head().starts_with("POST / "));
    drop(checked);
    let mut there = second.accept();
    assert!(there.head().starts_with("GET / "));
    there.send(OK);
    harmless.expect(OK);
    busy.send(OK);
    other.expect(OK);
}

#[test]
fn request_that_members_leave_unanswered_goes_to_one_more_and_not_for_long() {
    // The kernel takes what they are sent.
    let members = [Member::new(), Member::new(), Member::new()];
    let silence = Duration::from_secs(1);
    let site = Site::with(1, &members.each_ref(), None, |listener| {
        (listener.member_data_timeout_ms, listener.member_connect_timeout_ms) = (1_000, 100);
    });
    let (mut client, begun) = (site.client(), Instant::now());
    client.send(GET);
    client.expect(Reply::GatewayTimeout.bytes());
    photon_testkit::budget::time("the gateway timeout", begun.elapsed(), silence * 2);
    let (metrics, name) = (site.metrics(), "fiberlb_retries_total{");
    assert!(metrics.lines().any(|line| line.starts_with(name) && line.ends_with("} 1")), "{metrics}");
}

/// The member may still make the change, after others that the client makes elsewhere.
#[test]
fn change_that_a_member_leaves_unanswered_goes_to_nobody_else() {
    let members = [Member::new(), Member::new()];
    let site = Site::with(1, &members.each_ref(), None, |listener| listener.member_data_timeout_ms = 250);
    let mut client = site.client();
    client.send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi");
    client.expect(Reply::GatewayTimeout.bytes());
    let (metrics, name) = (site.metrics(), "fiberlb_retries_total{");
    assert!(!metrics.lines().any(|line| line.starts_with(name) && line.ends_with("} 1")), "{metrics}");
}

/// Some servers do not know what the client waits for.
#[test]
fn client_that_waits_for_a_word_gets_it_though_the_member_says_nothing() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| listener.client_data_timeout_ms = 1_000);
    let put = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
    let word = "HTTP/1.1 100 Continue\r\n\r\n";
    let mut client = site.client();
    client.send(put);
    let mut there = member.accept();
    assert!(there.head().starts_with("PUT / "));
    client.expect(word);
    client.send("data");
    there.expect("data");
    there.send(OK);
    client.expect(OK);

    let mut silent = site.client();
    silent.send(put);
    silent.expect(word);
    // The member is not to blame.
    silent.expect(Reply::RequestTimeout.bytes());
}

#[test]
fn client_that_trickles_its_data_does_not_keep_a_member() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| listener.client_data_timeout_ms = 250);
    let mut client = site.client();
    client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n");
    let mut there = member.accept();
    assert!(there.head().starts_with("POST / "));
    let mut client = client.into_stream();
    client.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let mut answer = [0; 1_024];
    // It is never silent for long, and each byte takes its time.
    let answered = (0..200).find_map(|_| {
        client.write_all(b"a").unwrap();
        client.read(&mut answer).ok()
    });
    let bytes = answered.expect("it may go on for ever");
    assert!(answer[..bytes].starts_with(b"HTTP/1.1 408 "), "{}", answer[..bytes].escape_ascii());
}
