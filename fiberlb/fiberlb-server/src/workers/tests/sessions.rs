//! Tests of session persistence.

use super::fixture::{Member, Peer, Site};
use crate::metadata::handling::PersistenceRecord;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// Sends a request with `cookie` and expects it at `member`. Returns the client's cookie after the response.
fn request_at(site: &Site, member: &Member, cookie: &str, response: &str) -> String {
    let mut client = site.client();
    client.send(format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"));
    let mut upstream: Peer = member.accept();
    upstream.expect(site.forwarded(&format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\n")));
    upstream.send(response);
    let head = client.head();
    // The next request then needs a new connection.
    client.expect_eof();
    let set_cookie = head.lines().find_map(|line| line.strip_prefix("Set-Cookie: fiberlb-"));
    set_cookie.map_or_else(
        || cookie.to_owned(),
        |set_cookie| format!("fiberlb-{}", set_cookie.split(';').next().unwrap()),
    )
}

/// A response that closes the member's connection.
fn ok_close() -> String {
    OK.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n")
}

#[test]
fn cookie_sticks_to_drained_member_until_removal() {
    let first = Member::new();
    let second = Member::backup();
    let mut site = Site::with(3, &[&first], None, |_| {});
    site.set_persistence(PersistenceRecord::HttpCookie, &[&first, &second]);
    let session_cookie = request_at(&site, &first, "a=b", &ok_close());
    assert!(session_cookie.starts_with("fiberlb-"), "{session_cookie}");
    assert_eq!(request_at(&site, &first, &session_cookie, &ok_close()), session_cookie);

    let first = first.with_weight(0);
    site.set_members(&[&first, &second]);
    assert_eq!(
        request_at(&site, &first, &session_cookie, &ok_close()),
        session_cookie,
        "the session stays on the drained member"
    );
    let other_cookie = request_at(&site, &second, "a=b", &ok_close());
    assert_ne!(other_cookie, session_cookie, "a new client gets another member");
    site.set_members(&[&second]);
    assert_eq!(
        request_at(&site, &second, &session_cookie, &ok_close()),
        other_cookie,
        "the session moves after removal"
    );
}

#[test]
fn source_ip_sticks_to_drained_member() {
    let first = Member::new();
    let second = Member::backup();
    let mut site = Site::with(3, &[&first], None, |_| {});
    site.set_persistence(PersistenceRecord::SourceIp, &[&first, &second]);
    request_at(&site, &first, "a=b", &ok_close());
    let first = first.with_weight(0);
    site.set_members(&[&first, &second]);
    request_at(&site, &first, "a=b", &ok_close());
    site.set_members(&[&second]);
    request_at(&site, &second, "a=b", &ok_close());
}

#[test]
fn app_cookie_starts_session() {
    let first = Member::new();
    let second = Member::backup();
    let mut site = Site::new(&[&first, &second]);
    let cookie = "SID".to_owned();
    site.set_persistence(PersistenceRecord::AppCookie { cookie }, &[&first, &second]);
    assert_eq!(request_at(&site, &first, "a=b", &ok_close()), "a=b");
    let login = ok_close().replace("\r\n\r\n", "\r\nSet-Cookie: SID=31d4; Path=/\r\n\r\n");
    let session_cookie = request_at(&site, &first, "a=b", &login);
    assert!(session_cookie.starts_with("fiberlb-"), "{session_cookie}");
    let first = first.with_weight(0);
    site.set_members(&[&first, &second]);
    request_at(&site, &first, &format!("SID=31d4; {session_cookie}"), &ok_close());
    request_at(&site, &second, &session_cookie, &ok_close());
}

#[test]
fn ntlm_connection_is_pinned_to_its_client() {
    for header in ["Authorization: NTLM abc", "authorization: negotiate abc"] {
        let member = Member::new();
        let site = Site::new(&[&member]);
        let mut user = site.client();
        user.send(format!("GET /login HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\n"));
        let mut logged_in = member.accept();
        logged_in.head();
        logged_in.send(OK);
        user.head();
        // Another client must get a different connection.
        request_at(&site, &member, "a=b", OK);
        user.send("GET /mail HTTP/1.1\r\nHost: a\r\n\r\n");
        assert!(logged_in.head().starts_with("GET /mail "));
        logged_in.send(OK);
        user.head();
        drop(user);
        logged_in.expect_eof();
    }
}
