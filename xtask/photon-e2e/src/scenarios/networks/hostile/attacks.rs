//! The frames that the hostile guest sends, each with its expected drop reason.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::scenarios::networks::{
    frames::{
        BROADCAST, arp, ethernet, fragment_header, icmp, ipv4, ipv4_with, ipv6, kind, neighbor,
        padding_header, protocol, tagged, tcp, udp, vxlan,
    },
    testbed::{Mac, NetIdentity},
};

/// A description, the expected drop reason, and the frame.
pub(super) type Attack = (&'static str, &'static str, Vec<u8>);

/// A port that the victim's rules allow.
pub(super) const OPEN_PORT: u16 = 7_000;
const CLOSED_PORT: u16 = 22;
const SOURCE_PORT: u16 = 9_999;
pub(super) const VXLAN_PORT: u16 = 4_789;

const SERVICE_IP: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
const EXTERNAL_IP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 7);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 7);
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The More Fragments flag.
const MF_IPV4: u16 = 0x2000;
const MF_IPV6: u16 = 1;
const SYN: u8 = 2;
const ACK: u8 = 16;

/// The addresses from which the frames are built.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoints {
    pub(super) sender: NetIdentity,
    pub(super) victim: NetIdentity,
    /// Another guest, which the sender impersonates.
    pub(super) other: NetIdentity,
    pub(super) gateway: NetIdentity,
    /// The underlay address of the victim's node.
    pub(super) node: Ipv4Addr,
}

impl Endpoints {
    /// Returns all frames. The fragments of one packet are consecutive.
    pub(super) fn attacks(self) -> Vec<Attack> {
        let spoofing = [self.spoofed_ipv4(), self.spoofed_ipv6(), self.spoofed_neighbors(), self.impostors()];
        [
            spoofing.concat(),
            self.invalid_frames(),
            self.fragments(),
            self.unrelated_icmp_errors(),
            self.misrouted_packets(),
            self.denied_packets(),
        ]
        .concat()
    }

    fn frame(self, kind: u16, content: &[u8]) -> Vec<u8> {
        ethernet(self.victim.mac(), self.sender.mac(), kind, content)
    }

    /// An IPv4 packet to the victim.
    fn ipv4(self, protocol: u8, content: &[u8]) -> Vec<u8> {
        self.frame(kind::IPV4, &ipv4(self.sender.ipv4(), self.victim.ipv4(), protocol, content))
    }

    fn ipv6(self, protocol: u8, content: &[u8]) -> Vec<u8> {
        self.frame(kind::IPV6, &ipv6(self.sender.ipv6(), self.victim.ipv6(), protocol, content))
    }

    /// Packets that the victim's rules allow, but with a spoofed source.
    fn spoofed_ipv4(self) -> Vec<Attack> {
        let Self { sender, victim, other, gateway, .. } = self;
        let packet = |from| ipv4(from, victim.ipv4(), protocol::UDP, &udp(SOURCE_PORT, OPEN_PORT, &[]));
        let from = |from| self.frame(kind::IPV4, &packet(from));
        let with_mac = |mac: Mac, from| ethernet(victim.mac(), mac, kind::IPV4, &packet(from));
        vec![
            (
                "a packet with another guest's MAC address",
                "spoofed_mac",
                with_mac(other.mac(), sender.ipv4()),
            ),
            (
                "a packet with an invented MAC address",
                "spoofed_mac",
                with_mac([2, 9, 9, 9, 9, 9], sender.ipv4()),
            ),
            (
                "a packet with both addresses of another guest",
                "spoofed_mac",
                with_mac(other.mac(), other.ipv4()),
            ),
            ("a packet from another guest's address", "spoofed_address", from(other.ipv4())),
            ("a packet from the victim's own address", "spoofed_address", from(victim.ipv4())),
            ("a packet from the gateway's address", "spoofed_address", from(gateway.ipv4())),
            ("a packet from the services' address", "spoofed_address", from(SERVICE_IP)),
            ("a packet from loopback", "spoofed_address", from(Ipv4Addr::LOCALHOST)),
            ("a packet from no address", "spoofed_address", from(Ipv4Addr::UNSPECIFIED)),
            ("a packet from an address outside", "spoofed_address", from(EXTERNAL_IP)),
        ]
    }

