//! Records of address pools, whose addresses are held by one node at a time (ARP) or by all nodes (BGP). Does
//! no I/O.

use std::{collections::BTreeMap, net::IpAddr};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{handling::is_default, records::Stamp};

/// The interface for BGP addresses, which all nodes hold.
const LOOPBACK: &str = "lo";

/// How clients find the node that holds an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Announcement {
    /// One node at a time holds the address, and announces it on its link by ARP or neighbour advertisements.
    #[default]
    Arp,
    /// All nodes hold the address, and advertise it to their routers.
    Bgp,
}

/// A range of addresses for load balancers, and the nodes that may hold them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressPool {
    pub(crate) first: IpAddr,
    pub(crate) last: IpAddr,
    /// The interface name on each node. Empty for BGP.
    pub(crate) interface: String,
    /// The nodes, in failover order. For BGP, an empty list means all nodes, including future ones.
    pub(crate) machines: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) announcement: Announcement,
    pub(crate) stamp: Stamp,
}

/// All address pools, by name. They share one record, so that pools can never overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressPools {
    pub(crate) pools: BTreeMap<String, AddressPool>,
    /// The public address or host name that DNS names have instead of an address behind NAT. The empty key stands
    /// for the addresses of all nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) public: BTreeMap<String, String>,
}

impl Entity for AddressPools {
    const KIND: &'static str = "AddressPools";
    const SCHEMA: u32 = 1;
}

/// The allocation of a pool address to a load balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressRecord {
    pub(crate) project: String,
    pub(crate) balancer: Uuid,
    /// Other load balancers that share the address, with their projects. Only operators can share an address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) others: BTreeMap<Uuid, String>,
}

impl AddressRecord {
    pub(crate) fn new(project: &str, balancer: Uuid) -> Self {
        Self { project: project.to_owned(), balancer, others: BTreeMap::new() }
    }

    /// Removes a load balancer from the allocation. Returns `None` if the address is then free.
    pub(crate) fn without(mut self, balancer: Uuid) -> Option<Self> {
        self.others.remove(&balancer);
        if self.balancer == balancer {
            (self.balancer, self.project) = self.others.pop_first()?;
        }
        Some(self)
    }
}

impl Entity for AddressRecord {
    const KIND: &'static str = "Address";
    const SCHEMA: u32 = 1;
}

/// The interface and nodes to which a pool address may be assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FloatingAddress {
    pub(crate) interface: String,
    /// With ARP, the first live node holds the address. With BGP, all of them do.
    pub(crate) nodes: Vec<String>,
    pub(crate) announcement: Announcement,
}

/// The state of a node's BGP session with a router.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouterRecord {
    /// Whether the session is established.
    pub(crate) is_up: bool,
    /// A human-readable description of the state.
    pub(crate) message: String,
}

impl FloatingAddress {
    /// True if this is a BGP address that `node` holds together with the other nodes.
    pub(crate) fn is_shared_by(&self, node: &str) -> bool {
        let is_selected = self.nodes.is_empty() || self.nodes.iter().any(|name| name == node);
        self.announcement == Announcement::Bgp && is_selected
    }
}

impl AddressPool {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Returns the number of addresses minus one.
    pub(crate) fn span(&self) -> u128 {
        address_to_bits(self.last).saturating_sub(address_to_bits(self.first))
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let first = address_to_bits(self.first);
        (0..=self.span()).map(move |offset| address_from_bits(self.first, first + offset))
    }

    /// Returns the nodes in failover order, rotated by the address's offset to spread addresses over all
    /// nodes.
    fn failover_order(&self, address: IpAddr) -> Vec<String> {
        let mut nodes = self.machines.clone();
        let offset = address_to_bits(address).saturating_sub(address_to_bits(self.first));
        let rotation = offset.checked_rem(nodes.len() as u128).unwrap_or_default();
        nodes.rotate_left(usize::try_from(rotation).unwrap_or_default());
        nodes
    }
}

impl AddressPools {
    /// Returns the pool that contains an address, with its name.
    pub(crate) fn containing(&self, address: IpAddr) -> Option<(&str, &AddressPool)> {
        let entry = self.pools.iter().find(|(_, pool)| pool.contains(address));
        entry.map(|(name, pool)| (name.as_str(), pool))
    }

