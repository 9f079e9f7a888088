//! FiberLB's BGP session, fed with a router's bytes.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use fiberlb_bgp::{Session, SessionEnd, Speaker};

use crate::input::packet_bytes;

const NODE_ASN: u32 = 4_200_000_000;
const ROUTER_ASN: u32 = 64_513;
const NOW: Duration = Duration::ZERO;

pub(crate) fn check(input: &[u8]) -> bool {
    let mut whole = node();
    whole.receive(input, NOW);
    let mut split = node();
    input.chunks(packet_bytes(input)).for_each(|packet| split.receive(packet, NOW));
    assert_eq!(whole.end(), split.end(), "packet boundaries have no effect");
    assert_eq!(whole.output(), split.output(), "packet boundaries have no effect");
    assert_eq!(whole.hand_over(), split.hand_over(), "packet boundaries have no effect");
    if let Some(end) = whole.end() {
        assert!(!end.to_string().contains(char::is_control), "the reason is safe to log");
    }
    check_replies(input);
    whole.is_established() || matches!(whole.end(), Some(SessionEnd::Told(_)))
}

/// Whatever a router sends, the replies are valid, and the session ends once the router is silent.
fn check_replies(input: &[u8]) {
    let mut node = node();
    let mut router = Session::new(speaker(ROUTER_ASN, 1), NODE_ASN, NOW);
    node.announce(&BTreeSet::from([Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::LOCALHOST.into()]));
    for packet in input.chunks(packet_bytes(input)) {
        node.receive(packet, NOW);
        router.receive(node.output(), NOW);
        node.sent(node.output().len());
    }
    // Three keepalive intervals, and one more for their rounding.
    for _ in 0..4 {
        node.tick(node.due());
    }
    router.receive(node.output(), NOW);
    assert!(node.end().is_some(), "the hold timer expires");
    assert!(matches!(router.end(), None | Some(SessionEnd::Told(_))), "{:?}", router.end());
}

fn node() -> Session {
    Session::new(speaker(NODE_ASN, 11), ROUTER_ASN, NOW)
}

fn speaker(asn: u32, host: u8) -> Speaker {
    let id = Ipv4Addr::new(10, 0, 0, host);
    Speaker { asn, id, hold_time_s: 9, next_hop_v4: Some(id), next_hop_v6: Some(Ipv6Addr::LOCALHOST) }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let open = Session::new(speaker(ROUTER_ASN, 1), NODE_ASN, NOW).output().to_vec();
    let plain_open = message(1, b"\x04\xfc\x01\0\x5a\x0a\0\0\x01\0");
    let extended_open =
        message(1, b"\x04\xfc\x01\0\x5a\x0a\0\0\x01\xff\xff\0\x09\x02\0\x06\x01\x04\0\x02\0\x01");
    let keepalive = message(4, b"");
    let update = message(2, b"\0\0\0\0");
    let refresh = message(5, b"\0\x01\0\x01");
    let shutdown = message(3, b"\x06\x02\x0bmaintenance");
    vec![
        [&open[..], &keepalive, &update, &refresh].concat(),
        [&plain_open[..], &keepalive, &shutdown].concat(),
        [extended_open, keepalive].concat(),
    ]
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(19 + body.len()).unwrap();
    [&[0xff; 16][..], &length.to_be_bytes(), &[kind], body].concat()
}
