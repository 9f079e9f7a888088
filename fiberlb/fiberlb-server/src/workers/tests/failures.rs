//! Tests of invalid requests, failing members, retries and limits.

use fiberlb_http::Reply;

use super::fixture::{Member, Site};
use crate::metadata::records::{CheckRecord, MonitorRecord};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

fn forwarded_get(site: &Site) -> String {
    site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n")
}

fn forwarded_post(site: &Site) -> String {
    site.forwarded("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n") + "hi"
}

#[test]
fn ambiguous_framing_gets_400() {
    let site = Site::new(&[]);
    let mut client = site.client();
    client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.expect(Reply::BadRequest.bytes());
    client.expect_eof();
}

#[test]
fn empty_pool_responds_with_503() {
    let site = Site::new(&[]);
    let mut client = site.client();
    client.send("HEAD / HTTP/1.1\r\nHost: a\r\n\r\n");
    client.expect(Reply::Unavailable.head());
    client.expect_eof();
    assert!(site.metrics().contains("reason=\"no_member\"} 1"), "{}", site.metrics());
}

#[test]
fn connection_closed_by_member_is_not_reused() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    client.expect(OK);
    drop(upstream);
    // A POST is never retried, so it would fail on the closed connection.
    client.send(POST);
    let mut upstream = member.accept();
    upstream.expect(forwarded_post(&site));
    upstream.send(OK);
    client.expect(OK);
}

#[test]
fn idempotent_request_is_retried_after_idle_close() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let mut client = site.client();
    client.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    client.expect(OK);
    // The member closes the connection just as it is reused.
    client.send(GET);
    upstream.expect(forwarded_get(&site));
    drop(upstream);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    client.expect(OK);
}

#[test]
fn delivered_post_is_not_retried() {
    let first = Member::new();
    let second = Member::backup();
    let site = Site::new(&[&first, &second]);
    let mut client = site.client();
    client.send(POST);
    first.accept().expect(forwarded_post(&site));
    client.expect(Reply::BadGateway.bytes());
}

#[test]
fn request_fails_over_when_member_dies() {
    let first = Member::new();
    let second = Member::backup();
    let site = Site::new(&[&first, &second]);
    let mut client = site.client();
    client.send(GET);
    first.accept().expect(forwarded_get(&site));
    let mut upstream = second.accept();
    upstream.expect(forwarded_get(&site));
    upstream.send(OK);
    client.expect(OK);
    // After a refused connection the POST was never delivered, so it can be retried.
    drop(first);
    client.send(POST);
    let mut upstream = second.accept();
    upstream.expect(forwarded_post(&site));
    upstream.send(OK);
    client.expect(OK);
}

#[test]
fn failure_of_only_member_spends_no_retry() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    drop(member);
    let mut client = site.client();
    client.send(GET);
    client.expect(Reply::BadGateway.bytes());
    let metrics = site.metrics();
    let name = "fiberlb_retries_total{";
    assert!(metrics.lines().any(|line| line.starts_with(name) && line.ends_with("} 0")), "{metrics}");
}

#[test]
fn truncated_response_resets_client() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
    ] {
        let mut client = site.client();
        client.send(GET);
        let mut upstream = member.accept();
        upstream.expect(forwarded_get(&site));
        upstream.send(head);
        client.expect(head);
        drop(upstream);
        client.expect_reset();
    }
}

#[test]
fn silent_member_and_client_time_out() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| {
        listener.client_data_timeout_ms = 300;
        listener.member_data_timeout_ms = 50;
    });
    let mut client = site.client();
    client.send(GET);
    let mut upstream = member.accept();
    upstream.expect(forwarded_get(&site));
    client.expect(Reply::GatewayTimeout.bytes());
    upstream.expect_eof();

    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\n");
    client.expect(Reply::RequestTimeout.bytes());
    site.client().expect_eof();
}

#[test]
fn client_waits_at_connection_limit() {
    let member = Member::new();
    for site in [
        Site::with(1, &[&member], None, |listener| listener.connections_max = 1),
        // The process limit instead of the listener's.
        Site::with_process_limit(1, &[&member]),
    ] {
        let mut first = site.client();
        first.send(GET);
        let mut upstream = member.accept();
        upstream.expect(forwarded_get(&site));
        upstream.send(OK);
        first.expect(OK);
        let mut second = site.client();
        second.send("GET /second HTTP/1.1\r\nHost: a\r\n\r\n");
        first.send(GET);
        upstream.expect(forwarded_get(&site));
        upstream.send(OK);
        first.expect(OK);
        drop(first);
        upstream.expect(site.forwarded("GET /second HTTP/1.1\r\nHost: a\r\n"));
        upstream.send(OK);
        second.expect(OK);
    }
}

#[test]
fn failed_health_check_is_reported() {
    let alive = Member::new();
    let dead = Member::new();
    let monitor = MonitorRecord {
        interval_ms: 100,
        timeout_ms: 100,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        common: Default::default(),
    };
    let mut site = Site::with(1, &[&alive, &dead], Some(monitor), |_| {});
    drop(dead);
    let is_down = |message: &str| message == "down: connection refused";
    site.wait(|status| status.record().members.iter().any(|remark| is_down(&remark.message)));
    assert!(site.metrics().contains("state=\"down\"} 1"), "{}", site.metrics());
}

#[test]
fn multiple_workers_serve_all_clients() {
    let member = Member::new();
    let site = Site::with(3, &[&member], None, |_| {});
    let mut clients: Vec<_> = (0..30).map(|_| site.client()).collect();
    clients.iter_mut().for_each(|client| client.send(GET));
    // No response is sent until all requests have arrived, so each needs its own connection.
    let members: Vec<_> = clients.iter().map(|_| member.accept()).collect();
    for mut upstream in members {
        upstream.expect(forwarded_get(&site));
        upstream.send(OK);
    }
    clients.iter_mut().for_each(|client| client.expect(OK));
    let metrics = site.metrics();
    assert!(
        metrics.lines().any(|line| line.starts_with("fiberlb_requests_total{") && line.ends_with("} 30")),
        "{metrics}"
    );
}
