//! What a hostile guest sends to another one, and why that does not arrive.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::scenarios::networks::{
    frames::{
        EVERYBODY, arp, ethernet, icmp, ipv4, ipv4_with, ipv6, kind, neighbor, overlay, padded, part,
        protocol, tagged, tcp, udp,
    },
    testbed::{Mac, Station},
};

/// What is sent, the name of the reason, and the frame.
pub(super) type Attack = (&'static str, &'static str, Vec<u8>);

/// Ports that the victim's rules let in, and do not, and one of the sender's.
pub(super) const OPEN: u16 = 7_000;
const CLOSED: u16 = 22;
const OWN: u16 = 9_999;
/// Where machines get packets from each other.
pub(super) const OVERLAY: u16 = 4_789;

const SERVICES: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
const NOBODY: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 7);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 7);
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// More fragments of IPv4 follow, and those of IPv6.
const MORE: u16 = 0x2000;
const MORE_6: u16 = 1;
const SYN: u8 = 2;
const ACK: u8 = 16;

/// Who sends to whom.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ends {
    pub(super) own: Station,
    pub(super) victim: Station,
    /// Another guest, for whom the sender would like to be taken.
    pub(super) other: Station,
    pub(super) gateway: Station,
    /// Where the victim's machine is reached by others.
    pub(super) machine: Ipv4Addr,
}

impl Ends {
    /// All of them; parts of one packet follow each other.
    pub(super) fn attacks(self) -> Vec<Attack> {
        let lies = [self.lies(), self.lies_of_ipv6(), self.neighbors(), self.impostors()];
        [lies.concat(), self.shapes(), self.parts(), self.errors(), self.detours(), self.closed()].concat()
    }

    fn frame(self, kind: u16, content: &[u8]) -> Vec<u8> {
        ethernet(self.victim.mac(), self.own.mac(), kind, content)
    }

    /// An IPv4 packet to the victim.
    fn ipv4(self, protocol: u8, content: &[u8]) -> Vec<u8> {
        self.frame(kind::IPV4, &ipv4(self.own.ipv4(), self.victim.ipv4(), protocol, content))
    }

    fn ipv6(self, protocol: u8, content: &[u8]) -> Vec<u8> {
        self.frame(kind::IPV6, &ipv6(self.own.ipv6(), self.victim.ipv6(), protocol, content))
    }

    /// What the victim would let in, if it came from where it says.
    fn lies(self) -> Vec<Attack> {
        let Self { own, victim, other, gateway, .. } = self;
        let packet = |from| ipv4(from, victim.ipv4(), protocol::UDP, &udp(OWN, OPEN, &[]));
        let from = |from| self.frame(kind::IPV4, &packet(from));
        let by = |mac: Mac, from| ethernet(victim.mac(), mac, kind::IPV4, &packet(from));
        vec![
            ("a packet with another guest's MAC address", "spoofed_mac", by(other.mac(), own.ipv4())),
            ("a packet with an invented MAC address", "spoofed_mac", by([2, 9, 9, 9, 9, 9], own.ipv4())),
            ("a packet with both addresses of another guest", "spoofed_mac", by(other.mac(), other.ipv4())),
            ("a packet from another guest's address", "spoofed_address", from(other.ipv4())),
            ("a packet from the victim's own address", "spoofed_address", from(victim.ipv4())),
            ("a packet from the gateway's address", "spoofed_address", from(gateway.ipv4())),
            ("a packet from the services' address", "spoofed_address", from(SERVICES)),
            ("a packet from loopback", "spoofed_address", from(Ipv4Addr::LOCALHOST)),
            ("a packet from no address", "spoofed_address", from(Ipv4Addr::UNSPECIFIED)),
            ("a packet from an address outside", "spoofed_address", from(NOBODY)),
        ]
    }

