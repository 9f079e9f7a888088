//! A node's network interfaces, and the choice of the one that gets a virtual IP.
//!
//! Each node reports its list, so that the API and the predictions make the same choice as the node itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
};

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags, sys::socket::SockaddrStorage};
use photon_addresses::{frames::Mac, link::is_routable};
use serde::{Deserialize, Serialize};

/// These limits keep a node's report within one record.
const INTERFACES_MAX: usize = 512;
const SUBNETS_MAX: usize = 64;

/// A node's interfaces by name, without those of its guests. Empty in the report of an earlier release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interfaces(pub(crate) BTreeMap<String, Interface>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Interface {
    /// The interface is up and has a carrier.
    pub(crate) is_up: bool,
    pub(crate) subnets: BTreeSet<IpNet>,
    /// The kernel's index. Not reported.
    #[serde(skip)]
    pub(crate) index: u32,
    #[serde(skip)]
    pub(crate) mac: Mac,
}

/// The reason why a node cannot hold an address. Each message follows the node's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum InterfaceError {
    #[error("has no interface {0}")]
    Missing(String),
    #[error("has no interface in the subnet of {0}")]
    NoSubnet(IpAddr),
    #[error("has no link on interface {0}")]
    Down(String),
    #[error("cannot send on interface {0}")]
    Unusable(String),
}

impl Interfaces {
    /// Lists this node's interfaces.
    pub(crate) fn read() -> io::Result<Self> {
        let mut links = Vec::new();
        let mut subnets = BTreeMap::<String, BTreeSet<IpNet>>::new();
        for entry in getifaddrs()?.filter(|entry| !is_guest_interface(&entry.interface_name)) {
            let Some(address) = entry.address else { continue };
            if let Some(link) = address.as_link_addr() {
                let interface = Interface {
                    is_up: entry.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING),
                    subnets: BTreeSet::new(),
                    index: u32::try_from(link.ifindex()).map_err(io::Error::other)?,
                    mac: link.addr().unwrap_or_default(),
                };
                links.push((entry.interface_name, interface));
            } else if let Some(subnet) = entry.netmask.and_then(|netmask| subnet_of(address, netmask)) {
                // An IPv4 address may have a label such as `eth0:1`.
                let name = entry.interface_name.split(':').next().unwrap_or_default();
                subnets.entry(name.to_owned()).or_default().insert(subnet);
            }
        }
        for (name, interface) in &mut links {
            interface.subnets = subnets.remove(name).into_iter().flatten().take(SUBNETS_MAX).collect();
        }
        links.sort_by_key(|(_, interface)| (interface.subnets.is_empty(), interface.index));
        Ok(Self(links.into_iter().take(INTERFACES_MAX).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the interface `name`. If that is empty, returns the one in the subnet of `address`: a working
    /// one first, then the longest prefix, then the first name.
    pub(crate) fn select(&self, name: &str, address: IpAddr) -> Result<(&str, &Interface), InterfaceError> {
        let (name, interface) = if name.is_empty() {
            let candidates = self.0.iter().rev().filter(|(_, other)| other.prefix_len(address).is_some());
            let best = candidates.max_by_key(|(_, other)| (other.is_up, other.prefix_len(address)));
            best.ok_or(InterfaceError::NoSubnet(address))?
        } else {
            self.0.get_key_value(name).ok_or_else(|| InterfaceError::Missing(name.to_owned()))?
        };
        if interface.is_up { Ok((name, interface)) } else { Err(InterfaceError::Down(name.clone())) }
    }
}

impl Interface {
    /// The length of the longest prefix that contains `address`.
    fn prefix_len(&self, address: IpAddr) -> Option<u8> {
        self.subnets.iter().filter(|subnet| subnet.contains(&address)).map(IpNet::prefix_len).max()
    }
}

/// The interfaces of PrismNET and PlasmaVMC come and go with the guests.
fn is_guest_interface(name: &str) -> bool {
    let has_id = |id: &str| id.len() >= 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    (name.starts_with("pn") || name.starts_with("pv")) && name.get(3..).is_some_and(has_id)
}

/// Returns `None` for a single address, such as a virtual IP.
fn subnet_of(address: SockaddrStorage, netmask: SockaddrStorage) -> Option<IpNet> {
    let subnet = IpNet::with_netmask(to_ip(address)?, to_ip(netmask)?).ok()?;
    (is_routable(subnet.addr()) && subnet.prefix_len() < subnet.max_prefix_len()).then(|| subnet.trunc())
}

pub(crate) fn to_ip(address: SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

#[cfg(test)]
impl Interfaces {
    /// Working interfaces, each with one subnet.
    pub(crate) fn example(subnets: &[(&str, &str)]) -> Self {
        let entry = |(name, subnet): &(&str, &str)| {
            let subnets = [subnet.parse().unwrap()].into();
            ((*name).to_owned(), Interface { is_up: true, subnets, ..Interface::default() })
        };
        Self(subnets.iter().map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 200));

    fn select<'a>(interfaces: &'a Interfaces, name: &str) -> Result<&'a str, InterfaceError> {
        interfaces.select(name, ADDRESS).map(|(name, _)| name)
    }

    #[test]
    fn subnet_selects_the_most_specific_working_interface() {
        let mut interfaces = Interfaces::example(&[
            ("br0", "10.0.0.0/8"),
            ("eth0", "10.0.0.0/24"),
            ("eth1", "10.0.1.0/24"),
            ("wlan0", "10.0.0.0/24"),
        ]);

        for expected in ["eth0", "wlan0", "br0"] {
            assert_eq!(select(&interfaces, ""), Ok(expected));
            interfaces.0.get_mut(expected).unwrap().is_up = false;
        }
        assert_eq!(select(&interfaces, ""), Err(InterfaceError::Down("eth0".to_owned())));
    }

    #[test]
    fn named_interface_needs_no_subnet() {
        let interfaces = Interfaces::example(&[("eth1", "10.0.1.0/24")]);

        assert_eq!(select(&interfaces, "eth1"), Ok("eth1"));
        assert_eq!(select(&interfaces, "eth0"), Err(InterfaceError::Missing("eth0".to_owned())));
        assert_eq!(select(&interfaces, ""), Err(InterfaceError::NoSubnet(ADDRESS)));
    }

    #[test]
    fn only_generated_names_belong_to_guests() {
        assert!(["pn0123456789ab", "pv0123abcd0001", "pnl0000002a"].into_iter().all(is_guest_interface));
        assert!(!["pnet0", "pvlan100", "eth0"].into_iter().any(is_guest_interface));
    }
}
