//! Clients that come back to their members.

use super::site::{Member, Peer, Site};
use crate::metadata::handling::PersistenceRecord;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// Asks with a cookie, and returns the one that the client has afterwards.
fn ask(site: &Site, member: &Member, cookie: &str, answer: &str) -> String {
    let mut client = site.client();
    client.send(format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"));
    let mut there: Peer = member.accept();
    there.expect(site.forwarded(&format!("GET / HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\n")));
    there.send(answer);
    let head = client.head();
    // So the next request needs a connection again.
    client.expect_end();
    let set = head.lines().find_map(|line| line.strip_prefix("Set-Cookie: fiberlb-"));
    set.map_or_else(|| cookie.to_owned(), |set| format!("fiberlb-{}", set.split(';').next().unwrap()))
}

/// An answer behind which the member's connection ends.
fn last() -> String {
    OK.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n")
}

#[test]
fn cookie_leads_back_to_a_member_that_is_drained_and_away_from_one_that_is_gone() {
    let (first, second) = (Member::new(), Member::backup());
    let mut site = Site::with(3, &[&first], None, |_| {});
    site.bind_clients(PersistenceRecord::HttpCookie, &[&first, &second]);
    let known = ask(&site, &first, "a=b", &last());
    assert!(known.starts_with("fiberlb-"), "{known}");
    assert_eq!(ask(&site, &first, &known, &last()), known);

    let first = first.weighing(0);
    site.serve(&[&first, &second]);
    assert_eq!(ask(&site, &first, &known, &last()), known, "it is known there");
    let other = ask(&site, &second, "a=b", &last());
    assert_ne!(other, known, "a new client goes elsewhere");
    site.serve(&[&second]);
    assert_eq!(ask(&site, &second, &known, &last()), other, "its member is gone");
}

#[test]
fn address_leads_back_to_a_member_that_is_drained() {
    let (first, second) = (Member::new(), Member::backup());
    let mut site = Site::with(3, &[&first], None, |_| {});
    site.bind_clients(PersistenceRecord::SourceIp, &[&first, &second]);
    ask(&site, &first, "a=b", &last());
    let first = first.weighing(0);
    site.serve(&[&first, &second]);
    ask(&site, &first, "a=b", &last());
    site.serve(&[&second]);
    ask(&site, &second, "a=b", &last());
}

#[test]
fn application_s_cookie_begins_a_session() {
    let (first, second) = (Member::new(), Member::backup());
    let mut site = Site::new(&[&first, &second]);
    let cookie = "SID".to_owned();
    site.bind_clients(PersistenceRecord::AppCookie { cookie }, &[&first, &second]);
    assert_eq!(ask(&site, &first, "a=b", &last()), "a=b");
    let login = last().replace("\r\n\r\n", "\r\nSet-Cookie: SID=31d4; Path=/\r\n\r\n");
    let known = ask(&site, &first, "a=b", &login);
    assert!(known.starts_with("fiberlb-"), "{known}");
    let first = first.weighing(0);
    site.serve(&[&first, &second]);
    ask(&site, &first, &format!("SID=31d4; {known}"), &last());
    ask(&site, &second, &known, &last());
}

#[test]
fn member_connection_with_a_login_serves_only_its_client_and_ends_with_it() {
    for header in ["Authorization: NTLM abc", "authorization: negotiate abc"] {
        let member = Member::new();
        let site = Site::new(&[&member]);
        let mut user = site.client();
        user.send(format!("GET /login HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\n"));
        let mut logged_in = member.accept();
        logged_in.head();
        logged_in.send(OK);
        user.head();
        // A stranger needs a connection of its own.
        ask(&site, &member, "a=b", OK);
        user.send("GET /mail HTTP/1.1\r\nHost: a\r\n\r\n");
        assert!(logged_in.head().starts_with("GET /mail "));
        logged_in.send(OK);
        user.head();
        drop(user);
        logged_in.expect_end();
    }
}
