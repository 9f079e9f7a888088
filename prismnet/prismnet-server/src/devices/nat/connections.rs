//! Selects the entries of the host's connection table that contradict the NAT rules. Pure.
//!
//! The kernel decides on NAT only at a connection's first packet, and every later one renews the entry. A client
//! that keeps its source port, as WireGuard and SIP do, would never see a change of the rules.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use photon_addresses::link::is_routable;

use crate::{
    devices::conntrack::{Connection, Entry},
    metadata::records::ForwardRecord,
    plan::hosts::NAT_GUESTS,
};

const UDP: u8 = 17;

/// `local` has the node's addresses. A TCP connection that has been answered stays with its server.
pub(super) fn is_stale(entry: Entry, local: &BTreeSet<IpAddr>, forwards: &[ForwardRecord]) -> bool {
    let Connection { protocol, source, destination } = entry.original;
    if source.ip() == NAT_GUESTS && !local.contains(&destination.ip()) {
        return !entry.has_source_nat;
    }
    if entry.has_reply && protocol != UDP {
        return false;
    }
    let is_forwarded = |socket: SocketAddr| {
        let has_port = |forward: &ForwardRecord| {
            forward.protocol == protocol && forward.ports().contains(&socket.port())
        };
        local.contains(&socket.ip()) && is_routable(socket.ip()) && forwards.iter().any(has_port)
    };
    match entry.translated_destination {
        Some(target) => target == NAT_GUESTS && !is_forwarded(destination),
        // The node's earlier server may have sent first, so that the client's packets count as replies.
        None => is_forwarded(destination) || (protocol == UDP && is_forwarded(source)),
    }
}

pub(super) fn involves_guests(entry: Entry) -> bool {
    entry.original.source.ip() == NAT_GUESTS || entry.translated_destination == Some(NAT_GUESTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TCP: u8 = 6;
    const CLIENT: &str = "198.51.100.7:40000";

    fn entry(protocol: u8, source: &str, destination: &str) -> Entry {
        let source = source.parse().unwrap();
        let original = Connection { protocol, source, destination: destination.parse().unwrap() };
        Entry { original, translated_destination: None, has_source_nat: false, has_reply: true }
    }

    fn check(entry: Entry) -> bool {
        let local = ["192.0.2.1", "127.0.0.1"].map(|address| address.parse().unwrap());
        let forward = |protocol| ForwardRecord { protocol, first_port: 500, last_port: 501, guest_port: 80 };
        is_stale(entry, &local.into(), &[forward(TCP), forward(UDP)])
    }

    #[test]
    fn untranslated_flows_of_a_forwarded_port_are_stale() {
        assert!(check(entry(UDP, CLIENT, "192.0.2.1:501")));
        assert!(check(entry(UDP, "192.0.2.1:501", CLIENT)));
        assert!(check(Entry { has_reply: false, ..entry(TCP, CLIENT, "192.0.2.1:501") }));
    }

    #[test]
    fn other_flows_of_the_node_stay() {
        assert!(!check(entry(TCP, CLIENT, "192.0.2.1:501")));
        for destination in ["192.0.2.1:502", "192.0.2.2:501", "127.0.0.1:501"] {
            assert!(!check(entry(UDP, CLIENT, destination)), "{destination}");
        }
    }

    #[test]
    fn translated_udp_flow_is_stale_without_its_forward() {
        let translated = |protocol, destination, target| Entry {
            translated_destination: Some(target),
            ..entry(protocol, CLIENT, destination)
        };
        assert!(check(translated(UDP, "192.0.2.1:502", NAT_GUESTS)));
        assert!(!check(translated(UDP, "192.0.2.1:501", NAT_GUESTS)));
        assert!(!check(translated(TCP, "192.0.2.1:502", NAT_GUESTS)));
        assert!(!check(translated(UDP, "192.0.2.1:502", "172.17.0.2".parse().unwrap())));
    }

    #[test]
    fn guests_flow_is_stale_without_masquerading() {
        let outbound = entry(TCP, &format!("{NAT_GUESTS}:2000"), CLIENT);
        assert!(check(outbound));
        assert!(!check(Entry { has_source_nat: true, ..outbound }));
    }
}
