//! Computes the destinations that are closed to guests, and the rules that open parts of them. Pure.
//!
//! The data path, `why` and the check of load balancer members all use this result.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use prismnet_fabric::{Direction, Family, Remote, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    metadata::{
        isolation::{AccessRecord, BalancersRecord, Exception, ServicePorts},
        records::HostRecord,
    },
    plan::{hosts::NAT_HOST, port_range},
};

const TCP: u8 = 6;
const UDP: u8 = 17;
/// FlareDB's port on every voter.
const DATABASE_PORT: u16 = 7001;
/// What stays open on a storage server, which may also be the LAN's router: DNS, DHCP, NTP and echo requests.
const ROUTER_SERVICES: [(u8, RangeInclusive<u16>); 6] = [
    (TCP, 53..=53),
    (UDP, 53..=53),
    (UDP, 67..=67),
    (UDP, 123..=123),
    (1, 0x0800..=0x08ff),
    (58, 0x8000..=0x80ff),
];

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

    /// Returns the nodes' file servers and the servers of backup targets, unless they are nodes themselves.
    pub(crate) fn storage_servers(&self) -> BTreeSet<IpAddr> {
        let links = self.hosts.values().flat_map(|host| &host.links);
        let file_servers = links.flat_map(|links| &links.exposure.file_servers);
        let backup_servers = self.policy.backup_servers.values().flat_map(BTreeMap::values).flatten();
        let nodes = self.node_addresses();
        file_servers.chain(backup_servers).filter(|server| !nodes.contains(*server)).copied().collect()
    }

    /// Whether guests may reach all of a node's addresses.
    pub(crate) fn is_node_open(&self, node: &str) -> bool {
        let is_blocked =
            |host| addresses(host).into_iter().any(|address| covers(&self.policy.blocked, address));
        !self.policy.is_closed && self.hosts.get(node).is_some_and(|host| !is_blocked(host))
    }

    /// Returns the addresses of all nodes.
    pub(crate) fn node_addresses(&self) -> BTreeSet<IpAddr> {
        self.hosts.values().flat_map(addresses).collect()
    }

    /// Whether an address is in a private range or in a network of a node, unlike that of a public provider.
    pub(crate) fn is_on_site(&self, address: IpAddr) -> bool {
        let is_private = match address {
            // Includes the shared address space of RFC 6598, which VPNs use.
            IpAddr::V4(address) => address.is_private() || matches!(address.octets(), [100, 64..=127, ..]),
            IpAddr::V6(address) => address.is_unique_local(),
        };
        let mut exposures = self.hosts.values().flat_map(|host| &host.links).map(|links| &links.exposure);
        is_private
            || exposures.any(|node| covers(&node.networks, address) || covers(&node.uplink_networks, address))
    }

    /// Whether a TCP connection to a node's address reaches only listeners of `project`, from any node.
    pub(crate) fn is_own_listener(&self, project: &str, destination: SocketAddr) -> bool {
        let address = destination.ip();
        let service = (TCP, destination.port());
        let wildcard = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), destination.port());
        let is_owner = |node: &BalancersRecord| {
            let is_specific = node.listeners.get(&address).is_some_and(|ports| ports.contains(&service));
            let socket = if is_specific { destination } else { wildcard };
            node.owners.get(&socket).is_some_and(|owner| owner == project)
        };
        let holders: Vec<_> =
            self.balancers.values().filter(|node| node.addresses.contains(&address)).collect();
        // A node that has the same address and no FiberLB would connect to another program.
        let hosts = self.hosts.values().filter(|host| addresses(host).contains(&address)).count();
        holders.len() >= hosts.max(1) && holders.into_iter().all(is_owner)
    }
}

/// Traffic for which NAT keeps a source port below 1024.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PrivilegedTraffic {
    pub(crate) destinations: BTreeSet<IpNet>,
    /// `None` for all protocols and ports.
    pub(crate) protocol: Option<u8>,
    pub(crate) ports: RangeInclusive<u16>,
}

