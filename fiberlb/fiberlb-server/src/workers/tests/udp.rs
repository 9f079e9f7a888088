//! Tests of UDP flows and their member selection.

use std::{
    net::{SocketAddr, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use super::fixture::{Member, Site};
use crate::metadata::records::{Algorithm, ListenerProtocol, ListenerRecord};

fn udp(listener: &mut ListenerRecord) {
    listener.protocol = ListenerProtocol::Udp;
}

/// Asserts that the next datagram is `data`, and returns its source address.
#[track_caller]
fn expect(socket: &UdpSocket, data: &str) -> SocketAddr {
    let mut buffer = [0; 100];
    let (bytes, source) = socket.recv_from(&mut buffer).unwrap();
    assert_eq!(String::from_utf8_lossy(&buffer[..bytes]), data);
    source
}

#[test]
fn replies_reach_their_own_clients() {
    let member = Member::new();
    let upstream = member.bind_udp();
    let site = Site::with(2, &[&member], None, udp);
    let clients: Vec<UdpSocket> = (0..10).map(|_| site.udp_client()).collect();
    for round in 0..3 {
        let flows = clients.iter().enumerate().map(|(number, client)| {
            let payload = format!("{round} {number}");
            client.send(payload.as_bytes()).unwrap();
            (expect(&upstream, &payload), payload)
        });
        let flows: Vec<_> = flows.collect();
        for ((source, payload), client) in flows.iter().zip(&clients) {
            for part in ["first", "second"] {
                upstream.send_to(format!("{part} {payload}").as_bytes(), source).unwrap();
                expect(client, &format!("{part} {payload}"));
            }
        }
    }
    let metrics = site.metrics();
    let connections_line = metrics.lines().find(|line| line.starts_with("fiberlb_connections_total{"));
    assert!(connections_line.is_some_and(|line| line.ends_with("} 10")), "{metrics}");
}

#[test]
fn drained_member_keeps_flows_but_gets_no_new_ones() {
    let old = Member::new();
    let new = Member::new();
    let old_socket = old.bind_udp();
    let new_socket = new.bind_udp();
    let mut site = Site::with(1, &[&old], None, udp);
    let client = site.udp_client();
    client.send(b"before").unwrap();
    expect(&old_socket, "before");
    let old = old.with_weight(0);
    site.configure_pool(&[&old, &new], |pool| pool.algorithm = Algorithm::SourceIpPort);
    client.send(b"after").unwrap();
    expect(&old_socket, "after");
    for _ in 0..5 {
        site.udp_client().send(b"other").unwrap();
        expect(&new_socket, "other");
    }
}

#[test]
fn flow_fails_over_at_per_client_limit() {
    assert_flow_fails_over(|listener| {
        udp(listener);
        listener.handling.client_connections_max = 1;
    });
}

#[test]
fn flow_fails_over_when_member_port_closes() {
    assert_flow_fails_over(udp);
}

fn assert_flow_fails_over(configure: fn(&mut ListenerRecord)) {
    let first = Member::new();
    let second = Member::backup();
    let first_socket = first.bind_udp();
    let second_socket = second.bind_udp();
    let site = Site::with(1, &[&first, &second], None, configure);
    let client = site.udp_client();
    client.send(b"hello").unwrap();
    expect(&first_socket, "hello");
    drop(first_socket);
    // Datagrams are lost until the ICMP error is reported.
    second_socket.set_nonblocking(true).unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while second_socket.recv(&mut [0; 10]).is_err() {
        assert!(Instant::now() < deadline, "{}", site.metrics());
        client.send(b"again").unwrap();
        thread::yield_now();
    }
}

#[test]
fn connection_limit_evicts_oldest_flows() {
    let member = Member::new();
    let upstream = member.bind_udp();
    let site = Site::with(1, &[&member], None, |listener| {
        udp(listener);
        listener.connections_max = 2;
    });
    let clients: Vec<UdpSocket> = (0..5).map(|_| site.udp_client()).collect();
    for client in &clients {
        client.send(b"hello").unwrap();
        let source = expect(&upstream, "hello");
        upstream.send_to(b"you", source).unwrap();
        expect(client, "you");
    }
    assert!(
        site.metrics()
            .lines()
            .any(|line| { line.starts_with("fiberlb_connections_open{") && line.ends_with("} 2") })
    );
}