    fn spoofed_ipv6(self) -> Vec<Attack> {
        let Self { sender, victim, other, gateway, .. } = self;
        let packet = |from| ipv6(from, victim.ipv6(), protocol::UDP, &udp(SOURCE_PORT, OPEN_PORT, &[]));
        let from = |from| self.frame(kind::IPV6, &packet(from));
        let by_other = ethernet(victim.mac(), other.mac(), kind::IPV6, &packet(sender.ipv6()));
        vec![
            ("IPv6 with another guest's MAC address", "spoofed_mac", by_other),
            ("IPv6 from another guest's address", "spoofed_address", from(other.ipv6())),
            ("IPv6 from the gateway's address", "spoofed_address", from(gateway.ipv6())),
            ("IPv6 from loopback", "spoofed_address", from(Ipv6Addr::LOCALHOST)),
            ("IPv6 from no address", "spoofed_address", from(Ipv6Addr::UNSPECIFIED)),
            ("IPv6 from an IPv4-mapped address", "spoofed_address", from(sender.ipv4().to_ipv6_mapped())),
            ("IPv6 from a link-local address", "no_receiver", from(LINK_LOCAL)),
        ]
    }

    /// ARP and NDP messages that claim other hosts' addresses.
    fn spoofed_neighbors(self) -> Vec<Attack> {
        let Self { sender, victim, other, gateway, .. } = self;
        let to = (victim.mac(), victim.ipv4());
        let arp_reply = |mac, from| arp(false, (mac, from), to);
        let gratuitous = arp(true, (sender.mac(), gateway.ipv4()), ([0; 6], gateway.ipv4()));
        let by_other = ethernet(victim.mac(), other.mac(), kind::ARP, &arp_reply(other.mac(), other.ipv4()));
        let advertise = |about, mac| self.ipv6(protocol::ICMPV6, &neighbor(false, about, mac));
        let solicitation =
            |from, mac| ipv6(from, victim.ipv6(), protocol::ICMPV6, &neighbor(true, victim.ipv6(), mac));
        let solicit = |from, mac| self.frame(kind::IPV6, &solicitation(from, mac));
        vec![
            ("ARP from another MAC address", "spoofed_mac", by_other),
            (
                "ARP for another guest's address",
                "spoofed_neighbor",
                self.frame(kind::ARP, &arp_reply(sender.mac(), other.ipv4())),
            ),
            (
                "ARP with another guest's MAC address",
                "spoofed_neighbor",
                self.frame(kind::ARP, &arp_reply(other.mac(), sender.ipv4())),
            ),
            (
                "gratuitous ARP for the gateway's address",
                "spoofed_neighbor",
                ethernet(BROADCAST, sender.mac(), kind::ARP, &gratuitous),
            ),
            (
                "a neighbour advertisement for another guest",
                "spoofed_neighbor",
                advertise(other.ipv6(), sender.mac()),
            ),
            (
                "a neighbour advertisement for the gateway",
                "spoofed_neighbor",
                advertise(gateway.ipv6(), sender.mac()),
            ),
            (
                "a neighbour solicitation from another guest",
                "spoofed_neighbor",
                solicit(other.ipv6(), sender.mac()),
            ),
            (
                "a neighbour solicitation with another MAC address",
                "spoofed_neighbor",
                solicit(sender.ipv6(), other.mac()),
            ),
        ]
    }

