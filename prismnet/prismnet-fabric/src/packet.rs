//! The model's structured representation of a frame.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Family, Mac};

/// A frame that a port sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    /// The source MAC address.
    pub from: Mac,
    /// The destination MAC address, normally [`Mac::NETWORK`]. Forwarding ignores it unless it is multicast
    /// or broadcast.
    pub to: Mac,
    /// The VLAN ID, if the frame is tagged.
    pub vlan: Option<u16>,
    /// The frame's payload.
    pub content: Content,
}

/// The payload of an Ethernet frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// An ARP request or reply.
    Arp(Arp),
    /// An IPv4 or IPv6 packet.
    Ip(Ip),
    /// Another EtherType.
    Other(u16),
    /// The frame is shorter than its EtherType's header: 28 bytes for ARP, 20 for IPv4, 40 for IPv6.
    CutOff,
}

/// ARP (RFC 826).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arp {
    /// True for a request, false for a reply.
    pub is_question: bool,
    /// The MAC address that the sender claims to have.
    pub mac: Mac,
    /// The IP address that the sender claims to have, or 0.0.0.0 in a probe.
    pub from: Ipv4Addr,
    /// The address to resolve.
    pub target: Ipv4Addr,
}

/// An IPv4 or IPv6 packet. Both addresses have the same family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ip {
    /// The sender's address.
    pub from: IpAddr,
    /// The receiver's address.
    pub to: IpAddr,
    /// The TTL or hop limit.
    pub hops: u8,
    /// The length, including the IP header. For a packet that is segmented later, the length of the largest
    /// segment.
    pub bytes: u32,
    /// The fragment header, or `None` if the packet is not fragmented.
    pub fragment: Option<Fragment>,
    /// The transport header.
    pub payload: Payload,
}

/// The fragmentation fields of an IP packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment {
    /// The ID shared by all fragments of a packet. IPv4 uses 16 bits.
    pub id: u32,
    /// The offset in units of 8 bytes. Only the fragment at offset 0 has the transport header.
    pub offset: u16,
    /// Whether this is the last fragment.
    pub is_last: bool,
}

/// The transport header of an IP packet. For fragments after the first, only the protocol is meaningful.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// Protocol 6.
    Tcp {
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
        /// The TCP flags: 1 is FIN, 2 is SYN, 4 is RST, 16 is ACK. They do not affect the verdict.
        flags: u8,
    },
    /// Protocol 17.
    Udp {
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
    },
    /// ICMP (protocol 1) or ICMPv6 (58), other than errors and neighbour solicitations or advertisements.
    Icmp {
        /// The type.
        kind: u8,
        /// The code.
        code: u8,
        /// The identifier that matches an echo reply to its request. Unused for other types.
        identifier: u16,
    },
    /// An ICMP or ICMPv6 error.
    Error {
        /// The type: 3, 4, 5, 11 or 12 for ICMP, and below 128 for ICMPv6.
        kind: u8,
        /// The code.
        code: u8,
        /// The quoted packet that caused the error, sent by the error's receiver.
        about: Box<Ip>,
    },
    /// A neighbour solicitation (135) or advertisement (136) of ICMPv6 (RFC 4861).
    Neighbor {
        /// True for a solicitation, false for an advertisement.
        is_question: bool,
        /// The address being resolved or advertised.
        target: Ipv6Addr,
        /// The MAC address that the sender claims to have.
        mac: Option<Mac>,
    },
    /// SCTP, DCCP or UDP-Lite.
    Ports {
        /// The IP protocol number.
        protocol: u8,
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
    },
    /// Another protocol.
    Other(u8),
    /// The IP header is inconsistent, or the transport header is truncated.
    Malformed,
}

impl Ip {
    /// Returns the packet's address family.
    pub fn family(&self) -> Family {
        Family::of(self.from)
    }

    /// Returns whether this is a fragment after the first, and so lacks the transport header.
    pub(crate) fn is_later_fragment(&self) -> bool {
        self.fragment.is_some_and(|fragment| fragment.offset > 0)
    }

    /// Returns the payload's IANA protocol number, or 0 if it is malformed.
    pub fn protocol(&self) -> u8 {
        match self.payload {
            Payload::Tcp { .. } => 6,
            Payload::Udp { .. } => 17,
            Payload::Icmp { .. } | Payload::Error { .. } | Payload::Neighbor { .. } => match self.family() {
                Family::Ipv4 => 1,
                Family::Ipv6 => 58,
            },
            Payload::Other(protocol) | Payload::Ports { protocol, .. } => protocol,
            Payload::Malformed => 0,
        }
    }
}
