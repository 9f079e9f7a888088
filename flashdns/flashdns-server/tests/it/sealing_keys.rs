//! A running server follows its sealing keys.

use std::fs;

use flashdns_proto::v1::{EnableDnssecRequest, zone_settings_client::ZoneSettingsClient};
use photon_runtime::add_sealing_key;

use crate::{
    dns::{self, Tcp},
    node::{Node, set, wait_for},
};

/// The server cookie for a fixed client cookie: version, time and hash (RFC 9018).
fn server_cookie(node: &Node) -> [u8; 16] {
    const OPT_WITH_COOKIE: &[u8] = b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08client-1";
    let mut query = dns::query(1, "example.org", "SOA");
    // ARCOUNT
    query[11] = 1;
    query.extend(OPT_WITH_COOKIE);
    let mut connection = Tcp::connect(node.env.dns);
    connection.send(&query);
    *connection.receive().unwrap().last_chunk().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cookies_follow_the_first_key() {
    let node = Node::new().await;
    let peer = Node::new().await;
    let keys_file = |node: &Node| node.env.config().sealing_keys_file.unwrap();
    assert_ne!(server_cookie(&node), server_cookie(&peer));

    fs::copy(keys_file(&peer), keys_file(&node)).unwrap();

    wait_for("equal cookies", || server_cookie(&node) == server_cookie(&peer)).await;
    node.stop().await;
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zone_is_signed_when_its_sealing_key_arrives() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    node.change("example.org", vec![set("www", "A", &["192.0.2.1"])]).await.unwrap();
    let request = EnableDnssecRequest { zone: "example.org".to_owned(), policy: None };
    ZoneSettingsClient::new(node.channel()).enable_dnssec(node.admin(request)).await.unwrap();
    let env = node.stop().await;
    let config = env.config();
    let file = config.sealing_keys_file.clone().unwrap();
    let keys = fs::read(&file).unwrap();
    fs::write(&file, add_sealing_key("", "earlier").unwrap()).unwrap();
    fs::remove_file(env.checkpoint()).unwrap();
    let node = env.start(config).await;
    node.ready().await;
    assert!(node.dig("www.example.org", "RRSIG").is_empty());

    fs::write(&file, keys).unwrap();

    wait_for("signed", || node.dig("www.example.org", "RRSIG").len() == 2).await;
    node.stop().await;
}