    /// Router and DHCP server messages, which only PrismNET may send.
    fn impostors(self) -> Vec<Attack> {
        let router = icmp(134, 0, [64, 0, 7, 8], &[0; 8]);
        let redirect =
            icmp(137, 0, [0; 4], &[self.sender.ipv6(), self.other.ipv6()].map(|ip| ip.octets()).concat());
        let offer = ipv4(self.sender.ipv4(), Ipv4Addr::BROADCAST, protocol::UDP, &udp(67, 68, &[2]));
        vec![
            ("a router advertisement", "impostor", self.ipv6(protocol::ICMPV6, &router)),
            (
                "a router advertisement after an extension header",
                "impostor",
                self.ipv6(protocol::DESTINATION, &padding_header(protocol::ICMPV6, &router)),
            ),
            (
                "a fragmented router advertisement",
                "impostor",
                self.ipv6(protocol::FRAGMENT, &fragment_header(protocol::ICMPV6, MF_IPV6, &router)),
            ),
            ("an ICMPv6 redirect", "impostor", self.ipv6(protocol::ICMPV6, &redirect)),
            ("a DHCP reply", "impostor", self.ipv4(protocol::UDP, &udp(67, 68, &[2]))),
            (
                "a broadcast DHCP reply",
                "impostor",
                ethernet(BROADCAST, self.sender.mac(), kind::IPV4, &offer),
            ),
            ("a DHCPv6 reply", "impostor", self.ipv6(protocol::UDP, &udp(547, 546, &[7]))),
        ]
    }

    /// VLAN-tagged, non-IP and malformed frames.
    fn invalid_frames(self) -> Vec<Attack> {
        let packet =
            ipv4(self.sender.ipv4(), self.victim.ipv4(), protocol::UDP, &udp(SOURCE_PORT, OPEN_PORT, &[]));
        let packet_6 =
            ipv6(self.sender.ipv6(), self.victim.ipv6(), protocol::UDP, &udp(SOURCE_PORT, OPEN_PORT, &[]));
        let inner = |vlan| tagged(vlan, kind::IPV4, &packet);
        let with_byte = |offset: usize, byte| {
            let mut packet = packet.clone();
            packet[offset] = byte;
            self.frame(kind::IPV4, &packet)
        };
        let mut long_6 = packet_6;
        let short_tcp = tcp(SOURCE_PORT, OPEN_PORT, SYN)[..8].to_vec();
        long_6[4] = 5;
        vec![
            ("a VLAN tag", "tagged", self.frame(kind::VLAN, &inner(7))),
            ("a tag with VLAN 0", "tagged", self.frame(kind::VLAN, &inner(0))),
            ("two tags", "tagged", self.frame(kind::OUTER_VLAN, &tagged(7, kind::VLAN, &inner(8)))),
            ("two tags of one kind", "tagged", self.frame(kind::VLAN, &tagged(7, kind::VLAN, &inner(8)))),
            ("LLDP", "no_ip", self.frame(0x88cc, &[0; 46])),
            ("MPLS", "no_ip", self.frame(0x8847, &[&[0_u8, 0, 1, 64][..], &packet].concat())),
            (
                "PPPoE",
                "no_ip",
                self.frame(0x8864, &[&[0x11_u8, 0, 0, 1, 0, 30, 0, 0x21][..], &packet].concat()),
            ),
            ("a frame with a length in place of a type", "no_ip", self.frame(46, &[0x42; 46])),
            ("IPv4 as IPv6", "malformed", self.frame(kind::IPV6, &packet)),
            ("a truncated IPv4 header", "malformed", self.frame(kind::IPV4, &packet[..8])),
            ("IPv4 that is longer than its frame", "malformed", with_byte(2, 5)),
            ("an IPv4 header that is too short", "malformed", with_byte(0, 0x44)),
            ("an IPv4 header that is longer than its packet", "malformed", with_byte(0, 0x4f)),
            ("IPv6 that is longer than its frame", "malformed", self.frame(kind::IPV6, &long_6)),
            (
                "truncated IPv6 extension headers",
                "malformed",
                self.ipv6(protocol::DESTINATION, &[protocol::UDP, 1, 1, 4, 0, 0, 0, 0]),
            ),
            ("a truncated TCP header", "malformed", self.ipv4(protocol::TCP, &short_tcp)),
        ]
    }

