//! Requests that go another way than to the default pool, and clients that do not get everything.

use fiberlb_http::Reply;
use uuid::Uuid;

use super::site::{Member, Peer, Site};
use crate::metadata::{
    handling::{ActionRecord, Comparison, PartRecord, Passed, PolicyRecord, RuleRecord},
    records::Stamp,
};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// What becomes of requests for everything below a path.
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

/// A member gets a request, and answers it.
fn answer(site: &Site, there: &mut Peer, path: &str) {
    there.expect(site.forwarded(&format!("GET {path} HTTP/1.1\r\nHost: a.example:80\r\n")));
    there.send(OK);
}

#[test]
fn policies_choose_pools_and_redirect_within_one_connection() {
    let (usual, other) = (Member::new(), Member::new());
    let mut site = Site::new(&[&usual]);
    let pool = site.add_pool(&[&other]);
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
    let mut there = usual.accept();
    answer(&site, &mut there, "/");
    client.expect(OK);
    get(&mut client, "/api/1");
    answer(&site, &mut other.accept(), "/api/1");
    client.expect(OK);
    get(&mut client, "/secure?a=b");
    let moved = "HTTP/1.1 301 Moved Permanently\r\nLocation: https://a.example/secure?a=b\r\nContent-Length: 0\r\n\r\n";
    client.expect(moved);
    get(&mut client, "/api/internal");
    assert!(client.head().starts_with("HTTP/1.1 403 Forbidden\r\n"));
    client.expect("The request is not allowed.\n");
    get(&mut client, "/again");
    answer(&site, &mut there, "/again");
    client.expect(OK);

    // Who has not sent all of it is not waited for.
    client.send("POST /secure HTTP/1.1\r\nHost: a.example\r\nContent-Length: 10\r\n\r\n");
    assert!(client.head().ends_with("Content-Length: 0\r\nConnection: close\r\n\r\n"));
    client.expect_end();
}

#[test]
fn pool_of_a_policy_fails_for_itself() {
    let usual = Member::new();
    let mut site = Site::new(&[&usual]);
    let pool = site.add_pool(&[]);
    site.change(|listener| {
        listener.handling.policies = vec![policy("/api", ActionRecord::RedirectToPool { pool })];
    });
    let mut client = site.client();
    get(&mut client, "/api");
    client.expect(Reply::Unavailable.bytes());
    client.expect_end();
}

/// The status of an answer of ours, which is read whole.
fn told(client: &mut Peer) -> u16 {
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
fn client_that_asks_too_often_is_told_so() {
    let site = Site::with(2, &[], None, |listener| {
        listener.handling.client_requests_max = 1;
        listener.handling.policies = vec![policy("/", ActionRecord::Reject)];
    });
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n".repeat(50));
    let statuses: Vec<u16> = (0..50).map(|_| told(&mut client)).collect();
    // They are answered in less than 50 seconds.
    assert!(statuses[0] == 403 && statuses.contains(&429), "{statuses:?}");
}

#[test]
fn client_with_too_many_connections_is_told_so() {
    let member = Member::new();
    let site = Site::with(2, &[&member], None, |listener| listener.handling.client_connections_max = 1);
    let (mut first, mut second) = (site.client(), site.client());
    get(&mut first, "/first");
    get(&mut second, "/second");
    let mut there = member.accept();
    // Two workers let them in, so either may have been the first.
    let is_first = there.head().starts_with("GET /first ");
    there.send(OK);
    let (mut served, mut surplus) = if is_first { (first, second) } else { (second, first) };
    served.expect(OK);
    assert_eq!(told(&mut surplus), 429);
    surplus.expect_end();
}

#[test]
fn only_clients_of_allowed_networks_are_let_in() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut client = site.client();
    get(&mut client, "/");
    let mut there = member.accept();
    answer(&site, &mut there, "/");
    client.expect(OK);
    site.change(|listener| listener.handling.allowed_cidrs = vec!["10.0.0.0/8".parse().unwrap()]);
    get(&mut client, "/");
    assert!(client.head().starts_with("HTTP/1.1 403 "));
    site.client().expect_end();
    site.change(|listener| listener.handling.allowed_cidrs.push("127.0.0.0/8".parse().unwrap()));
    client = site.client();
    get(&mut client, "/");
    answer(&site, &mut there, "/");
    client.expect(OK);
}

#[test]
fn client_that_is_a_proxy_may_say_what_its_clients_speak() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let mut client = site.client();
    get(&mut client, "/");
    let mut there = member.accept();
    answer(&site, &mut there, "/");
    client.expect(OK);
    site.change(|listener| {
        listener.handling.passed = Passed { x_forwarded_proto: true, ..Passed::default() };
    });
    client.send("GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\n\r\n");
    let port = site.address.port();
    there.expect(format!(
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Port: {port}\r\n\r\n"
    ));
}
