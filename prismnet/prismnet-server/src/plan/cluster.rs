//! This node's identity, and the tunnel endpoints of all nodes. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use prismnet_fabric::{blocks, rows::Block};

/// This node's view of the cluster's nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterView {
    /// This node's name.
    pub(super) name: String,
    /// This node's tunnel endpoint.
    pub(super) address: IpAddr,
    /// The tunnel endpoints of all nodes, by name.
    pub(super) hosts: BTreeMap<String, IpAddr>,
    /// The blocks of source NAT ports that other nodes allocate from.
    pub(super) blocks: BTreeMap<u32, Block>,
}

impl ClusterView {
    pub(crate) fn new(name: String, address: IpAddr) -> Self {
        Self { name, address, hosts: BTreeMap::new(), blocks: BTreeMap::new() }
    }

    /// Returns a copy with the given nodes, or `None` if they are unchanged.
    pub(super) fn next(&self, hosts: &BTreeMap<String, IpAddr>) -> Option<Self> {
        (self.hosts != *hosts).then(|| {
            let next = Self { hosts: hosts.clone(), ..self.clone() };
            Self { blocks: blocks(next.address, &next.peer_addresses()), ..next }
        })
    }

    pub(super) fn address_of(&self, node: &str) -> Option<IpAddr> {
        if node == self.name { Some(self.address) } else { self.hosts.get(node).copied() }
    }

    /// Returns the tunnel endpoints of all other nodes.
    pub(super) fn peer_addresses(&self) -> BTreeSet<IpAddr> {
        let peers = self.hosts.iter().filter(|(name, _)| **name != self.name);
        peers.map(|(_, address)| *address).filter(|address| *address != self.address).collect()
    }
}
