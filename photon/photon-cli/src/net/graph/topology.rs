//! Builds the graph of networks, their ports and their connections from the API's lists. Pure.

use std::collections::{BTreeMap, BTreeSet};

use prismnet_proto::v1::{FloatingIp, Machine, Network, Port, Router, Subnet};
use serde::Serialize;

use crate::{convention::json, net::port::row::NETWORK_OWNER_PREFIX, service::name_or_id};

/// The resources fetched from the API.
#[derive(Debug, Default)]
pub(super) struct ResourceLists {
    /// All networks visible to the caller. `subnets` has the same scope.
    pub(super) networks: Vec<Network>,
    pub(super) subnets: Vec<Subnet>,
    /// IDs of the networks to include even if they are unused.
    pub(super) requested_network_ids: BTreeSet<String>,
    pub(super) ports: Vec<Port>,
    pub(super) routers: Vec<Router>,
    pub(super) floating_ips: Vec<FloatingIp>,
    /// Empty if the caller may not list nodes.
    pub(super) nodes: Vec<Machine>,
}

/// The network topology to draw. Each list is sorted by name.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Topology {
    pub(super) networks: Vec<GraphNetwork>,
    pub(super) routers: Vec<GraphRouter>,
    /// Nodes that have dropped packets.
    #[serde(flatten, serialize_with = "json::nodes")]
    pub(super) machines: Vec<NodeDrops>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct GraphNetwork {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) cidrs: Vec<String>,
    /// Whether this is an external network for router gateways and floating IPs.
    pub(super) is_external: bool,
    /// The physical network, such as `lan VLAN 7`. Empty for an overlay network.
    pub(super) physical: String,
    pub(super) is_on: bool,
    pub(super) ports: Vec<GraphPort>,
    /// Each floating IP with the name of its associated port.
    pub(super) floats: Vec<(String, String)>,
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct GraphPort {
    pub(super) name: String,
    pub(super) addresses: Vec<String>,
    /// The node that the port is attached to, or empty if it is detached.
    #[serde(flatten, serialize_with = "json::node")]
    pub(super) machine: String,
    pub(super) is_on: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct GraphRouter {
    pub(super) name: String,
    /// IDs of the networks on which the router has an interface.
    pub(super) networks: BTreeSet<String>,
    /// The external gateway: the network's ID and the router's address in that network.
    pub(super) outside: Option<(String, String)>,
    pub(super) is_on: bool,
}

/// A node's dropped packet counts by reason.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct NodeDrops {
    #[serde(flatten, serialize_with = "json::node")]
    pub(super) machine: String,
    pub(super) packets: Vec<(String, u64)>,
}

impl From<ResourceLists> for Topology {
    fn from(lists: ResourceLists) -> Self {
        let network_by_subnet: BTreeMap<&str, &str> =
            lists.subnets.iter().map(|subnet| (subnet.id.as_str(), subnet.network_id.as_str())).collect();
        let mut routers: Vec<GraphRouter> =
            lists.routers.iter().map(|router| graph_router(router, &network_by_subnet)).collect();
        let mut networks: Vec<GraphNetwork> =
            lists.networks.iter().map(|network| graph_network(network, &lists)).collect();
        networks.retain(|net| {
            let is_connected = |router: &GraphRouter| {
                let is_gateway = router.outside.as_ref().is_some_and(|(network, _)| *network == net.id);
                is_gateway || router.networks.contains(&net.id)
            };
            let is_used = !net.ports.is_empty() || !net.floats.is_empty() || routers.iter().any(is_connected);
            is_used || lists.requested_network_ids.contains(&net.id)
        });
        networks.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        routers.sort_by(|a, b| a.name.cmp(&b.name));
        let nodes = lists.nodes.into_iter().filter(|node| !node.dropped_packets.is_empty());
        Self { networks, routers, machines: nodes.map(node_drops).collect() }
    }
}

fn graph_router(router: &Router, network_by_subnet: &BTreeMap<&str, &str>) -> GraphRouter {
    let networks =
        router.interfaces.iter().filter_map(|interface| network_by_subnet.get(interface.subnet_id.as_str()));
    let gateway = (router.external_network_id.clone(), router.external_address.clone());
    GraphRouter {
        name: name_or_id(&router.name, &router.id),
        networks: networks.map(|&network| network.to_owned()).collect(),
        outside: Some(gateway).filter(|(network, _)| !network.is_empty()),
        is_on: router.admin_state_up,
    }
}

fn graph_network(network: &Network, lists: &ResourceLists) -> GraphNetwork {
    let is_user_port =
        |port: &&Port| port.network_id == network.id && !port.device_owner.starts_with(NETWORK_OWNER_PREFIX);
    let mut ports: Vec<GraphPort> = lists.ports.iter().filter(is_user_port).map(graph_port).collect();
    ports.sort_unstable();
    let floating_ips =
        lists.floating_ips.iter().filter(|floating_ip| floating_ip.external_network_id == network.id);
    let port_name = |floating_ip: &FloatingIp| {
        let port = lists.ports.iter().find(|port| port.id == floating_ip.port_id);
        port.map_or_else(|| floating_ip.port_id.clone(), |port| name_or_id(&port.name, &port.id))
    };
    let physical = match (network.physical_network.as_str(), network.vlan_id) {
        (name, 0) => name.to_owned(),
        (name, vlan) => format!("{name} VLAN {vlan}"),
    };
    let subnets = lists.subnets.iter().filter(|subnet| subnet.network_id == network.id);
    GraphNetwork {
        id: network.id.clone(),
        name: name_or_id(&network.name, &network.id),
        cidrs: subnets.map(|subnet| subnet.cidr.clone()).collect(),
        is_external: network.external,
        physical,
        is_on: network.admin_state_up,
        ports,
        floats: floating_ips
            .map(|floating_ip| (floating_ip.address.clone(), port_name(floating_ip)))
            .collect(),
    }
}

fn graph_port(port: &Port) -> GraphPort {
    GraphPort {
        name: name_or_id(&port.name, &port.id),
        addresses: port.fixed_ips.iter().map(|fixed_ip| fixed_ip.address.clone()).collect(),
        machine: port.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default(),
        is_on: port.admin_state_up,
    }
}

fn node_drops(node: Machine) -> NodeDrops {
    let packets = node.dropped_packets.into_iter().map(|dropped| (dropped.reason, dropped.count));
    NodeDrops { machine: node.name, packets: packets.collect() }
}
