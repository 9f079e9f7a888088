//! Host names of a network's ports. Pure.
//!
//! The index is built on the first lookup and again after a port of the network changes, so networks without
//! DNS queries cost nothing.

use std::{
    collections::HashMap,
    fmt::Display,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use prismnet_fabric::{Hop, Vni};

use crate::plan::{Net, Topology};

const DEFAULT_DOMAIN: &str = "internal";

/// The host names in one network.
#[derive(Debug)]
pub(super) struct HostNames {
    topology: Arc<Topology>,
    pub(super) net: Arc<Net>,
    index: OnceLock<NameIndex>,
}

#[derive(Debug, Default)]
struct NameIndex {
    addresses: HashMap<String, Vec<IpAddr>>,
    names: HashMap<IpAddr, String>,
}

/// Returns a network's effective DNS domain, without the trailing dot.
pub(crate) fn domain(dns_domain: &str) -> &str {
    match dns_domain.trim_end_matches('.') {
        "" => DEFAULT_DOMAIN,
        configured => configured,
    }
}

/// Returns the host name for a port's address. If the port has no DNS name, one is derived from the address.
pub(crate) fn host_name(dns_name: &str, address: impl Display) -> String {
    match dns_name {
        "" => format!("host-{address}").replace(['.', ':'], "-"),
        configured => configured.to_owned(),
    }
}

impl HostNames {
    /// Returns the names for the current network, reusing `previous` if the network is unchanged.
    pub(super) fn next(previous: Option<&Arc<Self>>, topology: &Arc<Topology>, net: &Arc<Net>) -> Arc<Self> {
        let is_unchanged = |previous: &&Arc<Self>| {
            Arc::ptr_eq(&previous.topology, topology) && Arc::ptr_eq(&previous.net, net)
        };
        let new = || Self { topology: Arc::clone(topology), net: Arc::clone(net), index: OnceLock::new() };
        previous.filter(is_unchanged).map_or_else(|| Arc::new(new()), Arc::clone)
    }

    /// Whether the local ports are unchanged, regardless of ports on other nodes.
    pub(super) fn has_same_guests(&self, current: &Self) -> bool {
        let before = &self.net;
        let after = &current.net;
        let has_changed = || {
            let changes = before.ports().changes(after.ports());
            changes.iter().any(|(id, _, _)| after.plugs.contains_key(id))
        };
        Arc::ptr_eq(&self.topology, &current.topology) && before.plugs.ptr_eq(&after.plugs) && !has_changed()
    }

    pub(super) fn domain(&self) -> &str {
        domain(&self.topology.dns_domain)
    }

    /// Returns the addresses of a host name, or an empty slice if the name is unknown.
    pub(super) fn addresses(&self, host: &str) -> &[IpAddr] {
        self.index().addresses.get(host).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the host name of an address.
    pub(super) fn name(&self, address: IpAddr) -> Option<&str> {
        self.index().names.get(&address).map(String::as_str)
    }

    /// Whether an address is in one of the network's subnets, even if it is unassigned.
    pub(super) fn covers(&self, address: IpAddr) -> bool {
        self.topology.subnets.values().any(|subnet| subnet.cidr.contains(&address))
    }

    /// Returns the networks that are reachable through this network's routers.
    pub(super) fn neighbors(&self) -> impl Iterator<Item = Vni> {
        self.net.network.routes.values().filter_map(move |hop| match hop {
            Hop::Network(vni) if *vni != self.topology.vni && !self.topology.routed.contains(vni) => {
                Some(*vni)
            }
            _ => None,
        })
    }

    fn index(&self) -> &NameIndex {
        self.index.get_or_init(|| {
            let mut index = NameIndex::default();
            for port in self.net.ports().values() {
                for fixed in &port.addresses {
                    let name = host_name(&port.dns_name, fixed.address);
                    index.addresses.entry(name.clone()).or_default().push(fixed.address);
                    index.names.insert(fixed.address, name);
                }
            }
            let named_ports =
                self.net.ports().values().filter(|port| {
                    port.dns_name.is_empty() && !port.name.is_empty() && !port.name.contains('.')
                });
            for port in named_ports {
                index
                    .addresses
                    .entry(port.name.to_ascii_lowercase())
                    .or_insert_with(|| port.addresses.iter().map(|fixed| fixed.address).collect());
            }
            index
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_port_gets_name_from_address() {
        assert_eq!(host_name("", "10.0.0.5"), "host-10-0-0-5");
        assert_eq!(host_name("", "fd00::5".parse::<IpAddr>().unwrap()), "host-fd00--5");
        assert_eq!(host_name("web", "10.0.0.5"), "web");
        assert_eq!([domain(""), domain("shop.example.")], ["internal", "shop.example"]);
    }
}
