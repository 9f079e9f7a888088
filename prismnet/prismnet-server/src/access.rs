//! Computes the destinations that are closed to guests, and the rules that open parts of them. Pure.
//!
//! The data path, `why` and the check of load balancer members all use this result.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use prismnet_fabric::{Direction, Family, Remote, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    metadata::{
        isolation::{AccessRecord, BalancersRecord, ServicePorts},
        records::HostRecord,
    },
    plan::{hosts::NAT_HOST, port_range},
};

/// The records that decide node access.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct AccessState {
    pub(crate) policy: AccessRecord,
    pub(crate) hosts: BTreeMap<String, HostRecord>,
    pub(crate) balancers: BTreeMap<String, BalancersRecord>,
}

impl AccessState {
    /// Returns the networks attached to the nodes, excluding those of their uplinks.
    pub(crate) fn node_networks(&self) -> BTreeSet<IpNet> {
        let links = self.hosts.values().flat_map(|host| &host.links);
        links.flat_map(|links| &links.exposure.networks).copied().collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Access {
    /// Closed on every path.
    pub(crate) closed: BTreeSet<IpNet>,
    /// Closed if a node would forward the packet.
    pub(crate) closed_through_nodes: BTreeSet<IpNet>,
    /// Rules that open destinations, each optionally restricted to one project.
    rules: Vec<(Option<String>, Rule)>,
}

impl Access {
    pub(crate) fn new(state: &AccessState) -> Self {
        let mut access = Self { closed: state.policy.blocked.clone(), ..Self::default() };
        let mut owners: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for address in state.hosts.values().flat_map(addresses) {
            *owners.entry(address).or_default() += 1;
        }
        let balancers = state.balancers.values().flat_map(|node| &node.addresses);
        let nodes: BTreeSet<IpNet> = owners.keys().chain(balancers).copied().map(IpNet::from).collect();
        if state.policy.is_closed {
            let links = state.hosts.values().flat_map(|host| &host.links);
            access.closed.extend(links.flat_map(|links| &links.exposure.local));
            access.closed.extend(&nodes);
            let reserved =
                [(Ipv4Addr::UNSPECIFIED.into(), 8), (Ipv4Addr::LOCALHOST.into(), 8), (NAT_HOST, 30)];
            access.closed.extend(reserved.map(|(address, bits)| IpNet::new_assert(address, bits).trunc()));
            access.closed_through_nodes = state.node_networks();
        }
        for ((protocol, port), destinations) in services(state, &owners) {
            access.allow(None, &destinations, Some(protocol), port..=port);
        }
        for exception in &state.policy.exceptions {
            let destinations = exception.destination.map_or_else(|| nodes.clone(), |prefix| [prefix].into());
            let ports = port_range(exception.protocol, exception.first_port, exception.last_port);
            access.allow(exception.project.as_ref(), &destinations, exception.protocol, ports);
        }
        access
    }

    fn allow(
        &mut self,
        project: Option<&String>,
        destinations: &BTreeSet<IpNet>,
        protocol: Option<u8>,
        ports: RangeInclusive<u16>,
    ) {
        for family in [Family::Ipv4, Family::Ipv6] {
            let rule = Rule {
                id: Uuid::from_u128(self.rules.len() as u128 + 1),
                direction: Direction::Egress,
                family,
                protocol,
                ports: ports.clone(),
                remote: Remote::Prefixes(destinations.clone()),
            };
            self.rules.push((project.cloned(), rule));
        }
    }

    /// Returns the rules that apply to `project`, including those for all projects.
    pub(crate) fn rules(&self, project: &str) -> impl Iterator<Item = &Rule> {
        let applicable =
            self.rules.iter().filter(move |(scope, _)| scope.as_ref().is_none_or(|scope| scope == project));
        applicable.map(|(_, rule)| rule)
    }

    pub(crate) fn is_closed(&self, address: IpAddr, is_through_node: bool) -> bool {
        covers(&self.closed, address) || (is_through_node && covers(&self.closed_through_nodes, address))
    }

    /// Whether a rule opens an address for a protocol and port, or with `None` for all traffic.
    pub(crate) fn allows(&self, project: &str, address: IpAddr, service: Option<(u8, u16)>) -> bool {
        self.rules(project).any(|rule| {
            let is_service = |(protocol, port)| rule.protocol == Some(protocol) && rule.ports.contains(&port);
            (rule.protocol.is_none() || service.is_some_and(is_service))
                && matches!(&rule.remote, Remote::Prefixes(prefixes) if covers(prefixes, address))
        })
    }
}

fn covers(prefixes: &BTreeSet<IpNet>, address: IpAddr) -> bool {
    prefixes.iter().any(|prefix| prefix.contains(&address))
}

fn addresses(host: &HostRecord) -> BTreeSet<IpAddr> {
    let link_addresses = host.links.iter().flat_map(|links| &links.addresses);
    link_addresses.copied().chain([host.address]).collect()
}

/// The addresses of load balancers, DNS and S3, by protocol and port. `owners` counts the nodes that have an
/// address.
fn services(state: &AccessState, owners: &BTreeMap<IpAddr, usize>) -> BTreeMap<(u8, u16), BTreeSet<IpNet>> {
    let mut services: BTreeMap<_, BTreeSet<IpNet>> = BTreeMap::new();
    let mut add = |address: IpAddr, ports: &ServicePorts| {
        for port in ports {
            services.entry(*port).or_default().insert(address.into());
        }
    };
    // If nodes share an address, such as that of Docker's bridge, another program may own the port on some of
    // them.
    let is_unique = |address: &IpAddr| owners.get(address).is_none_or(|count| *count == 1);
    for host in state.hosts.values() {
        let Some(links) = &host.links else { continue };
        for address in addresses(host).into_iter().filter(is_unique) {
            add(address, &links.exposure.services);
        }
    }
    for node in state.balancers.values() {
        for address in node.addresses.iter().copied().filter(is_unique) {
            add(address, &node.wildcard);
        }
        for (address, ports) in &node.listeners {
            add(*address, ports);
        }
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{isolation::Exception, records::LinksRecord};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn two_nodes() -> AccessState {
        let mut state = AccessState::default();
        for address in ["192.0.2.1", "192.0.2.2"] {
            let mut links = LinksRecord { addresses: [ip("172.17.0.1")].into(), ..LinksRecord::default() };
            links.exposure.networks.insert("172.17.0.0/16".parse().unwrap());
            state.hosts.insert(address.to_owned(), HostRecord { address: ip(address), links: Some(links) });
        }
        state
    }

    #[test]
    fn cloud_without_policy_is_open() {
        let mut state = two_nodes();
        assert!(!Access::new(&state).is_closed(ip("192.0.2.1"), true));
        state.policy.is_closed = true;
        let access = Access::new(&state);
        assert!(access.is_closed(ip("192.0.2.1"), false));
        assert!(access.is_closed(ip("172.17.0.9"), true));
        assert!(!access.is_closed(ip("172.17.0.9"), false));
        assert!(!access.is_closed(ip("192.0.2.9"), true));
    }

    #[test]
    fn listener_opens_only_the_node_that_bound_it() {
        let mut state = two_nodes();
        let addresses = [ip("192.0.2.2"), ip("172.17.0.1")].into();
        let report = BalancersRecord { addresses, wildcard: [(6, 22)].into(), ..BalancersRecord::default() };
        state.balancers.insert("second".to_owned(), report);
        let access = Access::new(&state);
        let open =
            ["192.0.2.1", "192.0.2.2", "172.17.0.1"].map(|to| access.allows("shop", ip(to), Some((6, 22))));
        assert_eq!(open, [false, true, false]);
    }

    #[test]
    fn exception_applies_to_its_project() {
        let mut state = two_nodes();
        state.policy.exceptions.insert(Exception { project: Some("ops".to_owned()), ..Exception::default() });
        let access = Access::new(&state);
        assert!(access.allows("ops", ip("192.0.2.2"), None));
        assert!(!access.allows("ops", ip("172.17.0.9"), None));
        assert!(!access.allows("shop", ip("192.0.2.2"), None));
    }
}
