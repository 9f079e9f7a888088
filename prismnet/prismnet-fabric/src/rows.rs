//! The rows of the eBPF program's tables. This crate computes them and `prismnet-ebpf` writes them.
//!
//! Set and list numbers are hashes of their contents. They are therefore the same on every node and across
//! restarts, and a number never changes its meaning.

#[cfg(test)]
mod interpreted;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use uuid::Uuid;

pub use crate::deprecated::Way;
use crate::{Direction, Family, Mac, Vni};

/// Identifies a set of security groups. 0 means that port security is off.
pub type SetNumber = u64;
/// Identifies a list of allowed protocols and ports.
pub type ListNumber = u64;
/// The last 8 bytes of a rule's id.
pub type RuleNumber = u64;

/// The owner of a group of rows. A part's rows are added and removed together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The local node.
    Machine,
    /// A set of security groups.
    Set(SetNumber),
    /// A network and its routes.
    Network(Vni),
    /// A chunk of a network's ports, identified by its first port's ID.
    Ports(Vni, Uuid),
}

/// Rows for all tables. No row belongs to two parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rows {
    /// The entries of each list, with the rule that allows them.
    pub services: BTreeMap<Service, RuleNumber>,
    /// The list of allowed traffic for each remote prefix. The longest prefix wins, so its list includes
    /// those of shorter prefixes.
    pub remotes: BTreeMap<Remote, ListNumber>,
    /// The list of allowed traffic for each remote set of security groups.
    pub peers: BTreeMap<Peer, ListNumber>,
    /// The indexes of the node's own interfaces.
    pub interfaces: BTreeMap<Role, u32>,
    /// The addresses of the nodes from which overlay packets are accepted.
    pub machines: BTreeSet<IpAddr>,
    /// The blocks of SNAT ports that other nodes own. Block 1 covers ports 64 to 127.
    pub blocks: BTreeMap<u32, Block>,
    /// Networks that are enabled.
    pub networks: BTreeMap<Vni, Site>,
    /// Routes for destinations that have no endpoint in the network. The longest prefix wins.
    pub routes: BTreeMap<(Vni, IpNet), NextHop>,
    /// The owner of each address in each network.
    pub endpoints: BTreeMap<(Vni, IpAddr), Endpoint>,
    /// Additional allowed source prefixes, by the port's interface index. A MAC address of `None` means the
    /// port's own.
    pub sources: BTreeMap<(u32, IpNet, Option<Mac>), ()>,
    /// Locally attached ports, by interface index.
    pub ports: BTreeMap<u32, Port>,
}

/// The purpose of one of the node's own interfaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Carries VXLAN traffic between nodes.
    Overlay,
    /// Connects to the guest services: DHCP, router advertisements, DNS and metadata.
    Services,
}

/// A list entry: a protocol and a prefix of destination ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Service {
    /// The list that contains the entry.
    pub list: ListNumber,
    /// The IP protocol number, or `None` for all protocols.
    pub protocol: Option<u8>,
    /// The port prefix. All bits after the first `bits` are 0.
    pub port: u16,
    /// The prefix length, at most 16.
    pub bits: u8,
}

/// The key that matches a peer by address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Remote {
    /// The security group set of the port whose rules apply.
    pub set: SetNumber,
    /// The direction relative to that port.
    pub direction: Direction,
    /// The peer's prefix, which also determines the address family.
    pub prefix: IpNet,
}

/// The key that matches a peer by its security groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    /// The security group set of the port whose rules apply.
    pub set: SetNumber,
    /// The direction relative to that port.
    pub direction: Direction,
    /// The packet's address family.
    pub family: Family,
    /// The peer's security group set.
    pub other: SetNumber,
}

/// A block of SNAT ports owned by another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// The owner's tunnel address, to which replies for these ports are forwarded.
    pub machine: IpAddr,
    /// The local block to allocate from instead, or 0 if this node has none.
    pub instead: u32,
}

/// A network's settings on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Site {
    /// The maximum size of an IP packet in bytes.
    pub mtu: u16,
    /// The uplink interface index, for an external or physical network.
    pub interface: Option<u32>,
}

/// A route's next hop: the table form of [`crate::Hop`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextHop {
    /// [`crate::Hop::Network`].
    Network(Vni),
    /// [`crate::Hop::Port`].
    Port(IpAddr),
    /// [`crate::Hop::Outside`].
    Outside {
        /// The external network.
        network: Vni,
        /// The SNAT address for senders without a floating IP. In the external network's own routes, the
        /// upstream gateway.
        from: Option<IpAddr>,
    },
}

/// The owner of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// A port on this node.
    Here {
        /// The index of the host-side interface.
        interface: u32,
        /// The port's MAC address.
        mac: Mac,
        /// The port's security group set.
        set: SetNumber,
        /// Whether the guest is a network namespace rather than a virtual machine.
        is_namespace: bool,
    },
    /// A port on another node.
    There {
        /// That node's tunnel address.
        machine: IpAddr,
        /// The port's MAC address.
        mac: Mac,
        /// The port's security group set.
        set: SetNumber,
    },
    /// A gateway address, at which the data path replies to pings.
    Gateway,
    /// A floating IP.
    Float {
        /// The target port's network.
        network: Vni,
        /// The target port's fixed IP.
        address: IpAddr,
    },
}

/// A port attached to this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// The port's network.
    pub network: Vni,
    /// The port's MAC address.
    pub mac: Mac,
    /// The port's security group set.
    pub set: SetNumber,
    /// The first IPv4 address. Any others are in [`Rows::sources`].
    pub ipv4: Option<Ipv4Addr>,
    /// The first IPv6 address. Any others are in [`Rows::sources`].
    pub ipv6: Option<Ipv6Addr>,
    /// Whether flow logs are disabled for the port.
    pub is_unrecorded: bool,
}
