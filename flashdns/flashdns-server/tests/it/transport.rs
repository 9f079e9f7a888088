//! Behaviour specific to UDP and TCP.

use std::{
    io::Write as _,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use domain::base::iana::Rcode;
use flashdns_server::{Config, DnsConfig};

use crate::{
    dns::{self, Tcp, query},
    node::{Node, NodeEnv, set},
};

async fn node_with(change: impl FnOnce(&mut DnsConfig)) -> Node {
    let env = NodeEnv::new();
    let mut config = env.config();
    change(&mut config.dns);
    let node = env.start(config).await;
    node.ready().await;
    node.create_zone("example.org").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn large_answer_is_truncated_on_udp_and_complete_on_tcp() {
    let node = node_with(|_dns| ()).await;
    let texts: Vec<String> = (0..40).map(|number| format!("\"{number:0>100}\"")).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    node.change("example.org", vec![set("big", "TXT", &texts)]).await.unwrap();
    let over_udp = dns::udp(node.env.dns, "big.example.org", "TXT");
    assert!(over_udp.truncated && over_udp.rcode == Rcode::NOERROR, "{over_udp:?}");
    let over_tcp = Tcp::connect(node.env.dns).query("big.example.org", "TXT");
    assert_eq!(
        (over_tcp.truncated, over_tcp.data),
        (false, texts.iter().map(|text| (*text).to_owned()).collect())
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_source_is_query_destination() {
    let env = NodeEnv::new();
    let destination = env.dns;
    let config = env.config();
    // A wildcard listener covers every loopback address, so use a port that the other tests do not.
    let port = 5301 + u16::try_from(std::process::id() % 20_000).unwrap();
    let dns =
        DnsConfig { listen: vec![SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))], ..config.dns.clone() };
    let node = env.start(Config { dns, ..config }).await;
    node.ready().await;
    node.create_zone("example.org").await;
    // The client's socket is connected: a reply from 127.0.0.1 would never reach it.
    let reply = dns::udp(SocketAddr::from((destination.ip(), port)), "example.org", "NS");
    assert_eq!(reply.data, ["ns1.example.org."]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_queries_are_answered_in_order() {
    let node = node_with(|_dns| ()).await;
    let mut tcp = Tcp::connect(node.env.dns);
    for id in 0..500 {
        tcp.send(&query(id, "example.org", "SOA"));
    }
    for id in 0..500_u16 {
        assert_eq!(tcp.receive().unwrap()[..2], id.to_be_bytes());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_ends_when_idle_slow_or_without_a_query() {
    let node = node_with(|dns| {
        dns.tcp_idle_timeout_ms = 300;
        dns.tcp_message_timeout_ms = 300;
    })
    .await;
    let started_at = Instant::now();
    let mut idle = Tcp::connect(node.env.dns);
    let mut slow = Tcp::connect(node.env.dns);
    slow.0.write_all(&[0, 30, 1]).unwrap();
    assert_eq!(idle.receive(), None);
    assert_eq!(slow.receive(), None);
    photon_testkit::budget::time("closing idle connections", started_at.elapsed(), Duration::from_secs(5));
    let mut garbage = Tcp::connect(node.env.dns);
    garbage.send(&[0xff; 40]);
    assert_eq!(garbage.receive(), None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_beyond_limit_wait_for_a_slot() {
    let node = node_with(|dns| dns.tcp_connections_max = 4).await;
    let mut connections: Vec<Tcp> = (0..4).map(|_| Tcp::connect(node.env.dns)).collect();
    for tcp in &mut connections {
        assert_eq!(tcp.query("example.org", "SOA").rcode, Rcode::NOERROR);
    }
    let mut waiting = Tcp::connect(node.env.dns);
    waiting.send(&query(3, "example.org", "SOA"));
    waiting.0.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let early_read = std::io::Read::read(&mut waiting.0, &mut [0; 2]).map_err(|error| error.kind());
    assert_eq!(early_read, Err(std::io::ErrorKind::WouldBlock));
    drop(connections.pop());
    waiting.0.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    assert_eq!(waiting.receive().unwrap()[..2], [0, 3]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn non_query_datagrams_are_ignored() {
    let node = node_with(|_dns| ()).await;
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket.connect(node.env.dns).unwrap();
    let mut response = query(1, "example.org", "SOA");
    response[2] |= 0x80;
    for packet in [&response[..], &[0; 3], &[0xff; 700]] {
        socket.send(packet).unwrap();
    }
    socket.send(&query(2, "example.org", "SOA")).unwrap();
    let mut buffer = [0; 512];
    socket.recv(&mut buffer).unwrap();
    assert_eq!(buffer[..2], [0, 2], "only the valid query gets a reply");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_listeners_accept_with_single_slot() {
    let env = NodeEnv::new();
    let mut config = env.config();
    let second = SocketAddr::new(env.dns.ip(), 5301);
    config.dns.listen = vec![env.dns, second];
    config.dns.tcp_connections_max = 1;
    let node = env.start(config).await;
    node.ready().await;
    node.create_zone("example.org").await;
    // Use one address twice in a row. If listeners reserved the slot before accepting, the idle one would
    // take it after the first connection.
    for address in [second, second, node.env.dns] {
        assert_eq!(Tcp::connect(address).query("example.org", "SOA").rcode, Rcode::NOERROR);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn id_server_returns_configured_identity() {
    let node = node_with(|dns| dns.identity = Some("dns7".to_owned())).await;
    let mut packet = query(4, "id.server", "TXT");
    *packet.last_mut().unwrap() = 3;
    let mut tcp = Tcp::connect(node.env.dns);
    tcp.send(&packet);
    assert_eq!(dns::read(&tcp.receive().unwrap()).data, ["\"dns7\""]);
    node.stop().await;
}
