//! The desired topology: networks, ports and access rules. It names no tables, and nodes only as port
//! locations.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Mac, PersistentMap};

/// A VXLAN network identifier.
pub type Vni = u32;

/// The desired state that determines how packets are forwarded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fabric {
    /// Networks by VNI.
    pub networks: BTreeMap<Vni, Arc<Network>>,
    /// Security groups by ID.
    pub groups: BTreeMap<Uuid, Arc<Group>>,
}

/// A network. No two of its ports, gateways and services have the same address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// A disabled network drops all packets.
    pub is_enabled: bool,
    /// The maximum size of an IP packet in bytes.
    pub mtu: u16,
    /// Ports by ID.
    pub ports: PersistentMap<Port>,
    /// The subnets' gateway addresses, at which the data path itself replies.
    pub gateways: BTreeSet<IpAddr>,
    /// Routes for destinations that no endpoint in the network owns; the longest prefix wins. A subnet's
    /// route points to the network itself, so that its unassigned addresses do not match a wider route.
    pub routes: BTreeMap<IpNet, Hop>,
    /// The floating IPs of an external network, with their targets.
    pub floats: BTreeMap<IpAddr, Float>,
    /// Whether flow logs are disabled for the network's ports.
    pub is_unrecorded: bool,
}

/// A route's next hop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// The network that contains the destination, connected by a router.
    Network(Vni),
    /// The forwarding port that has this address in the same network.
    Port(IpAddr),
    /// An external network.
    Outside {
        /// The external network. If the route belongs to that network itself, source addresses are not
        /// translated.
        network: Vni,
        /// The SNAT address for senders without a floating IP. If `None`, they can send only if the external
        /// network has a route back to them.
        ///
        /// In a route of the external network itself, this is the upstream gateway instead, and `None` means
        /// that the destination is on-link.
        from: Option<IpAddr>,
    },
}

/// The target of a floating IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Float {
    /// The target port's network.
    pub network: Vni,
    /// The target port's fixed IP.
    pub address: IpAddr,
}

/// A guest's attachment point on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// A disabled port drops all packets.
    pub is_enabled: bool,
    /// The MAC address, unique within the network.
    pub mac: Mac,
    /// The port's fixed IPs.
    pub addresses: BTreeSet<IpAddr>,
    /// Allowed address pairs: additional source prefixes, each with a MAC address (`None` for the port's
    /// own).
    pub pairs: BTreeSet<(IpNet, Option<Mac>)>,
    /// The port's security groups. `None` disables port security, which allows all traffic and any source
    /// address.
    pub groups: Option<BTreeSet<Uuid>>,
    /// The tunnel address of the port's node, or `None` if the port is not attached.
    pub machine: Option<IpAddr>,
}

/// A security group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// A packet passes if any of these rules allows it.
    pub rules: Vec<Rule>,
}

/// The direction of traffic relative to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// Traffic to the port.
    Ingress,
    /// Traffic from the port.
    Egress,
}

/// An IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IP version 4.
    Ipv4,
    /// IP version 6.
    Ipv6,
}

/// A security group rule. Rules only allow traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The rule's ID, as shown to users.
    pub id: Uuid,
    /// The direction that the rule matches.
    pub direction: Direction,
    /// The rule matches only packets of this family, regardless of `remote`.
    pub family: Family,
    /// The IP protocol number. `None` matches all protocols, but only if `ports` is the full range.
    pub protocol: Option<u8>,
    /// The destination ports. For ICMP, a range of `256 * type + code`; for protocols without ports, the full
    /// range.
    pub ports: RangeInclusive<u16>,
    /// The peers that the rule matches.
    pub remote: Remote,
}

/// The peers that a rule matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remote {
    /// Any address in these prefixes. Use 0.0.0.0/0 or ::/0 to match all.
    Prefixes(BTreeSet<IpNet>),
    /// The fixed IPs of the ports in this security group.
    Group(Uuid),
}

impl Port {
    /// Returns the MAC address to which packets for one of the port's addresses are sent. That is the port's
    /// own, unless all pairs for exactly that address have another.
    pub fn mac_for(&self, address: IpAddr) -> Mac {
        let prefix = IpNet::from(address);
        let first_pair = self.pairs.range((prefix, None)..).next().filter(|(paired, _)| *paired == prefix);
        first_pair.and_then(|(_, mac)| *mac).unwrap_or(self.mac)
    }
}

impl Direction {
    /// Returns the opposite direction, which replies take.
    pub fn reversed(self) -> Self {
        match self {
            Self::Ingress => Self::Egress,
            Self::Egress => Self::Ingress,
        }
    }
}

impl Family {
    /// Returns the family of `address`.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }
}
