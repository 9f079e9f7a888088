//! Tests of L7 policies, access rules and per-client limits.

use fiberlb_http::Reply;
use uuid::Uuid;

use super::fixture::{Member, Peer, Site};
use crate::metadata::{
    handling::{ActionRecord, Comparison, PartRecord, PassthroughHeaders, PolicyRecord, RuleRecord},
    records::Stamp,
};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// A policy that applies `action` to all paths that start with `path`.
pub(super) fn policy(path: &str, action: ActionRecord) -> PolicyRecord {
    let rule = RuleRecord {
        id: Uuid::nil(),
        is_enabled: true,
        part: PartRecord::Path,
        comparison: Comparison::StartsWith,
        value: path.to_owned(),
        is_inverted: false,
        notes: Default::default(),
        times_unix_ms: None,
    };
    PolicyRecord {
        id: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        action,
        rules: vec![rule],
        stamp: Stamp::default(),
        notes: Default::default(),
    }
}

fn get(client: &mut Peer, path: &str) {
    client.send(format!("GET {path} HTTP/1.1\r\nHost: a.example:80\r\n\r\n"));
}

/// Expects a request for `path` at the member, and responds with `OK`.
fn respond(site: &Site, upstream: &mut Peer, path: &str) {
    upstream.expect(site.forwarded(&format!("GET {path} HTTP/1.1\r\nHost: a.example:80\r\n")));
    upstream.send(OK);
}

#[test]
fn policies_choose_pools_and_redirect_within_one_connection() {
    let default_member = Member::new();
    let api_member = Member::new();
    let mut site = Site::new(&[&default_member]);
    let pool = site.add_pool(&[&api_member]);
    let prefix = "https://{host}".to_owned();
    site.change(|listener| {
        listener.handling.policies = vec![
            policy("/api", ActionRecord::RedirectToPool { pool }),
            policy("/secure", ActionRecord::RedirectPrefix { prefix, status: 301 }),
            policy("/api/internal", ActionRecord::Reject),
        ];
    });
    let mut client = site.client();
    get(&mut client, "/");
    let mut upstream = default_member.accept();
    respond(&site, &mut upstream, "/");
    client.expect(OK);
    get(&mut client, "/api/1");
    respond(&site, &mut api_member.accept(), "/api/1");
    client.expect(OK);
    get(&mut client, "/secure?a=b");
    let redirect = "HTTP/1.1 301 Moved Permanently\r\nLocation: https://a.example/secure?a=b\r\nContent-Length: 0\r\n\r\n";
    client.expect(redirect);
    get(&mut client, "/api/internal");
    assert!(client.head().starts_with("HTTP/1.1 403 Forbidden\r\n"));
    client.expect("The request is not allowed.\n");
    get(&mut client, "/again");
    respond(&site, &mut upstream, "/again");
    client.expect(OK);

    // The proxy does not wait for an incomplete body, and closes the connection instead.
    client.send("POST /secure HTTP/1.1\r\nHost: a.example\r\nContent-Length: 10\r\n\r\n");
    assert!(client.head().ends_with("Content-Length: 0\r\nConnection: close\r\n\r\n"));
    client.expect_eof();
}

#[test]
fn empty_policy_pool_does_not_fall_back_to_default() {
    let default_member = Member::new();
    let mut site = Site::new(&[&default_member]);
    let pool = site.add_pool(&[]);
    site.change(|listener| {
        listener.handling.policies = vec![policy("/api", ActionRecord::RedirectToPool { pool })];
    });
    let mut client = site.client();
    get(&mut client, "/api");
    client.expect(Reply::Unavailable.bytes());
    client.expect_eof();
}

/// Reads a whole 403 or 429 response and returns its status.
fn read_rejection(client: &mut Peer) -> u16 {
    let head = client.head();
    let status = head[9..12].parse().unwrap();
    client.expect(match status {
        429 => "There are too many requests from your address.\n",
        _ => "The request is not allowed.\n",
    });
    assert_eq!(head.contains("\r\nRetry-After: 1\r\n"), status == 429, "{head}");
    status
}

#[test]
fn request_limit_responds_with_429() {
    let site = Site::with(2, &[], None, |listener| {
        listener.handling.client_requests_max = 1;
        listener.handling.policies = vec![policy("/", ActionRecord::Reject)];
    });
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n".repeat(50));
    let statuses: Vec<u16> = (0..50).map(|_| read_rejection(&mut client)).collect();
    // The limit is one per second, and the 50 requests take less than 50 seconds.
    assert!(statuses[0] == 403 && statuses.contains(&429), "{statuses:?}");
}

#[test]
fn per_client_connection_limit_responds_with_429() {
    let member = Member::new();
    let site = Site::with(2, &[&member], None, |listener| listener.handling.client_connections_max = 1);
    let mut first = site.client();
    let mut second = site.client();
    get(&mut first, "/first");
    get(&mut second, "/second");
    let mut upstream = member.accept();
    // With two workers, either connection may have been accepted first.
    let is_first = upstream.head().starts_with("GET /first ");
    upstream.send(OK);
    let (mut served, mut surplus) = if is_first { (first, second) } else { (second, first) };
    served.expect(OK);
    assert_eq!(read_rejection(&mut surplus), 429);
    surplus.expect_eof();
}

#[test]
fn allowed_cidrs_apply_to_new_and_open_connections() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut client = site.client();
    get(&mut client, "/");
    let mut upstream = member.accept();
    respond(&site, &mut upstream, "/");
    client.expect(OK);
    site.change(|listener| listener.handling.allowed_cidrs = vec!["10.0.0.0/8".parse().unwrap()]);
    get(&mut client, "/");
    assert!(client.head().starts_with("HTTP/1.1 403 "));
    site.client().expect_eof();
    site.change(|listener| listener.handling.allowed_cidrs.push("127.0.0.0/8".parse().unwrap()));
    client = site.client();
    get(&mut client, "/");
    respond(&site, &mut upstream, "/");
    client.expect(OK);
}

#[test]
fn x_forwarded_proto_can_be_passed_through() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut client = site.client();
    get(&mut client, "/");
    let mut upstream = member.accept();
    respond(&site, &mut upstream, "/");
    client.expect(OK);
    site.change(|listener| {
        listener.handling.passed =
            PassthroughHeaders { x_forwarded_proto: true, ..PassthroughHeaders::default() };
    });
    client.send("GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\n\r\n");
    let port = site.address.port();
    upstream.expect(format!(
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Port: {port}\r\n\r\n"
    ));
}