    /// Returns where an address may be assigned, or `None` if it is in no pool and so not managed by FiberLB.
    pub(crate) fn floating(&self, address: IpAddr) -> Option<FloatingAddress> {
        let (_, pool) = self.containing(address)?;
        let (interface, nodes) = match pool.announcement {
            Announcement::Arp => (pool.interface.clone(), pool.failover_order(address)),
            Announcement::Bgp => (LOOPBACK.to_owned(), pool.machines.clone()),
        };
        Some(FloatingAddress { interface, nodes, announcement: pool.announcement })
    }
}

fn address_to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Converts `bits` to an address of the same family as `template`.
fn address_from_bits(template: IpAddr, bits: u128) -> IpAddr {
    match template {
        IpAddr::V4(_) => IpAddr::V4(u32::try_from(bits).unwrap_or(u32::MAX).into()),
        IpAddr::V6(_) => IpAddr::V6(bits.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(first: &str, last: &str) -> AddressPool {
        AddressPool {
            first: first.parse().unwrap(),
            last: last.parse().unwrap(),
            interface: "eth0".to_owned(),
            machines: ["a", "b", "c"].map(str::to_owned).to_vec(),
            announcement: Announcement::Arp,
            stamp: Stamp::default(),
        }
    }

    #[test]
    fn ranges_cross_octet_and_group_boundaries() {
        let addresses: Vec<String> =
            pool("10.0.0.254", "10.0.1.1").addresses().map(|address| address.to_string()).collect();
        assert_eq!(addresses, ["10.0.0.254", "10.0.0.255", "10.0.1.0", "10.0.1.1"]);
        assert_eq!(pool("fd00::ffff", "fd00::1:1").addresses().count(), 3);
    }

    #[test]
    fn failover_order_rotates_by_address() {
        let pools = AddressPools {
            pools: [("office".to_owned(), pool("10.0.0.1", "10.0.0.9"))].into(),
            ..AddressPools::default()
        };
        let order =
            |address: &str| pools.floating(address.parse().unwrap()).map(|floating| floating.nodes.concat());
        assert_eq!(order("10.0.0.1").unwrap(), "abc");
        assert_eq!(order("10.0.0.3").unwrap(), "cab");
        assert_eq!(order("10.0.0.4").unwrap(), "abc");
        assert_eq!(order("10.0.0.10"), None);
        assert_eq!(order("fd00::1"), None);
    }

    #[test]
    fn bgp_address_is_shared_by_listed_or_all_nodes() {
        let mut shared = pool("10.0.0.1", "10.0.0.9");
        shared.announcement = Announcement::Bgp;
        let floating = |pool: &AddressPool| {
            let pools = AddressPools {
                pools: [("office".to_owned(), pool.clone())].into(),
                ..AddressPools::default()
            };
            pools.floating("10.0.0.2".parse().unwrap()).unwrap()
        };
        assert!(floating(&shared).is_shared_by("b") && !floating(&shared).is_shared_by("d"));
        shared.machines.clear();
        assert!(floating(&shared).is_shared_by("d"));
        assert!(!floating(&pool("10.0.0.1", "10.0.0.9")).is_shared_by("b"));
    }

    /// Changing these expectations would make existing records unreadable.
    #[test]
    fn stored_format_is_stable() {
        let arp = serde_json::to_string(&pool("10.0.0.1", "10.0.0.9")).unwrap();
        let bgp = AddressPool { announcement: Announcement::Bgp, ..pool("10.0.0.1", "10.0.0.9") };
        let bgp = serde_json::to_string(&bgp).unwrap();
        assert!(!arp.contains("announcement") && bgp.contains(r#""announcement":"bgp""#));
        let address = serde_json::to_string(&AddressRecord::new("shop", Uuid::nil())).unwrap();
        assert_eq!(address, r#"{"project":"shop","balancer":"00000000-0000-0000-0000-000000000000"}"#);
    }

    #[test]
    fn pools_overlap_if_they_share_an_address() {
        let office = pool("10.0.0.5", "10.0.0.9");
        for (first, last, expected) in
            [("10.0.0.1", "10.0.0.4", false), ("10.0.0.1", "10.0.0.5", true), ("10.0.0.6", "10.0.0.7", true)]
        {
            assert_eq!(office.overlaps(&pool(first, last)), expected, "{first} to {last}");
        }
    }
}