#[derive(Debug, Default)]
pub(crate) struct Access {
    /// Closed on every path.
    pub(crate) closed: BTreeSet<IpNet>,
    /// Closed if a node would forward the packet.
    pub(crate) closed_through_nodes: BTreeSet<IpNet>,
    /// Servers such as NFS take a node's address with a low source port for root on that node.
    pub(crate) privileged: Vec<PrivilegedTraffic>,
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
        access.add_storage_servers(state);
        for ((protocol, port), destinations) in services(state, &owners) {
            access.allow(None, &destinations, Some(protocol), port..=port);
        }
        for exception in &state.policy.exceptions {
            let destinations = exception.destination.map_or_else(|| nodes.clone(), |prefix| [prefix].into());
            let ports = port_range(exception.protocol, exception.first_port, exception.last_port);
            access.allow(exception.project.as_ref(), &destinations, exception.protocol, ports.clone());
            let destinations = access.privileged_destinations(exception, destinations);
            access.privileged.push(PrivilegedTraffic { destinations, protocol: exception.protocol, ports });
        }
        if let Some(database) = &state.policy.database {
            let voters = database.voters.iter().copied().map(IpNet::from).collect();
            for project in &database.projects {
                access.allow(Some(project), &voters, Some(TCP), DATABASE_PORT..=DATABASE_PORT);
            }
        }
        access
    }

    /// Call this after all other destinations are closed.
    fn add_storage_servers(&mut self, state: &AccessState) {
        let servers = state.storage_servers();
        // A server that is blocked or in a closed network gets no openings.
        let reachable = servers.iter().copied().filter(|server| !self.is_closed(*server, true));
        let reachable: BTreeSet<IpNet> = reachable.map(IpNet::from).collect();
        let is_closed = state.policy.is_storage_closed();
        if is_closed {
            self.closed.extend(servers.into_iter().map(IpNet::from));
        }
        if reachable.is_empty() {
            return;
        }
        if is_closed {
            for (protocol, ports) in ROUTER_SERVICES {
                self.allow(None, &reachable, Some(protocol), ports);
            }
        } else {
            // Guests that mount from these servers need their low ports.
            let traffic = PrivilegedTraffic { destinations: reachable, protocol: None, ports: 0..=u16::MAX };
            self.privileged.insert(0, traffic);
        }
    }

    /// NAT cannot tell projects apart. An exception for one project therefore keeps low ports only where the
    /// destination is closed to the others.
    fn privileged_destinations(
        &self,
        exception: &Exception,
        destinations: BTreeSet<IpNet>,
    ) -> BTreeSet<IpNet> {
        if exception.project.is_none() {
            return destinations;
        }
        let mut overlaps = BTreeSet::new();
        for closed in self.closed.iter().chain(&self.closed_through_nodes) {
            for destination in &destinations {
                if closed.contains(destination) {
                    overlaps.insert(*destination);
                } else if destination.contains(closed) {
                    overlaps.insert(*closed);
                }
            }
        }
        overlaps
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
    use crate::metadata::records::LinksRecord;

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
    fn node_with_a_blocked_address_is_not_open() {
        let mut state = two_nodes();
        state.policy.blocked.insert("192.0.2.2/32".parse().unwrap());
        assert_eq!(["192.0.2.1", "192.0.2.2"].map(|node| state.is_node_open(node)), [true, false]);
        state.policy.is_closed = true;
        assert!(!state.is_node_open("192.0.2.1"));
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

    /// A closed cloud that mounts from 192.0.2.9 and from one of its nodes, and backs up to 10.0.0.9.
    fn with_storage() -> AccessState {
        let mut state = two_nodes();
        state.policy.is_closed = true;
        let links = state.hosts.get_mut("192.0.2.1").unwrap().links.as_mut().unwrap();
        links.exposure.file_servers = [ip("192.0.2.9"), ip("192.0.2.2")].into();
        let backup_servers = [("nas".to_owned(), [ip("10.0.0.9")].into())].into();
        state.policy.backup_servers.insert("plasmavmc".to_owned(), backup_servers);
        state
    }

    fn privileged(state: &AccessState) -> Vec<String> {
        let destinations = Access::new(state).privileged.into_iter().flat_map(|traffic| traffic.destinations);
        destinations.map(|prefix| prefix.to_string()).collect()
    }

    #[test]
    fn upgraded_cloud_keeps_storage_servers_open_with_low_ports() {
        let state = with_storage();
        assert!(!Access::new(&state).is_closed(ip("192.0.2.9"), true));
        assert_eq!(privileged(&state), ["10.0.0.9/32", "192.0.2.9/32"]);
    }

    #[test]
    fn closed_storage_server_keeps_router_services_unless_blocked() {
        let mut state = with_storage();
        state.policy.closes_storage = true;
        state.policy.blocked.insert("10.0.0.0/8".parse().unwrap());
        let access = Access::new(&state);
        assert!(access.is_closed(ip("192.0.2.9"), false));
        assert!(access.allows("shop", ip("192.0.2.9"), Some((UDP, 53))));
        assert!(!access.allows("shop", ip("192.0.2.9"), Some((TCP, 2049))));
        assert!(!access.allows("shop", ip("192.0.2.9"), None));
        assert!(!access.allows("shop", ip("10.0.0.9"), Some((UDP, 53))));
        assert!(!access.allows("shop", ip("192.0.2.2"), Some((UDP, 53))));
        assert!(privileged(&state).is_empty());
    }

    #[test]
    fn exception_for_one_project_keeps_low_ports_only_to_closed_addresses() {
        let mut state = with_storage();
        state.policy.closes_storage = true;
        let destination = Some("192.0.2.8/29".parse().unwrap());
        let exception = Exception { destination, ..Exception::default() };
        state.policy.exceptions = [Exception { project: Some("ops".to_owned()), ..exception.clone() }].into();
        assert_eq!(privileged(&state), ["192.0.2.9/32"]);
        state.policy.exceptions = [exception].into();
        assert_eq!(privileged(&state), ["192.0.2.8/29"]);
    }

    #[test]
    fn public_provider_is_not_on_site() {
        let mut state = two_nodes();
        let links = state.hosts.get_mut("192.0.2.1").unwrap().links.as_mut().unwrap();
        links.exposure.uplink_networks.insert("192.0.2.0/24".parse().unwrap());
        for address in ["10.9.9.9", "100.64.0.1", "fd00::1", "192.0.2.77"] {
            assert!(state.is_on_site(ip(address)), "{address}");
        }
        for address in ["198.51.100.7", "100.128.0.1", "2001:db8::1"] {
            assert!(!state.is_on_site(ip(address)), "{address}");
        }
    }

    #[test]
    fn listener_belongs_to_the_only_project_on_its_socket() {
        let mut state = two_nodes();
        let socket = |text: &str| text.parse::<SocketAddr>().unwrap();
        let owners = [("[::]:8080", "shop"), ("192.0.2.50:8080", "bank")];
        let report = BalancersRecord {
            addresses: ["192.0.2.2", "192.0.2.50", "172.17.0.1"].map(ip).into(),
            wildcard: [(TCP, 443), (TCP, 8080)].into(),
            listeners: [(ip("192.0.2.50"), [(TCP, 8080)].into())].into(),
            owners: owners.map(|(address, project)| (socket(address), project.to_owned())).into(),
            ..BalancersRecord::default()
        };
        state.balancers.insert("second".to_owned(), report);
        assert!(state.is_own_listener("shop", socket("192.0.2.2:8080")));
        assert!(state.is_own_listener("bank", socket("192.0.2.50:8080")));
        assert!(!state.is_own_listener("bank", socket("192.0.2.2:8080")));
        for other in ["192.0.2.50:8080", "192.0.2.2:443", "192.0.2.2:22", "192.0.2.1:8080", "172.17.0.1:8080"]
        {
            assert!(!state.is_own_listener("shop", socket(other)), "{other}");
        }
    }

    #[test]
    fn database_budget_opens_one_port_of_the_voters() {
        let mut state = two_nodes();
        let database = state.policy.database.insert(Default::default());
        database.projects.insert("shop".to_owned());
        database.voters.insert(ip("192.0.2.1"));
        let access = Access::new(&state);
        assert!(access.allows("shop", ip("192.0.2.1"), Some((TCP, 7001))));
        assert!(!access.allows("shop", ip("192.0.2.1"), Some((TCP, 2379))));
        assert!(!access.allows("shop", ip("192.0.2.2"), Some((TCP, 7001))));
        assert!(!access.allows("bank", ip("192.0.2.1"), Some((TCP, 7001))));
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
