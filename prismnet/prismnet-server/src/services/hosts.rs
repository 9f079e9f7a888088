//! Host names of a network's ports. Pure.
//!
//! The lists are made when somebody first asks, and again after a port of the network has changed, so that nobody pays for names who does not ask.

use std::{
    collections::HashMap,
    fmt::Display,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use prismnet_fabric::{Hop, Vni};

use crate::plan::{Net, Topology};

/// The domain of networks that have none of their own.
const DOMAIN: &str = "internal";

/// The names in a network.
#[derive(Debug)]
pub(super) struct Hosts {
    outline: Arc<Topology>,
    pub(super) net: Arc<Net>,
    lists: OnceLock<Lists>,
}

#[derive(Debug, Default)]
struct Lists {
    addresses: HashMap<String, Vec<IpAddr>>,
    names: HashMap<IpAddr, String>,
}

/// The domain in which a network's names are, without a dot at its end.
pub(crate) fn domain(dns_domain: &str) -> &str {
    match dns_domain.trim_end_matches('.') {
        "" => DOMAIN,
        own => own,
    }
}

/// What an address of a port is called in its domain. Ports without a name are called by their addresses.
pub(crate) fn host(dns_name: &str, address: impl Display) -> String {
    match dns_name {
        "" => format!("host-{address}").replace(['.', ':'], "-"),
        own => own.to_owned(),
    }
}

impl Hosts {
    /// Those of a network as it is now; `before` if it is the same.
    pub(super) fn next(before: Option<&Arc<Self>>, outline: &Arc<Topology>, net: &Arc<Net>) -> Arc<Self> {
        let is_same =
            |known: &&Arc<Self>| Arc::ptr_eq(&known.outline, outline) && Arc::ptr_eq(&known.net, net);
        let new = || Self { outline: Arc::clone(outline), net: Arc::clone(net), lists: OnceLock::new() };
        before.filter(is_same).map_or_else(|| Arc::new(new()), Arc::clone)
    }

    /// Whether those who are plugged in here are as they were, whoever else has changed.
    pub(super) fn has_same_guests(&self, now: &Self) -> bool {
        let (before, after) = (&self.net, &now.net);
        let has_changed = || {
            let changes = before.ports().changes(after.ports());
            changes.iter().any(|(id, _, _)| after.plugs.contains_key(id))
        };
        Arc::ptr_eq(&self.outline, &now.outline) && before.plugs.is(&after.plugs) && !has_changed()
    }

    pub(super) fn domain(&self) -> &str {
        domain(&self.outline.dns_domain)
    }

    /// Who is called so; none: nobody.
    pub(super) fn addresses(&self, host: &str) -> &[IpAddr] {
        self.lists().addresses.get(host).map(Vec::as_slice).unwrap_or_default()
    }

    /// What somebody is called.
    pub(super) fn name(&self, address: IpAddr) -> Option<&str> {
        self.lists().names.get(&address).map(String::as_str)
    }

    /// Whether an address belongs to the network, even if nobody has it.
    pub(super) fn covers(&self, address: IpAddr) -> bool {
        self.outline.subnets.values().any(|subnet| subnet.cidr.contains(&address))
    }

    /// The networks that are reached by this one's routers.
    pub(super) fn neighbors(&self) -> impl Iterator<Item = Vni> {
        self.net.network.routes.values().filter_map(move |hop| match hop {
            Hop::Network(vni) if *vni != self.outline.vni && !self.outline.routed.contains(vni) => Some(*vni),
            _ => None,
        })
    }

    fn lists(&self) -> &Lists {
        self.lists.get_or_init(|| {
            let mut lists = Lists::default();
            for port in self.net.ports().values() {
                for own in &port.addresses {
                    let name = host(&port.dns_name, own.address);
                    lists.addresses.entry(name.clone()).or_default().push(own.address);
                    lists.names.insert(own.address, name);
                }
            }
            for port in
                self.net.ports().values().filter(|port| {
                    port.dns_name.is_empty() && !port.name.is_empty() && !port.name.contains('.')
                })
            {
                lists
                    .addresses
                    .entry(port.name.to_ascii_lowercase())
                    .or_insert_with(|| port.addresses.iter().map(|own| own.address).collect());
            }
            lists
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_without_a_name_are_called_by_their_addresses() {
        assert_eq!(host("", "10.0.0.5"), "host-10-0-0-5");
        assert_eq!(host("", "fd00::5".parse::<IpAddr>().unwrap()), "host-fd00--5");
        assert_eq!(host("web", "10.0.0.5"), "web");
        assert_eq!([domain(""), domain("shop.example.")], ["internal", "shop.example"]);
    }
}
