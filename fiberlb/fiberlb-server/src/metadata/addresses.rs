//! Address pools: addresses that one machine at a time has, or all of them. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{handling::is_usual, records::Stamp};

/// The interface of addresses that all machines have.
const LOOPBACK: &str = "lo";

/// How clients find the machine that has an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Announcement {
    /// One machine at a time has it, and tells everybody on its network (ARP, or neighbour advertisements).
    #[default]
    Arp,
    /// All machines have it, and tell their routers.
    Bgp,
}

/// Addresses that load balancers may get, and where they may be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressPool {
    pub(crate) first: IpAddr,
    pub(crate) last: IpAddr,
    /// On each machine. Empty for BGP.
    pub(crate) interface: String,
    /// In the order in which they take over from each other. None for BGP: all machines, also those to come.
    pub(crate) machines: Vec<String>,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) announcement: Announcement,
    pub(crate) stamp: Stamp,
}

/// All address pools, by their names. They are one record, so that no address is ever in two of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressPools {
    pub(crate) pools: BTreeMap<String, AddressPool>,
}

impl Entity for AddressPools {
    const KIND: &'static str = "AddressPools";
    const SCHEMA: u32 = 1;
}

/// Whose an address of a pool is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressRecord {
    pub(crate) project: String,
    pub(crate) balancer: Uuid,
    /// Who has it as well, and in which project. Only operators can share an address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) others: BTreeMap<Uuid, String>,
}

impl AddressRecord {
    pub(crate) fn new(project: &str, balancer: Uuid) -> Self {
        Self { project: project.to_owned(), balancer, others: BTreeMap::new() }
    }

    /// The record when a load balancer has given the address back; `None`: nobody has it any more.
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

/// Where an address may be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Floating {
    pub(crate) interface: String,
    /// The first of them that lives gets it, or all of them do.
    pub(crate) machines: Vec<String>,
    pub(crate) announcement: Announcement,
}

/// How a machine stands with a router.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouterRecord {
    /// The router listens.
    pub(crate) is_up: bool,
    /// For people.
    pub(crate) message: String,
}

impl Floating {
    /// Whether a machine has the address together with others.
    pub(crate) fn is_shared_by(&self, machine: &str) -> bool {
        let is_meant = self.machines.is_empty() || self.machines.iter().any(|name| name == machine);
        self.announcement == Announcement::Bgp && is_meant
    }
}

impl AddressPool {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// How many addresses there are behind the first one.
    pub(crate) fn span(&self) -> u128 {
        number(self.last).saturating_sub(number(self.first))
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let first = number(self.first);
        (0..=self.span()).map(move |offset| like(self.first, first + offset))
    }

    /// Each address begins with another machine, so that all have some.
    fn order(&self, address: IpAddr) -> Vec<String> {
        let mut machines = self.machines.clone();
        let offset = number(address).saturating_sub(number(self.first));
        let turns = offset.checked_rem(machines.len() as u128).unwrap_or_default();
        machines.rotate_left(usize::try_from(turns).unwrap_or_default());
        machines
    }
}

impl AddressPools {
    /// The pool that has an address, with its name.
    pub(crate) fn of(&self, address: IpAddr) -> Option<(&str, &AddressPool)> {
        let found = self.pools.iter().find(|(_, pool)| pool.contains(address));
        found.map(|(name, pool)| (name.as_str(), pool))
    }

    /// Where an address may be; `None`: it is in no pool, and the machines' own affair.
    pub(crate) fn floating(&self, address: IpAddr) -> Option<Floating> {
        let (_, pool) = self.of(address)?;
        let (interface, machines) = match pool.announcement {
            Announcement::Arp => (pool.interface.clone(), pool.order(address)),
            Announcement::Bgp => (LOOPBACK.to_owned(), pool.machines.clone()),
        };
        Some(Floating { interface, machines, announcement: pool.announcement })
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The address with this number, of the same family as another one.
fn like(other: IpAddr, number: u128) -> IpAddr {
    match other {
        IpAddr::V4(_) => IpAddr::V4(u32::try_from(number).unwrap_or(u32::MAX).into()),
        IpAddr::V6(_) => IpAddr::V6(number.into()),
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
    fn addresses_are_counted_across_their_parts() {
        let addresses: Vec<String> =
            pool("10.0.0.254", "10.0.1.1").addresses().map(|address| address.to_string()).collect();
        assert_eq!(addresses, ["10.0.0.254", "10.0.0.255", "10.0.1.0", "10.0.1.1"]);
        assert_eq!(pool("fd00::ffff", "fd00::1:1").addresses().count(), 3);
    }

    #[test]
    fn each_machine_is_the_first_for_some_addresses() {
        let pools = AddressPools { pools: [("office".to_owned(), pool("10.0.0.1", "10.0.0.9"))].into() };
        let first =
            |address: &str| pools.floating(address.parse().unwrap()).map(|found| found.machines.concat());
        assert_eq!(first("10.0.0.1").unwrap(), "abc");
        assert_eq!(first("10.0.0.3").unwrap(), "cab");
        assert_eq!(first("10.0.0.4").unwrap(), "abc");
        assert_eq!(first("10.0.0.10"), None);
        assert_eq!(first("fd00::1"), None);
    }

    #[test]
    fn address_that_is_announced_to_routers_is_on_all_machines_or_on_those_that_are_named() {
        let mut shared = pool("10.0.0.1", "10.0.0.9");
        shared.announcement = Announcement::Bgp;
        let floating = |pool: &AddressPool| {
            let pools = AddressPools { pools: [("office".to_owned(), pool.clone())].into() };
            pools.floating("10.0.0.2".parse().unwrap()).unwrap()
        };
        assert!(floating(&shared).is_shared_by("b") && !floating(&shared).is_shared_by("d"));
        shared.machines.clear();
        assert!(floating(&shared).is_shared_by("d"));
        assert!(!floating(&pool("10.0.0.1", "10.0.0.9")).is_shared_by("b"));
    }

    /// Who changes what is expected here makes records unreadable that were written before.
    #[test]
    fn records_are_written_as_they_were_at_first() {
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
