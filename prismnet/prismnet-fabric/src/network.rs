//! The desired topology: networks, ports and access rules. It names no tables, and nodes only as port locations.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Mac, PersistentMap};

/// The number of a network, by which packets between machines are told apart (VXLAN).
pub type Vni = u32;

/// All that decides what becomes of a packet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fabric {
    /// By their numbers.
    pub networks: BTreeMap<Vni, Arc<Network>>,
    /// Security groups by their ids.
    pub groups: BTreeMap<Uuid, Arc<Group>>,
}

/// A network. No two of its ports, gateways and services have the same address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// If not, no packet passes.
    pub is_enabled: bool,
    /// Most bytes of an IP packet.
    pub mtu: u16,
    /// By their ids.
    pub ports: PersistentMap<Port>,
    /// Addresses where the network answers itself: those of its subnets' gateways.
    pub gateways: BTreeSet<IpAddr>,
    /// Where what is for nobody in the network goes. The longest prefix counts. That of a subnet leads to the network itself: there, nobody has the
    /// address, and no wider route takes it elsewhere.
    pub routes: BTreeMap<IpNet, Hop>,
    /// Addresses of this network, an external one, that stand for those of ports elsewhere: floating IPs.
    pub floats: BTreeMap<IpAddr, Float>,
    /// Nobody writes down which flows its ports have.
    pub is_unrecorded: bool,
}

/// Where packets go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// To another network, in which their receiver is: a router connects both.
    Network(Vni),
    /// To the port of this network that has this address, and forwards them.
    Port(IpAddr),
    /// Outside, by an external network.
    Outside {
        /// The external network. If that is the one that has the route, senders keep their addresses.
        network: Vni,
        /// The address that senders get who have no floating IP there; without it, they get out only if that network routes their address back.
        ///
        /// In a route of the external network itself: the router outside that is next. Without it, whom packets are for is a neighbour.
        from: Option<IpAddr>,
    },
}

/// Whom a floating IP is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Float {
    /// That of the port.
    pub network: Vni,
    /// The port's address there.
    pub address: IpAddr,
}

/// Somebody in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// If not, no packet passes.
    pub is_enabled: bool,
    /// No other port of the network has it.
    pub mac: Mac,
    /// Its own.
    pub addresses: BTreeSet<IpAddr>,
    /// What it may send from besides, and with which MAC address; `None`: its own.
    pub pairs: BTreeSet<(IpNet, Option<Mac>)>,
    /// The security groups that it is in. `None`: it may send what it wants from any address, and gets everything.
    pub groups: Option<BTreeSet<Uuid>>,
    /// Where the machine gets packets at which it is plugged in; `None`: it is plugged in nowhere.
    pub machine: Option<IpAddr>,
}

/// A security group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// What any of them allows passes.
    pub rules: Vec<Rule>,
}

/// Seen from the port that is in the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// What the port gets.
    Ingress,
    /// What it sends.
    Egress,
}

/// Which IP it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// With addresses of 32 bits.
    Ipv4,
    /// With addresses of 128 bits.
    Ipv6,
}

/// Allows something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// By which people find it.
    pub id: Uuid,
    /// What it counts for.
    pub direction: Direction,
    /// Packets of the other one are none of its business, whatever `remote` says.
    pub family: Family,
    /// `None`: all protocols. Then it allows nothing unless `ports` are all ports.
    pub protocol: Option<u8>,
    /// Where packets go: destination ports. Of ICMP, 256 times the type and the code. Of other protocols, all.
    pub ports: RangeInclusive<u16>,
    /// Who is at the other end.
    pub remote: Remote,
}

/// Who is at the other end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remote {
    /// Whoever has such an address. One that is for all has the prefix 0.0.0.0/0 or ::/0.
    Prefixes(BTreeSet<IpNet>),
    /// Ports in this group, by their own addresses.
    Group(Uuid),
}

impl Direction {
    /// That of answers.
    pub fn reversed(self) -> Self {
        match self {
            Self::Ingress => Self::Egress,
            Self::Egress => Self::Ingress,
        }
    }
}

impl Family {
    /// That of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }
}
