//! Replaced forwarding headers, trusted proxies and normalized paths.

use super::fixture::{Member, Site};

const CLIENT_HEADERS: &str = "X-Forwarded-For: 203.0.113.1, 192.0.2.7, 10.0.0.1\r\nX-Forwarded-Proto: https\r\n\
    X_Forwarded_Host: x\r\nx-real-ip: 203.0.113.1\r\nForwarded: for=x\r\nX-Forwarded-Prefix: /cdn\r\n";

fn site(member: &Member) -> Site {
    Site::with(1, &[member], None, |listener| {
        listener.handling.replaces_forwarded = true;
        listener.handling.rewrite.strip_path_prefix = "/api".to_owned();
    })
}

#[test]
fn client_headers_are_replaced_and_the_normalized_path_is_stripped() {
    let member = Member::new();
    let site = site(&member);
    let port = site.address.port();
    let mut client = site.client();
    client.send("HEAD /api/..%2fprivate HTTP/1.1\r\nHost: a\r\n\r\n");
    assert!(client.head().starts_with("HTTP/1.1 400"));
    client.send(format!("GET /x/../%61pi/a?b HTTP/1.1\r\nHost: a\r\n{CLIENT_HEADERS}\r\n"));
    member.accept().expect(format!(
        "GET /a?b HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 127.0.0.1\r\nX-Real-IP: 127.0.0.1\r\n\
         X-Forwarded-Proto: http\r\nX-Forwarded-Port: {port}\r\nX-Forwarded-Host: a\r\n\
         X-Forwarded-Prefix: /api\r\n\r\n"
    ));
}

#[test]
fn trusted_proxy_supplies_client_address() {
    let member = Member::new();
    let mut site = site(&member);
    let port = site.address.port();
    site.change(|listener| {
        listener.handling.trusted_proxies = vec!["127.0.0.1".parse().unwrap(), "10.0.0.0/8".parse().unwrap()];
        listener.handling.allowed_cidrs = vec!["192.0.2.7".parse().unwrap()];
    });
    let mut client = site.client();
    client.send("HEAD / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.7, 192.0.2.8\r\n\r\n");
    assert!(client.head().starts_with("HTTP/1.1 403"));
    client.send(format!("GET /api HTTP/1.1\r\nHost: a\r\n{CLIENT_HEADERS}\r\n"));
    member.accept().expect(format!(
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\nForwarded: for=x\r\n\
         X-Forwarded-For: 203.0.113.1, 192.0.2.7, 10.0.0.1, 127.0.0.1\r\nX-Real-IP: 192.0.2.7\r\n\
         X-Forwarded-Port: {port}\r\nX-Forwarded-Host: a\r\nX-Forwarded-Prefix: /cdn/api\r\n\r\n"
    ));
}
