//! Dynamic updates that arrive twice, are large, or meet owned records.

use std::net::{Ipv4Addr, UdpSocket};

use flashdns_core::{
    message::{Message, Record, opcode},
    rtype,
    tsig::{Key, Session},
};
use flashdns_proto::v1::{
    self, owned_names_client::OwnedNamesClient, zone_settings_client::ZoneSettingsClient,
};
use photon_testkit::monitoring;

use crate::{
    dns::{self, Tcp},
    node::Node,
};

const ZONE: &str = "example.org";
const HOST: &str = "home.example.org";

async fn node_with_key() -> Node {
    let node = Node::new().await;
    node.create_zone(ZONE).await;
    // Eighteen zero bytes.
    let secret = "A".repeat(24);
    let key = Some(v1::TsigKey { name: "key".into(), update: true, secret, ..Default::default() });
    let request = node.admin(v1::CreateTsigKeyRequest { zone: ZONE.into(), key });
    ZoneSettingsClient::new(node.channel()).create_tsig_key(request).await.unwrap();
    node
}

/// A signed update that replaces the host's addresses.
fn update(last_bytes: impl IntoIterator<Item = u8>) -> Vec<u8> {
    sign(&message(last_bytes))
}

fn message(last_bytes: impl IntoIterator<Item = u8>) -> Message {
    let mut message = Message::request(7, opcode::UPDATE, ZONE.parse().unwrap(), rtype::SOA);
    let record =
        |class, ttl, data| Record { owner: HOST.parse().unwrap(), rtype: rtype::A, class, ttl, data };
    message.authority.push(record(rtype::CLASS_ANY, 0, Box::default()));
    let addition = |byte| record(rtype::CLASS_IN, 60, Box::from([192, 0, 2, byte]));
    message.authority.extend(last_bytes.into_iter().map(addition));
    message
}

fn sign(message: &Message) -> Vec<u8> {
    let mut wire = message.encode();
    let key = Key::new("key".parse().unwrap(), "hmac-sha256", &[0; 18]).unwrap();
    Session::new(key).sign(&mut wire, photon_records::unix_ms() / 1000);
    wire
}

fn send(node: &Node, wire: &[u8]) {
    let mut connection = Tcp::connect(node.env.dns);
    connection.send(wire);
    assert_eq!(Message::parse(&connection.receive().unwrap()).unwrap().rcode(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_update_does_not_undo_a_later_one() {
    let node = node_with_key().await;
    let without_effect = update([]);
    let first = update([1]);
    for wire in [&without_effect, &first, &update([2]), &first, &without_effect] {
        send(&node, wire);
    }
    assert_eq!(node.dig(HOST, "A"), ["192.0.2.2"]);
    assert!(monitoring::scrape(node.admin_address()).contains("flashdns_updates_total{outcome=\"ok\"} 3"));

    let env = node.stop().await;
    let config = env.config();
    let node = env.start(config).await;
    node.ready().await;
    send(&node, &first);
    assert_eq!(node.dig(HOST, "A"), ["192.0.2.2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_datagram_is_applied() {
    let node = node_with_key().await;
    let wire = update(0..100);
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
    socket.send_to(&wire, node.env.dns).unwrap();
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer).unwrap();

    assert!(!dns::read(&buffer[..length]).truncated);
    assert!(Message::parse(&buffer[..length]).unwrap().responds_to(&Message::parse(&wire).unwrap()));
    assert_eq!(Tcp::connect(node.env.dns).query(HOST, "A").data.len(), 100);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_of_1000_sets_skips_only_the_owned_one() {
    let node = node_with_key().await;
    let addresses = vec!["192.0.2.7".to_owned()];
    let names = vec![v1::OwnedName { name: HOST.to_owned(), addresses, ..Default::default() }];
    let request = node.admin(v1::SetOwnedNamesRequest { owner: "fiberlb".to_owned(), names });
    OwnedNamesClient::new(node.channel()).set_owned_names(request).await.unwrap();
    let mut message = message([]);
    message.authority.extend((1..1000).map(|number| Record {
        owner: format!("h{number}.{ZONE}").parse().unwrap(),
        rtype: rtype::A,
        class: rtype::CLASS_IN,
        ttl: 60,
        data: Box::from([192, 0, 2, 1]),
    }));

    send(&node, &sign(&message));

    assert_eq!(node.dig(HOST, "A"), ["192.0.2.7"]);
    assert_eq!(node.dig("h999.example.org", "A"), ["192.0.2.1"]);
    node.stop().await;
}
