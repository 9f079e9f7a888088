//! Tests of plan changes and shutdown with requests in flight.

use super::fixture::{Member, Site};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const OK_CLOSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

fn forwarded_get(site: &Site) -> String {
    site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n")
}

#[test]
fn new_plan_applies_only_to_later_requests() {
    let old = Member::new();
    let new = Member::new();
    let mut site = Site::new(&[&old]);
    let mut client = site.client();
    client.send(GET);
    let mut upstream = old.accept();
    upstream.expect(forwarded_get(&site));
    site.set_members(&[&new]);
    upstream.send(OK);
    client.expect(OK);
    client.send(GET);
    let mut upstream = new.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    client.expect(OK);
}

#[test]
fn deleted_listener_completes_in_flight_requests() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut busy = site.client();
    let mut idle = site.client();
    for client in [&mut busy, &mut idle] {
        client.send(GET);
        let mut upstream = member.accept();
        upstream.expect(forwarded_get(&site));
        upstream.send(OK_CLOSE);
        client.expect(OK);
    }
    busy.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    site.delete_listener();
    upstream.send(OK);
    busy.expect(OK_CLOSE);
    busy.expect_eof();
    idle.expect_eof();
}

#[test]
fn response_started_before_deletion_allows_one_more_request() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut busy = site.client();
    let mut idle = site.client();
    idle.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    idle.expect(OK);
    busy.send(GET);
    upstream.expect(forwarded_get(&site));
    upstream.send(&OK[..OK.len() - 1]);
    busy.expect(&OK[..OK.len() - 1]);
    site.delete_listener();
    // This waits out the grace period of the connections that were idle at the close.
    idle.expect_eof();
    upstream.send("k");
    busy.expect("k");
    busy.send(GET);
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    busy.expect(OK_CLOSE);
    busy.expect_eof();
}

#[test]
fn shutdown_waits_for_in_flight_requests() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut first = site.client();
    let mut second = site.client();
    first.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    site.start_drain();
    // An established connection may still send one last request.
    second.send(GET);
    let mut second_upstream = member.accept();
    second_upstream.expect(forwarded_get(&site));
    site.drain();
    for (upstream, client) in [(&mut upstream, &mut first), (&mut second_upstream, &mut second)] {
        upstream.send(OK);
        client.expect(OK_CLOSE);
        client.expect_eof();
    }
    site.join();
}

#[test]
fn shutdown_serves_client_waiting_at_connection_limit() {
    let member = Member::new();
    let site = Site::with_process_limit(1, &[&member]);
    let mut first = site.client();
    let mut second = site.client();
    first.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    second.send(GET);
    site.drain();
    let mut second_upstream = member.accept();
    second_upstream.expect(forwarded_get(&site));
    for (upstream, client) in [(&mut upstream, &mut first), (&mut second_upstream, &mut second)] {
        upstream.send(OK);
        client.expect(OK_CLOSE);
        client.expect_eof();
    }
    site.join();
}