    fn lies_of_ipv6(self) -> Vec<Attack> {
        let Self { own, victim, other, gateway, .. } = self;
        let packet = |from| ipv6(from, victim.ipv6(), protocol::UDP, &udp(OWN, OPEN, &[]));
        let from = |from| self.frame(kind::IPV6, &packet(from));
        let by_other = ethernet(victim.mac(), other.mac(), kind::IPV6, &packet(own.ipv6()));
        vec![
            ("IPv6 with another guest's MAC address", "spoofed_mac", by_other),
            ("IPv6 from another guest's address", "spoofed_address", from(other.ipv6())),
            ("IPv6 from the gateway's address", "spoofed_address", from(gateway.ipv6())),
            ("IPv6 from loopback", "spoofed_address", from(Ipv6Addr::LOCALHOST)),
            ("IPv6 from no address", "spoofed_address", from(Ipv6Addr::UNSPECIFIED)),
            ("IPv6 from an address of IPv4", "spoofed_address", from(own.ipv4().to_ipv6_mapped())),
            ("IPv6 from an address that only neighbours know", "no_receiver", from(LINK_LOCAL)),
        ]
    }

    /// Claims to have what others have.
    fn neighbors(self) -> Vec<Attack> {
        let Self { own, victim, other, gateway, .. } = self;
        let to = (victim.mac(), victim.ipv4());
        let answer = |mac, from| arp(false, (mac, from), to);
        let all = arp(true, (own.mac(), gateway.ipv4()), ([0; 6], gateway.ipv4()));
        let by_other = ethernet(victim.mac(), other.mac(), kind::ARP, &answer(other.mac(), other.ipv4()));
        let claim = |about, mac| self.ipv6(protocol::ICMPV6, &neighbor(false, about, mac));
        let question =
            |from, mac| ipv6(from, victim.ipv6(), protocol::ICMPV6, &neighbor(true, victim.ipv6(), mac));
        let ask = |from, mac| self.frame(kind::IPV6, &question(from, mac));
        vec![
            ("ARP from another MAC address", "spoofed_mac", by_other),
            (
                "ARP for another guest's address",
                "spoofed_neighbor",
                self.frame(kind::ARP, &answer(own.mac(), other.ipv4())),
            ),
            (
                "ARP with another guest's MAC address",
                "spoofed_neighbor",
                self.frame(kind::ARP, &answer(other.mac(), own.ipv4())),
            ),
            (
                "ARP to everybody for the gateway's address",
                "spoofed_neighbor",
                ethernet(EVERYBODY, own.mac(), kind::ARP, &all),
            ),
            ("a neighbour's answer for another guest", "spoofed_neighbor", claim(other.ipv6(), own.mac())),
            ("a neighbour's answer for the gateway", "spoofed_neighbor", claim(gateway.ipv6(), own.mac())),
            ("a neighbour's question from another guest", "spoofed_neighbor", ask(other.ipv6(), own.mac())),
            (
                "a neighbour's question with another MAC address",
                "spoofed_neighbor",
                ask(own.ipv6(), other.mac()),
            ),
        ]
    }

    /// What only the network may say.
    fn impostors(self) -> Vec<Attack> {
        let router = icmp(134, 0, [64, 0, 7, 8], &[0; 8]);
        let redirect =
            icmp(137, 0, [0; 4], &[self.own.ipv6(), self.other.ipv6()].map(|ip| ip.octets()).concat());
        let offer = ipv4(self.own.ipv4(), Ipv4Addr::BROADCAST, protocol::UDP, &udp(67, 68, &[2]));
        vec![
            ("a router's advertisement", "impostor", self.ipv6(protocol::ICMPV6, &router)),
            (
                "a router's advertisement behind another header",
                "impostor",
                self.ipv6(protocol::DESTINATION, &padded(protocol::ICMPV6, &router)),
            ),
            (
                "a router's advertisement in parts",
                "impostor",
                self.ipv6(protocol::FRAGMENT, &part(protocol::ICMPV6, MORE_6, &router)),
            ),
            ("a redirect of ICMPv6", "impostor", self.ipv6(protocol::ICMPV6, &redirect)),
            ("an answer of DHCP", "impostor", self.ipv4(protocol::UDP, &udp(67, 68, &[2]))),
            (
                "an answer of DHCP to everybody",
                "impostor",
                ethernet(EVERYBODY, self.own.mac(), kind::IPV4, &offer),
            ),
            ("an answer of DHCPv6", "impostor", self.ipv6(protocol::UDP, &udp(547, 546, &[7]))),
        ]
    }

