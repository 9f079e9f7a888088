//! This node's identity, and the tunnel endpoints of all nodes. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use prismnet_fabric::{blocks, rows::Block};

/// The machines, seen from this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Site {
    /// What this machine is called.
    pub(super) name: String,
    /// Where it gets packets from others.
    pub(super) address: IpAddr,
    /// The same of all machines, by their names.
    pub(super) hosts: BTreeMap<String, IpAddr>,
    /// Which ports of shared addresses the others give out.
    pub(super) blocks: BTreeMap<u32, Block>,
}

impl Site {
    pub(crate) fn new(name: String, address: IpAddr) -> Self {
        Self { name, address, hosts: BTreeMap::new(), blocks: BTreeMap::new() }
    }

    /// The site with these machines; `None`: it has no others already.
    pub(super) fn next(&self, hosts: &BTreeMap<String, IpAddr>) -> Option<Self> {
        (self.hosts != *hosts).then(|| {
            let next = Self { hosts: hosts.clone(), ..self.clone() };
            Self { blocks: blocks(next.address, &next.others()), ..next }
        })
    }

    pub(super) fn address_of(&self, machine: &str) -> Option<IpAddr> {
        if machine == self.name { Some(self.address) } else { self.hosts.get(machine).copied() }
    }

    /// Where all others get packets, and send them from.
    pub(super) fn others(&self) -> BTreeSet<IpAddr> {
        let others = self.hosts.iter().filter(|(name, _)| **name != self.name);
        others.map(|(_, address)| *address).filter(|address| *address != self.address).collect()
    }
}
