//! Host access to networks: one port per node, and outbound NAT. Nothing is stored; every node derives the
//! same result. Pure.
//!
//! A node's port may send anything but receives only replies, so guests cannot reach the node through it.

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
    metadata::records::{BindingRecord, FixedAddress, PlugRecord, PortRecord},
    spec::new_port,
};

/// The source address that all guests share on their node's NAT link.
pub(crate) const NAT_GUESTS: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 19, 255, 254));
/// The start and size of the range in [`prismnet_proto::hosts::HOSTS`] from which nodes get addresses.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 192, 1);
const ADDRESS_COUNT: u32 = 16_000;

/// The security group of the nodes' ports.
pub(super) const GROUP_ID: Uuid = Uuid::max();
pub(super) static GROUP: LazyLock<Arc<Group>> = LazyLock::new(|| {
    let direction = Direction::Egress;
    let remote = Remote::Prefixes([IpNet::default()].into());
    let rule =
        Rule { id: GROUP_ID, direction, family: Family::Ipv4, protocol: None, ports: 0..=u16::MAX, remote };
    Arc::new(Group { rules: vec![rule] })
});

/// Assigns each node the address that it uses in all networks. The address is derived from the node's name,
/// so it is stable as other nodes join and leave.
pub(crate) fn addresses<'a>(names: impl Iterator<Item = &'a String>) -> BTreeMap<Ipv4Addr, &'a str> {
    let mut assignments = BTreeMap::new();
    for name in names {
        let hash = digest(&SHA256, name.as_bytes());
        let start = hash.as_ref().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)) % ADDRESS_COUNT;
        let mut candidates = (0..ADDRESS_COUNT)
            .map(|step| Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + (start + step) % ADDRESS_COUNT));
        let free = candidates.find(|address| !assignments.contains_key(address));
        assignments.extend(free.map(|address| (address, name.as_str())));
    }
    assignments
}

/// Returns the index of the interface that connects a node to a network. It is the same on every node.
pub(crate) fn interface_index(network: Vni) -> u32 {
    0x2000_0000 | network
}

/// A node's port in a network, and its id.
pub(super) fn port(network: Vni, address: Ipv4Addr, node: &str) -> (Uuid, PortRecord) {
    let id = Uuid::from_u128(u128::from(network) << 16 | u128::from(address.to_bits() & 0xffff));
    let plug = PlugRecord::Host { index: interface_index(network), address: address.into() };
    let record = PortRecord {
        addresses: vec![FixedAddress { subnet: Uuid::nil(), address: address.into() }],
        groups: BTreeSet::from([GROUP_ID]),
        binding: Some(BindingRecord { machine: node.to_owned(), plug }),
        ..new_port(Uuid::nil(), mac(address), true)
    };
    (id, record)
}

/// Returns the MAC address of a port that terminates in a node's IP stack. The eBPF program extracts a load
/// balancer's address from it.
pub(crate) fn mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    Mac([0x0a, 0x51, a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_addresses_are_unique_stable_and_in_prefix() {
        let names: Vec<String> = (0..1_000).map(|number| format!("node-{number}")).collect();
        let all = addresses(names.iter());
        let prefix = prismnet_proto::hosts::HOSTS.parse::<IpNet>().unwrap();
        assert_eq!(all.len(), names.len());
        assert!(all.keys().all(|address| prefix.contains(&IpAddr::V4(*address))));
        assert!(addresses(names[10..20].iter()).iter().all(|(address, name)| all[address] == *name));
    }
}