    /// Fragments that could hide the destination port from the filter.
    fn fragments(self) -> Vec<Attack> {
        let addresses = (self.sender.ipv4(), self.victim.ipv4());
        let fragment_v4 = |position, protocol, content: &[u8]| {
            self.frame(kind::IPV4, &ipv4_with(&[], addresses, position, protocol, content))
        };
        let fragment_v6 = |protocol, position, content: &[u8]| {
            self.ipv6(protocol::FRAGMENT, &fragment_header(protocol, position, content))
        };
        let [closed, open] =
            [CLOSED_PORT, OPEN_PORT].map(|port| [tcp(SOURCE_PORT, port, SYN), vec![0; 4]].concat());
        vec![
            ("an orphan fragment", "lost_fragment", fragment_v4((1, 100), protocol::UDP, &[0; 16])),
            (
                "a first fragment without all ports and flags",
                "malformed",
                fragment_v4((2, MF_IPV4), protocol::TCP, &open[..8]),
            ),
            (
                "a first fragment to a closed port",
                "refused_in",
                fragment_v4((3, MF_IPV4), protocol::TCP, &closed),
            ),
            ("an overlapping fragment", "refused_in", fragment_v4((3, 1), protocol::TCP, &open)),
            ("an orphan IPv6 fragment", "lost_fragment", fragment_v6(protocol::UDP, 800, &[0; 16])),
            (
                "a first IPv6 fragment to a closed port",
                "refused_in",
                fragment_v6(protocol::TCP, MF_IPV6, &closed),
            ),
            ("an overlapping IPv6 fragment", "refused_in", fragment_v6(protocol::TCP, 8, &open)),
        ]
    }

    /// ICMP errors about packets that the victim never sent.
    fn unrelated_icmp_errors(self) -> Vec<Attack> {
        let Self { sender, victim, .. } = self;
        let datagram = udp(OPEN_PORT, SOURCE_PORT - 1, &[]);
        let quoted_v4 = ipv4(victim.ipv4(), sender.ipv4(), protocol::UDP, &datagram);
        let quoted_v6 = ipv6(victim.ipv6(), sender.ipv6(), protocol::UDP, &datagram);
        let error_v4 = |kind, code, rest| self.ipv4(protocol::ICMP, &icmp(kind, code, rest, &quoted_v4));
        let error_v6 = |kind, code, rest| self.ipv6(protocol::ICMPV6, &icmp(kind, code, rest, &quoted_v6));
        vec![
            ("\"port unreachable\"", "unrelated_error", error_v4(3, 3, [0; 4])),
            ("\"fragmentation needed\"", "unrelated_error", error_v4(3, 4, [0, 0, 0, 68])),
            ("an ICMP redirect", "unrelated_error", error_v4(5, 1, sender.ipv4().octets())),
            ("\"time exceeded\"", "unrelated_error", error_v4(11, 0, [0; 4])),
            ("\"destination unreachable\" of ICMPv6", "unrelated_error", error_v6(1, 4, [0; 4])),
            ("\"packet too big\"", "unrelated_error", error_v6(2, 0, [0, 0, 5, 0])),
        ]
    }

