//! The packet that is looked at, and strangers: who is outside, and who may be at an address without the caller's knowledge.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use prismnet_fabric::{
    Content, Explanation, Fabric, Flows, Hop, Ip, Mac, Network, Packet, Payload, Port, Verdict, Vni,
};
use uuid::Uuid;

use super::view::TenantView;

/// Somebody who sends with it has none of the ports of well-known services.
pub(super) const CLIENT_PORT: u16 = 40_000;
/// It fits into every network.
const PACKET_BYTES: u32 = 100;
pub(super) const HOPS: u8 = 64;

/// What is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    Tcp(u16),
    Udp(u16),
    /// Another protocol with ports.
    Ports(u8, u16),
    Ping,
}

/// A packet and what becomes of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Probe {
    /// A port, or a stranger.
    pub(super) sender: Uuid,
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    pub(super) traffic: Traffic,
    pub(super) there: Explanation,
    /// By which addresses the receiver knows both ends.
    pub(super) ends: (IpAddr, IpAddr),
    /// Who answers, and what becomes of that; `None`: nobody does, or the answer has nothing in its way.
    pub(super) back: Option<(Uuid, Verdict)>,
}

impl Traffic {
    fn payload(self, is_ipv6: bool) -> Payload {
        match self {
            Self::Tcp(to) => Payload::Tcp { from: CLIENT_PORT, to, flags: 2 },
            Self::Udp(to) => Payload::Udp { from: CLIENT_PORT, to },
            Self::Ports(protocol, to) => Payload::Ports { protocol, from: CLIENT_PORT, to },
            Self::Ping => Payload::Icmp { kind: if is_ipv6 { 128 } else { 8 }, code: 0, identifier: 1 },
        }
    }

    /// As rules have it on the command line.
    pub(super) fn typed(self, is_ipv6: bool) -> String {
        match self {
            Self::Tcp(port) => format!("tcp:{port}"),
            Self::Udp(port) => format!("udp:{port}"),
            Self::Ports(protocol, port) => format!("{protocol}:{port}"),
            Self::Ping if is_ipv6 => "icmpv6:128".to_owned(),
            Self::Ping => "icmp:8".to_owned(),
        }
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ping => f.write_str("pings"),
            _ => f.write_str(&self.typed(false)),
        }
    }
}

impl Probe {
    /// Sends a packet through the networks as they are in `fabric`; `None`: nobody there is called so.
    pub(super) fn new(
        fabric: &Fabric,
        sender: Uuid,
        (from, to): (IpAddr, IpAddr),
        traffic: Traffic,
    ) -> Option<Self> {
        let mac = fabric.networks.values().find_map(|network| network.ports.get(&sender))?.mac;
        let payload = traffic.payload(from.is_ipv6());
        let ip = Ip { from, to, hops: HOPS, bytes: PACKET_BYTES, fragment: None, payload };
        let ends = fabric.ends(sender, &ip).unwrap_or((from, to));
        let packet = Packet { from: mac, to: Mac::NETWORK, vlan: None, content: Content::Ip(ip) };
        let mut flows = Flows::default();
        let there = fabric.explain(sender, &packet, &mut flows);
        let answer = fabric.answer(sender, &packet);
        let back = answer.map(|(by, answer)| (by, fabric.judge(by, &answer, &mut flows)));
        Some(Self { sender, from, to, traffic, there, ends, back })
    }

    /// The port that gets it, or would if the rules let it.
    pub(super) fn receiver(&self) -> Option<Uuid> {
        self.there.receiver.map(|(_, port)| port)
    }
}

/// What stands for somebody in a network whom the caller does not know. No port has such an id.
fn stranger(vni: Vni) -> Uuid {
    Uuid::from_u128(vni.into())
}

pub(super) fn is_stranger(id: Uuid) -> bool {
    id.as_u128() <= u128::from(Vni::MAX)
}

/// Somebody with these addresses who lets everything in and sends what they want.
pub(super) fn add_stranger(network: &mut Arc<Network>, vni: Vni, addresses: BTreeSet<IpAddr>) -> Uuid {
    let port = Port {
        is_enabled: true,
        mac: Mac([2, 0, 0, 0, 0, 0]),
        addresses,
        pairs: BTreeSet::new(),
        groups: None,
        machine: Some(Ipv4Addr::UNSPECIFIED.into()),
    };
    Arc::make_mut(network).ports.insert(stranger(vni), Arc::new(port));
    stranger(vni)
}

fn is_taken(network: &Network, address: IpAddr) -> bool {
    network.gateways.contains(&address)
        || network.floats.contains_key(&address)
        || network.ports.values().any(|port| port.addresses.contains(&address))
}

impl TenantView {
    /// The networks with strangers wherever there may be some who get what is for an address: there, and where routes lead to ports that forward.
    /// Whether there really are any makes no difference then.
    pub(super) fn with_strangers(&self, address: IpAddr) -> Fabric {
        let mut fabric = self.fabric.clone();
        let subnets = self.wanted.subnets.values().filter(|subnet| subnet.cidr.contains(&address));
        let here: BTreeSet<Uuid> = subnets.map(|subnet| subnet.network).collect();
        let networks = self.wanted.networks.iter();
        for (id, record) in networks.filter(|(id, record)| self.has_strangers(**id, record)) {
            let Some(network) = fabric.networks.get_mut(&record.vni) else { continue };
            let forwarders = network.routes.values().filter_map(|hop| match hop {
                Hop::Port(address) => Some(*address),
                Hop::Network(_) | Hop::Outside { .. } => None,
            });
            let places = forwarders.chain(here.contains(id).then_some(address));
            let free: BTreeSet<IpAddr> = places.filter(|place| !is_taken(network, *place)).collect();
            if !free.is_empty() {
                add_stranger(network, record.vni, free);
            }
        }
        fabric
    }
}
