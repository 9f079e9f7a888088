//! Tests of projects that share a port or a node.

use std::io::Write as _;

use rustls::{
    HandshakeKind,
    version::{TLS12, TLS13},
};

use super::{
    fixture::{Member, Peer, Site},
    tls,
};
use crate::{
    certificates::examples,
    metadata::records::{ListenerProtocol, PoolProtocol},
};

fn request(host: &str) -> String {
    format!("HEAD / HTTP/1.1\r\nHost: {host}\r\n\r\n")
}

fn respond(member: &Member) {
    let mut connection = member.accept();
    connection.head();
    connection.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
}

#[track_caller]
fn assert_served(client: &mut Peer, host: &str, member: &Member) {
    client.send(request(host));
    respond(member);
    assert!(client.head().starts_with("HTTP/1.1 204"));
}

#[test]
fn plaintext_connection_follows_each_host() {
    let [default, a, b] = [(); 3].map(|()| Member::new());
    let mut site = Site::new(&[&default]);
    let mut client = site.client();
    assert_served(&mut client, "a.example", &default);
    site.add_shared_listener("a", &a, None);
    site.add_shared_listener("*.b", &b, None);
    site.edit(|state| {
        state.isolation.grants = [("c.example".to_owned(), "c".to_owned())].into_iter().collect()
    });
    for (host, member) in [("A.example.:80", &a), ("x.b.example", &b), ("b.example", &default)] {
        assert_served(&mut client, host, member);
        assert_served(&mut site.client(), host, member);
    }
    client.send(request("www.c.example"));
    assert!(client.head().starts_with("HTTP/1.1 421"));
}

#[test]
fn site_is_served_after_swapping_roles_with_default_listener() {
    let [first, second] = [(); 2].map(|()| Member::new());
    let mut site = Site::new(&[&first]);
    site.add_shared_listener("a", &second, None);
    site.edit(|state| {
        for (_, listener) in &mut state.listeners {
            let names = &mut listener.handling.host_names;
            *names = Vec::from_iter(names.is_empty().then(|| "b.example".to_owned()));
        }
    });
    let mut client = site.client();
    for (host, member) in [("b.example", &first), ("other.example", &second), ("b.example", &first)] {
        assert_served(&mut client, host, member);
    }
}

#[test]
fn connection_of_unchanged_site_reaches_later_site() {
    let [default, a, b] = [(); 3].map(|()| Member::new());
    let mut site = Site::new(&[&default]);
    site.add_shared_listener("a", &a, None);
    let mut client = site.client();
    assert_served(&mut client, "a.example", &a);
    site.add_shared_listener("b", &b, None);
    assert_served(&mut client, "b.example", &b);
}

#[test]
fn proxy_header_does_not_carry_over_to_another_listener() {
    let [default, a] = [(); 2].map(|()| Member::new());
    let mut site =
        Site::with(1, &[&default], None, |listener| listener.proxies = vec!["127.0.0.1".parse().unwrap()]);
    site.add_shared_listener("a", &a, None);
    let mut client = site.client();
    client.send("PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n");
    assert_served(&mut client, "other.example", &default);
    client.send(request("a.example"));
    assert!(client.head().starts_with("HTTP/1.1 421"));
}

#[test]
fn full_listener_and_full_project_delay_no_other_site() {
    let [default, a, b] = [(); 3].map(|()| Member::new());
    let mut site = Site::with(1, &[&default], None, |listener| listener.connections_max = 1);
    let mut open = site.client();
    assert_served(&mut open, "other.example", &default);
    let _waiting = site.client();
    site.add_shared_listener("a", &a, None);
    site.add_shared_listener("b", &b, None);
    site.edit(|state| state.isolation.connections_max.extend([("b".to_owned(), 1)]));
    let mut first = site.client();
    assert_served(&mut first, "b.example", &b);
    for (host, reason) in [("b.example", "project_budget"), ("other.example", "connection_limit")] {
        let mut client = site.client();
        client.send(request(host));
        client.expect_reset();
        assert!(site.metrics().contains(&format!("reason=\"{reason}\"}} 1")));
    }
    assert_served(&mut site.client(), "a.example", &a);
}

#[test]
fn tls_connections_and_sessions_stay_with_their_listener() {
    for version in [&TLS12, &TLS13] {
        let [a, b] = [(); 2].map(|()| Member::new());
        let mut site = Site::with(1, &[], None, |listener| listener.protocol = ListenerProtocol::Tcp);
        let (id, certificate) = site.add_certificate(|vault, id| examples::record(vault, id, "a.example"));
        site.add_shared_listener("a", &a, Some(id));
        site.add_shared_listener("b", &b, Some(id));
        let config = tls::client_config(&certificate, version);
        let visit = |site: &Site, member| {
            let mut client = tls::connect(site, &config);
            client.write_all(request("a.example").as_bytes()).unwrap();
            respond(member);
            tls::expect(&mut client, b"HTTP/1.1 204 No Content\r\n\r\n");
            client.write_all(request("b.example").as_bytes()).unwrap();
            tls::expect(&mut client, b"HTTP/1.1 421");
            client.conn.handshake_kind()
        };
        assert_eq!(visit(&site, &a), Some(HandshakeKind::Full));
        assert_eq!(visit(&site, &a), Some(HandshakeKind::Resumed));
        site.edit(|state| {
            let newest = *state.listeners.keys().next_back().unwrap();
            state.listeners[&newest].handling.host_names = vec!["a.example".to_owned()];
            state.isolation.grants = [("a.example".to_owned(), "b".to_owned())].into_iter().collect();
        });
        assert_eq!(visit(&site, &b), Some(HandshakeKind::Full));
    }
}

#[test]
fn udp_flow_leaves_a_member_whose_address_becomes_a_node() {
    let member = Member::new().restricted();
    let backup = Member::backup();
    let sockets = [member.bind_udp(), backup.bind_udp()];
    let mut site = Site::with(1, &[], None, |listener| listener.protocol = ListenerProtocol::Udp);
    site.configure_pool(&[&member, &backup], |pool| pool.protocol = PoolProtocol::Udp);
    let client = site.udp_client();
    client.send(b"1").unwrap();
    assert_eq!(sockets[0].recv(&mut [0]).unwrap(), 1);
    let address = site.address.ip();
    site.edit(|state| state.isolation.node_addresses.extend([("new".to_owned(), [address].into())]));
    site.wait(|status| {
        status.record().members.iter().any(|remark| remark.message.contains("belongs to a node"))
    });
    client.send(b"2").unwrap();
    assert_eq!(sockets[1].recv(&mut [0]).unwrap(), 1);
}
