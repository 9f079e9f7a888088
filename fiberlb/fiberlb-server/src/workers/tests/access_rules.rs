//! Access rules: addresses, basic auth and forward auth.

use metadata_store::{decode, encode};

use super::fixture::{Member, Peer, Site};
use crate::metadata::{
    access::{AccessRuleRecord, LoginRecord, PasswordHash},
    records::ListenerRecord,
};

const NO_CONTENT: &str = "HTTP/1.1 204 No Content\r\n\r\n";

fn admin_rule(login: Option<LoginRecord>) -> AccessRuleRecord {
    AccessRuleRecord {
        name: "admin".to_owned(),
        paths: vec!["/admin".to_owned()],
        login,
        ..Default::default()
    }
}

fn forward_auth_site(member: &Member, auth: &Member) -> Site {
    let mut site = Site::new(&[member]);
    let pool = site.add_pool(&[auth]);
    let headers = vec!["Remote-User".to_owned()];
    let login = LoginRecord::Forward { pool, path: "/verify".to_owned(), headers };
    site.change(|listener| listener.handling.access_rules = vec![admin_rule(Some(login))]);
    site
}

fn head_status(client: &mut Peer, target: &str, headers: &str) -> String {
    client.send(format!("HEAD {target} HTTP/1.1\r\nHost: a\r\n{headers}\r\n"));
    client.head()[9..12].to_owned()
}

#[test]
fn forward_auth_decides_each_pipelined_request() {
    let member = Member::new();
    let auth = Member::new();
    let site = forward_auth_site(&member, &auth);
    let mut client = site.client();
    client.send(
        "POST /x/../admin?q HTTP/1.1\r\nHost: A.\r\nCookie: s=1\r\nRemote_User: root\r\nX-Forwarded-Uri: /\r\n\
         X-Original-URL: /\r\nContent-Length: 2\r\n\r\nhiGET /admin HTTP/1.1\r\nHost: a\r\n\r\n\
         GET /public HTTP/1.1\r\nHost: a\r\nremote-user: root\r\n\r\n",
    );
    let mut server = auth.accept();
    server.expect(
        "GET /verify HTTP/1.1\r\nHost: A.\r\nCookie: s=1\r\nX-Forwarded-Method: POST\r\nX-Forwarded-Proto: http\r\n\
         X-Forwarded-Host: a\r\nX-Forwarded-Uri: /admin?q\r\nX-Forwarded-For: 127.0.0.1\r\n\
         X-Real-IP: 127.0.0.1\r\n\r\n",
    );
    server.send("HTTP/1.1 204 OK\r\nremote-user: ada\r\nRemote-Other: x\r\nSet-Cookie: s=2\r\n\r\n");
    let mut backend = member.accept();
    let head = backend.head();
    assert!(head.starts_with("POST /admin?q ") && head.contains("\r\nRemote-User: ada\r\n"), "{head}");
    assert!(!head.contains("root") && !head.contains("Other") && !head.contains("Original"), "{head}");
    backend.expect("hi");
    backend.send(NO_CONTENT);
    client.expect("HTTP/1.1 204 No Content\r\nSet-Cookie: s=2\r\n\r\n");

    assert!(server.head().contains("X-Forwarded-Method: GET"));
    let headers = "HTTP/1.1 302 Found\r\nLocation: https://login/\r\nSet-Cookie: a=1\r\nSet-Cookie: b=2\r\n";
    server.send(format!("{headers}Transfer-Encoding: chunked\r\n\r\n2\r\ngo\r\n0\r\n\r\n"));
    client.expect(format!("{headers}Content-Length: 2\r\n\r\ngo"));

    backend.expect(site.forwarded("GET /public HTTP/1.1\r\nHost: a\r\n"));
}

#[test]
fn broken_auth_server_denies_the_request() {
    let member = Member::new();
    let auth = Member::new();
    let mut site = forward_auth_site(&member, &auth);
    site.change(|listener| listener.member_data_timeout_ms = 200);
    let upgrade = "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    for response in ["", "200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n", upgrade] {
        let mut client = site.client();
        client.send("GET /admin HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
        let mut server = auth.accept();
        server.send(response);
        assert!(client.head().starts_with("HTTP/1.1 503"), "{response}");
    }
    // Without the auth pool, the default pool must not stand in. Its silent member would cause a 504.
    site.edit(|state| {
        let is_default = |id| state.listeners.values().any(|listener| listener.pool == Some(id));
        state.pools = state.pools.clone().into_iter().filter(|(id, _)| is_default(*id)).collect();
    });
    assert_eq!(head_status(&mut site.client(), "/admin", ""), "503");
}