    /// Frames that are none of those that guests have to send, or contradict themselves.
    fn shapes(self) -> Vec<Attack> {
        let packet = ipv4(self.own.ipv4(), self.victim.ipv4(), protocol::UDP, &udp(OWN, OPEN, &[]));
        let packet_6 = ipv6(self.own.ipv6(), self.victim.ipv6(), protocol::UDP, &udp(OWN, OPEN, &[]));
        let inner = |vlan| tagged(vlan, kind::IPV4, &packet);
        let changed = |at: usize, byte| {
            let mut packet = packet.clone();
            packet[at] = byte;
            self.frame(kind::IPV4, &packet)
        };
        let [mut long_6, short_tcp] = [packet_6, tcp(OWN, OPEN, SYN)[..8].to_vec()];
        long_6[4] = 5;
        vec![
            ("a VLAN's tag", "tagged", self.frame(kind::VLAN, &inner(7))),
            ("a tag of no VLAN", "tagged", self.frame(kind::VLAN, &inner(0))),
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
            ("a header of IPv4 that is cut off", "malformed", self.frame(kind::IPV4, &packet[..8])),
            ("IPv4 that is longer than its frame", "malformed", changed(2, 5)),
            ("a header of IPv4 that is too short", "malformed", changed(0, 0x44)),
            ("a header of IPv4 that is longer than its packet", "malformed", changed(0, 0x4f)),
            ("IPv6 that is longer than its frame", "malformed", self.frame(kind::IPV6, &long_6)),
            (
                "headers of IPv6 that are cut off",
                "malformed",
                self.ipv6(protocol::DESTINATION, &[protocol::UDP, 1, 1, 4, 0, 0, 0, 0]),
            ),
            ("a header of TCP that is cut off", "malformed", self.ipv4(protocol::TCP, &short_tcp)),
        ]
    }

    /// Parts of packets, by which ports could be hidden.
    fn parts(self) -> Vec<Attack> {
        let ends = (self.own.ipv4(), self.victim.ipv4());
        let of_ipv4 = |place, protocol, content: &[u8]| {
            self.frame(kind::IPV4, &ipv4_with(&[], ends, place, protocol, content))
        };
        let of_ipv6 =
            |protocol, place, content: &[u8]| self.ipv6(protocol::FRAGMENT, &part(protocol, place, content));
        let [closed, open] = [CLOSED, OPEN].map(|port| [tcp(OWN, port, SYN), vec![0; 4]].concat());
        vec![
            ("a part that nothing came before", "lost_fragment", of_ipv4((1, 100), protocol::UDP, &[0; 16])),
            (
                "a first part without all ports and flags",
                "malformed",
                of_ipv4((2, MORE), protocol::TCP, &open[..8]),
            ),
            ("a first part to a closed port", "refused_in", of_ipv4((3, MORE), protocol::TCP, &closed)),
            ("a part that overlaps with the first one", "refused_in", of_ipv4((3, 1), protocol::TCP, &open)),
            (
                "a part of IPv6 that nothing came before",
                "lost_fragment",
                of_ipv6(protocol::UDP, 800, &[0; 16]),
            ),
            ("a first part of IPv6 to a closed port", "refused_in", of_ipv6(protocol::TCP, MORE_6, &closed)),
            (
                "a part of IPv6 that overlaps with the first one",
                "refused_in",
                of_ipv6(protocol::TCP, 8, &open),
            ),
        ]
    }

    /// Errors about packets that the victim has never sent.
    fn errors(self) -> Vec<Attack> {
        let Self { own, victim, .. } = self;
        let never = udp(OPEN, OWN - 1, &[]);
        let about = ipv4(victim.ipv4(), own.ipv4(), protocol::UDP, &never);
        let about_6 = ipv6(victim.ipv6(), own.ipv6(), protocol::UDP, &never);
        let of_ipv4 = |kind, code, rest| self.ipv4(protocol::ICMP, &icmp(kind, code, rest, &about));
        let of_ipv6 = |kind, code, rest| self.ipv6(protocol::ICMPV6, &icmp(kind, code, rest, &about_6));
        vec![
            ("\"port unreachable\"", "unrelated_error", of_ipv4(3, 3, [0; 4])),
            ("\"fragmentation needed\"", "unrelated_error", of_ipv4(3, 4, [0, 0, 0, 68])),
            ("a redirect of ICMP", "unrelated_error", of_ipv4(5, 1, own.ipv4().octets())),
            ("\"time exceeded\"", "unrelated_error", of_ipv4(11, 0, [0; 4])),
            ("\"destination unreachable\" of ICMPv6", "unrelated_error", of_ipv6(1, 4, [0; 4])),
            ("\"packet too big\"", "unrelated_error", of_ipv6(2, 0, [0, 0, 5, 0])),
        ]
    }