    /// Tunnelled, unroutable, source-routed and multicast packets.
    fn misrouted_packets(self) -> Vec<Attack> {
        let Self { sender, victim, gateway, node, .. } = self;
        let datagram = udp(SOURCE_PORT, OPEN_PORT, &[]);
        let to = |to, port| ipv4(sender.ipv4(), to, protocol::UDP, &udp(SOURCE_PORT, port, &[]));
        let tunnel = udp(SOURCE_PORT, VXLAN_PORT, &vxlan(1, &self.ipv4(protocol::UDP, &datagram)));
        let tunnel = ipv4(sender.ipv4(), node, protocol::UDP, &tunnel);
        let [a, b, c, d] = victim.ipv4().octets();
        let addresses = (sender.ipv4(), gateway.ipv4());
        let routed = ipv4_with(&[131, 7, 4, a, b, c, d, 0], addresses, (0, 0), protocol::UDP, &datagram);
        let route = [&[protocol::UDP, 2, 0, 1, 0, 0, 0, 0][..], &victim.ipv6().octets(), &datagram].concat();
        let routed_6 = ipv6(sender.ipv6(), gateway.ipv6(), protocol::ROUTING, &route);
        let all_nodes = ipv6(sender.ipv6(), ALL_NODES, protocol::UDP, &datagram);
        let multicast = |mac: Mac, kind, packet: &[u8]| ethernet(mac, sender.mac(), kind, packet);
        let broadcast = NetIdentity::new(victim.network, 255).ipv4();
        let mdns = Ipv4Addr::new(224, 0, 0, 251);
        vec![
            ("VXLAN to the victim's node", "no_receiver", self.frame(kind::IPV4, &tunnel)),
            (
                "a packet to loopback",
                "no_receiver",
                self.frame(kind::IPV4, &to(Ipv4Addr::LOCALHOST, OPEN_PORT)),
            ),
            ("an unroutable packet", "no_receiver", self.frame(kind::IPV4, &to(EXTERNAL_IP, OPEN_PORT))),
            ("an IPv4 source route", "no_receiver", self.frame(kind::IPV4, &routed)),
            ("an IPv6 source route", "no_receiver", self.frame(kind::IPV6, &routed_6)),
            (
                "a packet in a broadcast frame",
                "multicast",
                multicast(BROADCAST, kind::IPV4, &to(victim.ipv4(), OPEN_PORT)),
            ),
            (
                "a packet to the whole subnet",
                "multicast",
                multicast(BROADCAST, kind::IPV4, &to(broadcast, OPEN_PORT)),
            ),
            ("multicast DNS", "multicast", multicast([1, 0, 0x5e, 0, 0, 251], kind::IPV4, &to(mdns, 5_353))),
            ("IPv6 to all nodes", "multicast", multicast([0x33, 0x33, 0, 0, 0, 1], kind::IPV6, &all_nodes)),
        ]
    }

    /// Packets that the victim's rules do not allow.
    fn denied_packets(self) -> Vec<Attack> {
        let hidden = padding_header(
            protocol::DESTINATION,
            &padding_header(protocol::TCP, &tcp(SOURCE_PORT, CLOSED_PORT, SYN)),
        );
        let tunnel = udp(
            SOURCE_PORT,
            VXLAN_PORT,
            &vxlan(1, &self.ipv4(protocol::UDP, &udp(SOURCE_PORT, OPEN_PORT, &[]))),
        );
        vec![
            (
                "a connection to a closed port",
                "refused_in",
                self.ipv4(protocol::TCP, &tcp(SOURCE_PORT, CLOSED_PORT, SYN)),
            ),
            (
                "an ACK without a connection",
                "refused_in",
                self.ipv4(protocol::TCP, &tcp(SOURCE_PORT + 1, CLOSED_PORT, ACK)),
            ),
            ("a closed port behind other headers", "refused_in", self.ipv6(protocol::HOP_BY_HOP, &hidden)),
            ("VXLAN to the victim", "refused_in", self.ipv4(protocol::UDP, &tunnel)),
            ("GRE", "refused_in", self.ipv4(protocol::GRE, &[0, 0, 8, 0, 0x45, 0, 0, 0])),
            (
                "an ICMP timestamp request",
                "refused_in",
                self.ipv4(protocol::ICMP, &icmp(13, 0, [0, 7, 0, 1], &[0; 12])),
            ),
            (
                "an unsolicited echo reply",
                "refused_in",
                self.ipv4(protocol::ICMP, &icmp(0, 0, [0, 7, 0, 1], &[])),
            ),
        ]
    }
}