#[test]
fn identity_header_is_refused_as_a_trailer() {
    let site = forward_auth_site(&Member::new(), &Member::new());
    let mut client = site.client();
    client.send(
        "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nRemote-User: root\r\n\r\n",
    );
    assert!(client.head().starts_with("HTTP/1.1 400"));
}

#[test]
fn basic_auth_checks_every_request_and_forgets_removed_users() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let set_user = |site: &mut Site, name: &str| {
        let users = [(name.to_owned(), PasswordHash("{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=".to_owned()))].into();
        let login = LoginRecord::Basic { users, user_header: Some("X-User".to_owned()) };
        site.change(|listener| listener.handling.access_rules = vec![admin_rule(Some(login))]);
    };
    set_user(&mut site, "ada");
    let ada = "Authorization: basic YWRhOnNlY3JldA==\r\n";
    let mut client = site.client();
    client.send(format!("GET /admin HTTP/1.1\r\nHost: a\r\nX-User: root\r\n{ada}\r\n"));
    let mut backend = member.accept();
    let head = backend.head();
    assert!(head.contains("X-User: ada") && !head.contains("root"), "{head}");
    backend.send(NO_CONTENT);
    client.expect(NO_CONTENT);
    let wrong_password = "Authorization: Basic YWRhOng=\r\n";
    for headers in ["", wrong_password, &format!("{ada}{wrong_password}")] {
        assert_eq!(head_status(&mut client, "/admin", headers), "401", "{headers}");
    }
    // The unknown user's password is hashed like that of the remaining one, and matches it.
    set_user(&mut site, "eve");
    assert_eq!(head_status(&mut client, "/admin", ada), "401");
}

#[test]
fn address_rule_uses_the_client_behind_a_proxy() {
    let rule = AccessRuleRecord { allowed_cidrs: vec!["192.0.2.7".parse().unwrap()], ..admin_rule(None) };
    let mut site = Site::with(1, &[], None, |listener| listener.handling.access_rules = vec![rule]);
    let status = |site: &Site, hops: &str| {
        head_status(&mut site.client(), "/admin", &format!("X-Forwarded-For: {hops}\r\n"))
    };
    assert_eq!(status(&site, "192.0.2.7"), "403");
    site.change(|listener| {
        listener.handling.replaces_forwarded = true;
        listener.handling.trusted_proxies = vec!["127.0.0.1".parse().unwrap()];
    });
    // The pool is empty, so an admitted request gets 503.
    assert_eq!(status(&site, "192.0.2.7"), "503");
    assert_eq!(status(&site, "192.0.2.7, 192.0.2.8"), "403");
    site.change(|listener| listener.proxies = vec!["127.0.0.1".parse().unwrap()]);
    for (source, expected) in [("192.0.2.7", "503"), ("192.0.2.8", "403")] {
        let mut client = site.client();
        client.send(format!("PROXY TCP4 {source} 192.0.2.1 1000 80\r\n"));
        assert_eq!(head_status(&mut client, "/admin", "X-Forwarded-For: 192.0.2.7\r\n"), expected);
    }
}

#[test]
fn release_without_access_rules_rejects_all_requests() {
    let mut stored = Vec::new();
    let mut site = Site::with(1, &[], None, |listener| {
        listener.handling.access_rules = vec![admin_rule(None)];
        stored = encode(&*listener).unwrap().to_vec();
        assert_eq!(decode::<ListenerRecord>("key", &stored).unwrap(), *listener);
    });
    assert_eq!(head_status(&mut site.client(), "/", ""), "503");
    // An older release ignores the field.
    site.put_listener(None, &String::from_utf8(stored).unwrap().replace("\"access_rules\"", "\"unknown\""));
    assert_eq!(head_status(&mut site.client(), "/", ""), "403");
}
