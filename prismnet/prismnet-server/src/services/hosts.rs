//! Host names of a network's ports. Pure.
//!
//! The index is built on the first lookup and again after a port of the network changes, so networks without
//! DNS queries cost nothing.
//!
//! A guest resolves only the ports of its own project and of the network's owner, so that one project cannot
//! take another's names in a shared network.

use std::{
    collections::HashMap,
    fmt::Display,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use prismnet_fabric::{Hop, Vni};
use uuid::Uuid;

use crate::{
    desired_state::Records,
    plan::{Net, Plan, Topology},
};

const DEFAULT_DOMAIN: &str = "internal";

/// The host names in one network.
#[derive(Debug)]
pub(super) struct HostNames {
    topology: Arc<Topology>,
    pub(super) net: Arc<Net>,
    /// The project that owns the network.
    owner: Option<Arc<String>>,
    index: OnceLock<NameIndex>,
}

/// The project that sends a query.
#[derive(Debug, Clone, Copy)]
pub(super) struct Viewer<'a> {
    pub(super) project: &'a str,
    /// The projects of all ports.
    pub(super) projects: &'a Records<String>,
}

impl Viewer<'_> {
    fn is_in_project(self, port: Uuid, project: &str) -> bool {
        self.projects.get(&port).is_some_and(|owner| owner.as_str() == project)
    }
}

#[derive(Debug, Default)]
struct NameIndex {
    /// Ports and their addresses, by host name.
    addresses: HashMap<String, Vec<(Uuid, IpAddr)>>,
    names: HashMap<IpAddr, (Uuid, String)>,
    /// The ports without a DNS name, by port name.
    ports: HashMap<String, Vec<Uuid>>,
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
    pub(super) fn next(
        previous: Option<&Arc<Self>>,
        plan: &Plan,
        topology: &Arc<Topology>,
        net: &Arc<Net>,
    ) -> Arc<Self> {
        let is_unchanged = |previous: &&Arc<Self>| {
            Arc::ptr_eq(&previous.topology, topology) && Arc::ptr_eq(&previous.net, net)
        };
        let new = || {
            let network = plan.topologies().iter().find(|(_, other)| other.vni == topology.vni);
            let owner = network.and_then(|(id, _)| plan.projects.get(id)).cloned();
            Self { topology: Arc::clone(topology), net: Arc::clone(net), owner, index: OnceLock::new() }
        };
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

    /// Returns the addresses of a host name, or none if it is unknown. The viewer's own ports take precedence
    /// over those of the network's owner.
    pub(super) fn addresses(&self, viewer: Viewer<'_>, host: &str) -> Vec<IpAddr> {
        let own = self.project_addresses(viewer, viewer.project, host);
        match &self.owner {
            Some(owner) if own.is_empty() => self.project_addresses(viewer, owner, host),
            _ => own,
        }
    }

    /// Looks a name up among the DNS names of one project's ports, and then among their port names.
    fn project_addresses(&self, viewer: Viewer<'_>, project: &str, host: &str) -> Vec<IpAddr> {
        let index = self.index();
        let entries = index.addresses.get(host).into_iter().flatten();
        let entries = entries.filter(|(port, _)| viewer.is_in_project(*port, project));
        let addresses: Vec<IpAddr> = entries.map(|(_, address)| *address).collect();
        if !addresses.is_empty() {
            return addresses;
        }
        let mut ports = index.ports.get(host).into_iter().flatten();
        let port = ports.find(|port| viewer.is_in_project(**port, project));
        let record = port.and_then(|port| self.net.ports().get(port));
        record.into_iter().flat_map(|record| &record.addresses).map(|fixed| fixed.address).collect()
    }

    /// Returns the host name of an address, if the viewer may resolve its port.
    pub(super) fn name(&self, viewer: Viewer<'_>, address: IpAddr) -> Option<&str> {
        let (port, name) = self.index().names.get(&address)?;
        let is_owners = self.owner.as_ref().is_some_and(|owner| viewer.is_in_project(*port, owner));
        (is_owners || viewer.is_in_project(*port, viewer.project)).then_some(name.as_str())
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
            for (id, port) in self.net.ports().iter() {
                let is_reserved = format!("{}.{}", port.dns_name, self.domain()) == super::s3::NAME;
                let dns_name = if is_reserved { "" } else { port.dns_name.as_str() };
                for fixed in &port.addresses {
                    let name = host_name(dns_name, fixed.address);
                    index.addresses.entry(name.clone()).or_default().push((*id, fixed.address));
                    index.names.insert(fixed.address, (*id, name));
                }
                if port.dns_name.is_empty() && !port.name.is_empty() && !port.name.contains('.') {
                    index.ports.entry(port.name.to_ascii_lowercase()).or_default().push(*id);
                }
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
