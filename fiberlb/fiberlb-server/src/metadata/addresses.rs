//! Records of address pools, whose addresses are held by one node at a time (ARP) or by all nodes (BGP). Does
//! no I/O.

use std::{collections::BTreeMap, net::IpAddr, ops::RangeInclusive};

use metadata_store::Entity;
use ring::digest::{SHA256, digest};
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
    /// The interface name on each node. Empty for BGP, or to select it by subnet.
    pub(crate) interface: String,
    /// The nodes, in failover order. An empty list means all nodes, including future ones.
    pub(crate) machines: Vec<String>,
    /// An operator named the nodes. Otherwise a list has those that existed when it was written.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) are_nodes_chosen: bool,
    /// The addresses outside the range that load balancers still have, each with the address reserved to replace
    /// it. An entry ends with its allocation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) retired: BTreeMap<IpAddr, Option<IpAddr>>,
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
    /// The name of the address pool.
    pub(crate) pool: String,
    /// Empty to select the interface by subnet.
    pub(crate) interface: String,
    /// With ARP, the first live node holds the address. With BGP, all of them do. Empty means all nodes.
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
    /// Whether the pool lets `node` hold the address.
    pub(crate) fn includes(&self, node: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|name| name == node)
    }

    /// True if this is a BGP address that `node` holds together with the other nodes.
    pub(crate) fn is_shared_by(&self, node: &str) -> bool {
        self.announcement == Announcement::Bgp && self.includes(node)
    }

    /// A node's place in the failover order, lowest first. Without a list, rendezvous hashing spreads the
    /// addresses, so nodes need not agree on who exists. All releases must compute the same hash.
    pub(crate) fn rank(&self, address: IpAddr, node: &str) -> u64 {
        if self.nodes.is_empty() {
            let hash = digest(&SHA256, format!("{address} {node}").as_bytes());
            return hash.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
        }
        self.nodes.iter().position(|name| name == node).map_or(u64::MAX, |position| position as u64)
    }
}

impl AddressPool {
    /// An ARP pool on all nodes, which select their interface by subnet.
    pub(crate) fn new(first: IpAddr, last: IpAddr) -> Self {
        Self {
            first,
            last,
            interface: String::new(),
            machines: Vec::new(),
            are_nodes_chosen: false,
            retired: BTreeMap::new(),
            announcement: Announcement::Arp,
            stamp: Stamp::default(),
        }
    }

    pub(crate) fn range(&self) -> RangeInclusive<IpAddr> {
        self.first..=self.last
    }

    /// Whether the address is in the range or retired.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.range().contains(&address) || self.retired.contains_key(&address)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
            || self.retired.keys().any(|address| other.contains(*address))
            || other.retired.keys().any(|address| self.contains(*address))
    }

    /// The retired addresses that have a replacement, with it.
    pub(crate) fn moves(&self) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        self.retired.iter().filter_map(|(old, new)| Some((*old, (*new)?)))
    }

    pub(crate) fn offset_of(&self, address: IpAddr) -> Option<u128> {
        self.range().contains(&address).then(|| address_to_bits(address) - address_to_bits(self.first))
    }

    pub(crate) fn address_at(&self, offset: u128) -> Option<IpAddr> {
        (offset <= self.span()).then(|| address_from_bits(self.first, address_to_bits(self.first) + offset))
    }

    /// Returns where one of the addresses of this pool, called `name`, may be assigned.
    pub(crate) fn floating(&self, name: &str, address: IpAddr) -> FloatingAddress {
        let (interface, nodes) = match self.announcement {
            Announcement::Arp => (self.interface.clone(), self.failover_order(address)),
            Announcement::Bgp => (LOOPBACK.to_owned(), self.machines.clone()),
        };
        FloatingAddress { pool: name.to_owned(), interface, nodes, announcement: self.announcement }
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
        self.containing(address).map(|(name, pool)| pool.floating(name, address))
    }

    /// Returns the pool of a retired address, and the address that replaces it.
    pub(crate) fn destination(&self, address: IpAddr) -> Option<(&str, IpAddr)> {
        let (name, pool) = self.containing(address)?;
        Some((name, (*pool.retired.get(&address)?)?))
    }

    pub(crate) fn is_retired(&self, address: IpAddr) -> bool {
        self.pools.values().any(|pool| pool.retired.contains_key(&address))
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
            interface: "eth0".to_owned(),
            machines: ["a", "b", "c"].map(str::to_owned).to_vec(),
            ..AddressPool::new(first.parse().unwrap(), last.parse().unwrap())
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
    fn pool_of_all_nodes_spreads_its_addresses() {
        let pool = AddressPool { machines: Vec::new(), ..pool("10.0.0.1", "10.0.0.90") };
        let mut counts = BTreeMap::new();
        for address in pool.addresses() {
            let floating = pool.floating("office", address);
            let first = ["a", "b", "c"].into_iter().min_by_key(|node| floating.rank(address, node));
            *counts.entry(first).or_insert(0) += 1;
        }
        assert!(counts.len() == 3 && counts.values().all(|count| *count >= 15), "{counts:?}");
        // Nodes of different releases must agree on the order.
        assert_eq!(pool.floating("office", pool.first).rank(pool.first, "a"), 0x64a2_f74d_dc99_9ddc);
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