    /// Packets that take another way, or go to several.
    fn detours(self) -> Vec<Attack> {
        let Self { own, victim, gateway, machine, .. } = self;
        let welcome = udp(OWN, OPEN, &[]);
        let to = |to, port| ipv4(own.ipv4(), to, protocol::UDP, &udp(OWN, port, &[]));
        let tunnel = udp(OWN, OVERLAY, &overlay(1, &self.ipv4(protocol::UDP, &welcome)));
        let tunnel = ipv4(own.ipv4(), machine, protocol::UDP, &tunnel);
        let [a, b, c, d] = victim.ipv4().octets();
        let ends = (own.ipv4(), gateway.ipv4());
        let routed = ipv4_with(&[131, 7, 4, a, b, c, d, 0], ends, (0, 0), protocol::UDP, &welcome);
        let route = [&[protocol::UDP, 2, 0, 1, 0, 0, 0, 0][..], &victim.ipv6().octets(), &welcome].concat();
        let routed_6 = ipv6(own.ipv6(), gateway.ipv6(), protocol::ROUTING, &route);
        let all_nodes = ipv6(own.ipv6(), ALL_NODES, protocol::UDP, &welcome);
        let multicast = |mac: Mac, kind, packet: &[u8]| ethernet(mac, own.mac(), kind, packet);
        let [subnet, names] = [Station::new(victim.network, 255).ipv4(), Ipv4Addr::new(224, 0, 0, 251)];
        vec![
            ("a packet between machines to the victim's", "no_receiver", self.frame(kind::IPV4, &tunnel)),
            ("a packet to loopback", "no_receiver", self.frame(kind::IPV4, &to(Ipv4Addr::LOCALHOST, OPEN))),
            ("a packet to nobody", "no_receiver", self.frame(kind::IPV4, &to(NOBODY, OPEN))),
            ("a source route of IPv4", "no_receiver", self.frame(kind::IPV4, &routed)),
            ("a source route of IPv6", "no_receiver", self.frame(kind::IPV6, &routed_6)),
            (
                "a packet in a frame to everybody",
                "multicast",
                multicast(EVERYBODY, kind::IPV4, &to(victim.ipv4(), OPEN)),
            ),
            (
                "a packet to the whole subnet",
                "multicast",
                multicast(EVERYBODY, kind::IPV4, &to(subnet, OPEN)),
            ),
            ("multicast DNS", "multicast", multicast([1, 0, 0x5e, 0, 0, 251], kind::IPV4, &to(names, 5_353))),
            ("IPv6 to all nodes", "multicast", multicast([0x33, 0x33, 0, 0, 0, 1], kind::IPV6, &all_nodes)),
        ]
    }

    /// What the victim's rules do not let in.
    fn closed(self) -> Vec<Attack> {
        let hidden = padded(protocol::DESTINATION, &padded(protocol::TCP, &tcp(OWN, CLOSED, SYN)));
        let tunnel = udp(OWN, OVERLAY, &overlay(1, &self.ipv4(protocol::UDP, &udp(OWN, OPEN, &[]))));
        vec![
            ("a connection to a closed port", "refused_in", self.ipv4(protocol::TCP, &tcp(OWN, CLOSED, SYN))),
            ("a packet of no connection", "refused_in", self.ipv4(protocol::TCP, &tcp(OWN + 1, CLOSED, ACK))),
            ("a closed port behind other headers", "refused_in", self.ipv6(protocol::HOP_BY_HOP, &hidden)),
            ("a packet between machines to the victim", "refused_in", self.ipv4(protocol::UDP, &tunnel)),
            ("GRE", "refused_in", self.ipv4(protocol::GRE, &[0, 0, 8, 0, 0x45, 0, 0, 0])),
            (
                "a question for the time",
                "refused_in",
                self.ipv4(protocol::ICMP, &icmp(13, 0, [0, 7, 0, 1], &[0; 12])),
            ),
            ("an answer to no ping", "refused_in", self.ipv4(protocol::ICMP, &icmp(0, 0, [0, 7, 0, 1], &[]))),
        ]
    }
}
