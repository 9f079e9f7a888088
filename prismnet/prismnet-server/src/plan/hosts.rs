//! Host access to networks: one port per node, and outbound NAT. It is not stored; every node derives the same result. Pure.
//!
//! A node's port may send everything and gets only answers, so guests reach nothing of the node by it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, LazyLock},
};

use ipnet::IpNet;
use prismnet_fabric::{Direction, Family, Group, Mac, Remote, Rule, Vni};
pub(crate) use prismnet_proto::hosts::NAT_HOST;
use ring::digest::{SHA256, digest};
use uuid::Uuid;

use crate::{
    metadata::records::{AddressOfPort, BindingRecord, PlugRecord, PortRecord},
    spec::new_port,
};

/// The address that all guests have on their node's link for NAT.
pub(crate) const NAT_GUESTS: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 19, 255, 254));
/// The first address of [`prismnet_proto::hosts::HOSTS`], and how many of them nodes get.
const FIRST: Ipv4Addr = Ipv4Addr::new(169, 254, 192, 1);
const COUNT: u32 = 16_000;

/// The security group of the nodes' ports.
pub(super) const GROUP_ID: Uuid = Uuid::max();
pub(super) static GROUP: LazyLock<Arc<Group>> = LazyLock::new(|| {
    let (direction, remote) = (Direction::Egress, Remote::Prefixes([IpNet::default()].into()));
    let rule =
        Rule { id: GROUP_ID, direction, family: Family::Ipv4, protocol: None, ports: 0..=u16::MAX, remote };
    Arc::new(Group { rules: vec![rule] })
});

/// The address that each node has in all networks. It follows from the name, and so stays when others come and go.
pub(crate) fn addresses<'a>(names: impl Iterator<Item = &'a String>) -> BTreeMap<Ipv4Addr, &'a str> {
    let mut found = BTreeMap::new();
    for name in names {
        let hash = digest(&SHA256, name.as_bytes());
        let first = hash.as_ref().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)) % COUNT;
        let mut candidates =
            (0..COUNT).map(|step| Ipv4Addr::from_bits(FIRST.to_bits() + (first + step) % COUNT));
        let free = candidates.find(|address| !found.contains_key(address));
        found.extend(free.map(|address| (address, name.as_str())));
    }
    found
}

/// The index of the interface by which every node is in a network.
pub(crate) fn interface(network: Vni) -> u32 {
    0x2000_0000 | network
}

/// A node's port in a network, and its id.
pub(super) fn port(network: Vni, address: Ipv4Addr, node: &str) -> (Uuid, PortRecord) {
    let id = Uuid::from_u128(u128::from(network) << 16 | u128::from(address.to_bits() & 0xffff));
    let plug = PlugRecord::Host { index: interface(network), address: address.into() };
    let record = PortRecord {
        addresses: vec![AddressOfPort { subnet: Uuid::nil(), address: address.into() }],
        groups: BTreeSet::from([GROUP_ID]),
        binding: Some(BindingRecord { machine: node.to_owned(), plug }),
        ..new_port(Uuid::nil(), mac(address), true)
    };
    (id, record)
}

/// The MAC address of a port that ends in a node. The kernel's program reads a load balancer's address from it.
pub(crate) fn mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    Mac([0x0a, 0x51, a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_an_address_of_its_own_in_the_documented_prefix() {
        let names: Vec<String> = (0..1_000).map(|number| format!("node-{number}")).collect();
        let (all, prefix) = (addresses(names.iter()), prismnet_proto::hosts::HOSTS.parse::<IpNet>().unwrap());
        assert_eq!(all.len(), names.len());
        assert!(all.keys().all(|address| prefix.contains(&IpAddr::V4(*address))));
        assert!(addresses(names[10..20].iter()).iter().all(|(address, name)| all[address] == *name));
    }
}
