//! A frame that a port sends, in words.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Family, Mac};

/// A frame that a port sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    /// The MAC address that it says it is from.
    pub from: Mac,
    /// [`Mac::NETWORK`], as a rule. What is in the frame decides who gets it, unless this one stands for several receivers.
    pub to: Mac,
    /// The number in its VLAN tag.
    pub vlan: Option<u16>,
    /// What is in it.
    pub content: Content,
}

/// What is in a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A question for a MAC address, or an answer, of IPv4.
    Arp(Arp),
    /// A packet of IPv4 or IPv6.
    Ip(Ip),
    /// Another EtherType.
    Other(u16),
    /// The frame ends before the header that its EtherType promises: 28 bytes of ARP, 20 of IPv4, 40 of IPv6.
    CutOff,
}

/// ARP (RFC 826).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arp {
    /// If not, it is an answer.
    pub is_question: bool,
    /// The MAC address that the sender claims to have.
    pub mac: Mac,
    /// The IP address that the sender claims to have; 0.0.0.0: none yet.
    pub from: Ipv4Addr,
    /// Who is looked for.
    pub target: Ipv4Addr,
}

/// A packet of IPv4 or IPv6. Both addresses are of the same family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ip {
    /// The sender's address.
    pub from: IpAddr,
    /// The receiver's address.
    pub to: IpAddr,
    /// TTL or hop limit: how many routers it may reach, the receiver included.
    pub hops: u8,
    /// Its length with this header. Of a large segment that is cut later, the length of the largest part.
    pub bytes: u32,
    /// `None`: it is whole.
    pub fragment: Option<Fragment>,
    /// What it carries.
    pub payload: Payload,
}

/// Which part of a packet it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment {
    /// All parts have the same one. IPv4 has 16 bits of it.
    pub id: u32,
    /// How many times 8 bytes come before it. 0: it is the first one, which has all headers.
    pub offset: u16,
    /// No other one comes after it.
    pub is_last: bool,
}

/// What an IP packet carries. Of a later fragment, only the protocol counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// Protocol 6.
    Tcp {
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
        /// As in the header: 1 is FIN, 2 is SYN, 4 is RST, 16 is ACK. Nothing is decided by them.
        flags: u8,
    },
    /// Protocol 17.
    Udp {
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
    },
    /// ICMP (protocol 1) or ICMPv6 (58), but for what comes next.
    Icmp {
        /// The type.
        kind: u8,
        /// The code.
        code: u8,
        /// By which an answer belongs to its ping. Other types have none.
        identifier: u16,
    },
    /// An error of ICMP or ICMPv6.
    Error {
        /// The type: 3, 4, 5, 11 or 12; of ICMPv6, less than 128.
        kind: u8,
        /// The code.
        code: u8,
        /// The packet that has met it, which the error's receiver has sent.
        about: Box<Ip>,
    },
    /// A neighbour solicitation (135) or advertisement (136) of ICMPv6 (RFC 4861).
    Neighbor {
        /// If not, it is an answer.
        is_question: bool,
        /// Who is looked for; in an answer, who is there.
        target: Ipv6Addr,
        /// The MAC address that the sender claims to have.
        mac: Option<Mac>,
    },
    /// SCTP, DCCP or UDP-Lite.
    Ports {
        /// Its number.
        protocol: u8,
        /// The sender's port.
        from: u16,
        /// The receiver's port.
        to: u16,
    },
    /// Another protocol.
    Other(u8),
    /// Nobody can tell: the IP header contradicts itself, or the next one is cut off.
    Malformed,
}

impl Ip {
    /// That of its addresses.
    pub fn family(&self) -> Family {
        Family::of(self.from)
    }

    /// Whether another fragment comes before it, which has the headers of what it carries.
    pub(crate) fn is_later(&self) -> bool {
        self.fragment.is_some_and(|fragment| fragment.offset > 0)
    }

    /// The number of what it carries (IANA's). 0: nobody can tell.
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
