//! Computes the reply to a packet, and a packet's addresses after NAT.

use std::net::IpAddr;

use uuid::Uuid;

use crate::{Content, Fabric, Ip, Mac, Packet, Payload, routing::Target};

impl Fabric {
    /// Returns the source and destination addresses, after NAT, of a packet sent by the port `from`. Returns
    /// `None` if the destination is unreachable.
    pub fn translated_addresses(&self, from: Uuid, ip: &Ip) -> Option<(IpAddr, IpAddr)> {
        let delivery = self.route_packet(self.active_port(from)?.network, (ip.from, ip.to), &mut None)?;
        Some((delivery.from, delivery.to))
    }

    /// Returns the receiving port and its reply to a packet sent by the port `from`.
    ///
    /// Returns `None` if no port receives the packet or its protocol has no reply. Also returns `None` if the
    /// source was translated to a shared SNAT address, because the model does not track that mapping.
    pub fn answer(&self, from: Uuid, packet: &Packet) -> Option<(Uuid, Packet)> {
        let Content::Ip(ip) = &packet.content else { return None };
        let delivery = self.route_packet(self.active_port(from)?.network, (ip.from, ip.to), &mut None)?;
        let Target::Port(receiver) = delivery.target else { return None };
        let return_path = self.route_packet(receiver.network, (delivery.to, delivery.from), &mut None);
        if delivery.from != ip.from
            && return_path.is_some_and(|return_path| matches!(return_path.target, Target::Gateway))
        {
            return None;
        }
        let payload = ip.reply_payload()?;
        let hops = ip.hops;
        let bytes = ip.bytes;
        let ip = Ip { from: delivery.to, to: delivery.from, hops, bytes, fragment: None, payload };
        let content = Content::Ip(ip);
        Some((receiver.id, Packet { from: receiver.port.mac, to: Mac::NETWORK, vlan: None, content }))
    }
}

impl Ip {
    /// Returns the payload of a reply, or `None` if no reply is expected or it cannot be determined.
    pub(crate) fn reply_payload(&self) -> Option<Payload> {
        match self.payload {
            _ if self.is_later_fragment() => None,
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
