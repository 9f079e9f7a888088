//! The limit on request bodies.

use super::fixture::{Member, Site};

fn site(member: &Member) -> Site {
    Site::with(1, &[member], None, |listener| listener.handling.body_bytes_max = 4)
}

#[test]
fn declared_length_is_refused_before_the_body() {
    let member = Member::new();
    let site = site(&member);
    let mut client = site.client();
    client.send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n");
    assert!(client.head().starts_with("HTTP/1.1 413"));
    let head = "PUT /fits HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n";
    let mut client = site.client();
    client.send(format!("{head}\r\nabcd"));
    member.accept().expect(site.forwarded(head) + "abcd");
}

#[test]
fn chunked_body_is_cut_before_it_exceeds_the_limit() {
    let member = Member::new();
    let site = site(&member);
    let mut client = site.client();
    let head = "PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n";
    let chunks = "2\r\nab\r\n2\r\ncd\r\n";
    client.send(format!("{head}\r\n{chunks}"));
    let mut backend = member.accept();
    backend.expect(site.forwarded(head) + chunks);
    client.send("1\r\ne\r\n0\r\n\r\n");
    assert!(client.head().starts_with("HTTP/1.1 413"));
    backend.expect_eof();
}
