//! Answers: what comes back to whoever has sent something, and by which addresses both ends know each other.

use std::net::IpAddr;

use uuid::Uuid;

use crate::{Content, Fabric, Ip, Mac, Packet, Payload, routing::Place};

impl Fabric {
    /// The addresses of a packet that a port sends, as they are known where it arrives: the sender's, and the receiver's. `None`: it arrives nowhere.
    pub fn ends(&self, from: Uuid, ip: &Ip) -> Option<(IpAddr, IpAddr)> {
        let arrival = self.arrival(self.party(from)?.network, (ip.from, ip.to), &mut None)?;
        Some((arrival.from, arrival.to))
    }

    /// The answer to a packet that a port sends, and the port that gives it. `None`: no port gets the packet, or answers such a one.
    ///
    /// There is none either if the sender has got an address that others have as well: whoever has lent it takes the answer back.
    pub fn answer(&self, from: Uuid, packet: &Packet) -> Option<(Uuid, Packet)> {
        let Content::Ip(ip) = &packet.content else { return None };
        let arrival = self.arrival(self.party(from)?.network, (ip.from, ip.to), &mut None)?;
        let Place::Port(receiver) = arrival.place else { return None };
        let back = self.arrival(receiver.network, (arrival.to, arrival.from), &mut None);
        if arrival.from != ip.from && back.is_some_and(|back| matches!(back.place, Place::Gateway)) {
            return None;
        }
        let (payload, hops, bytes) = (ip.answer()?, ip.hops, ip.bytes);
        let ip = Ip { from: arrival.to, to: arrival.from, hops, bytes, fragment: None, payload };
        let content = Content::Ip(ip);
        Some((receiver.id, Packet { from: receiver.port.mac, to: Mac::NETWORK, vlan: None, content }))
    }
}

impl Ip {
    /// What is sent back to who has sent it. `None`: nothing, or nobody can tell.
    pub(crate) fn answer(&self) -> Option<Payload> {
        match self.payload {
            _ if self.is_later() => None,
            Payload::Tcp { from, to, .. } => Some(Payload::Tcp { from: to, to: from, flags: 0x12 }),
            Payload::Udp { from, to } => Some(Payload::Udp { from: to, to: from }),
            Payload::Icmp { kind: 8, code, identifier } => Some(Payload::Icmp { kind: 0, code, identifier }),
            Payload::Icmp { kind: 128, code, identifier } => {
                Some(Payload::Icmp { kind: 129, code, identifier })
            }
            Payload::Ports { protocol, from, to } => Some(Payload::Ports { protocol, from: to, to: from }),
            Payload::Other(protocol) => Some(Payload::Other(protocol)),
            _ => None,
        }
    }
}
