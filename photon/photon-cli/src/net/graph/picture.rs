//! Builds the graph of networks, their ports and their connections from the API's lists. Pure.

use std::collections::{BTreeMap, BTreeSet};

use prismnet_proto::v1::{FloatingIp, Machine, Network, Port, Router, Subnet};
use serde::Serialize;

use crate::{net::port::row::OF_NETWORKS, service::called};

/// What the API has.
#[derive(Debug, Default)]
pub(super) struct Lists {
    /// All that the caller may know of, as subnets.
    pub(super) networks: Vec<Network>,
    pub(super) subnets: Vec<Subnet>,
    /// The ids of the networks that are asked for.
    pub(super) wanted: BTreeSet<String>,
    pub(super) ports: Vec<Port>,
    pub(super) routers: Vec<Router>,
    pub(super) floating_ips: Vec<FloatingIp>,
    /// Empty for who may not know of them.
    pub(super) machines: Vec<Machine>,
}

/// What is drawn, each list in the order of names.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Picture {
    pub(super) networks: Vec<Net>,
    pub(super) routers: Vec<Crossing>,
    /// Machines that have dropped packets.
    pub(super) machines: Vec<Drops>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Net {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) cidrs: Vec<String>,
    /// Routers and floating IPs lead there.
    pub(super) is_external: bool,
    /// What it is a part of, such as `lan VLAN 7`; empty: it is the cloud's own.
    pub(super) physical: String,
    pub(super) is_on: bool,
    pub(super) ports: Vec<Guest>,
    /// Floating IPs, and the ports that have them.
    pub(super) floats: Vec<(String, String)>,
}

/// A port.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Guest {
    pub(super) name: String,
    pub(super) addresses: Vec<String>,
    /// Where it is plugged in; empty: nowhere.
    pub(super) machine: String,
    pub(super) is_on: bool,
}

/// A router.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Crossing {
    pub(super) name: String,
    /// The ids of the networks that it connects.
    pub(super) networks: BTreeSet<String>,
    /// The id of the external network that it leads to, and its address there.
    pub(super) outside: Option<(String, String)>,
    pub(super) is_on: bool,
}

/// Packets that a machine has dropped, by why.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Drops {
    pub(super) machine: String,
    pub(super) packets: Vec<(String, u64)>,
}

impl From<Lists> for Picture {
    fn from(lists: Lists) -> Self {
        let networks_of: BTreeMap<&str, &str> =
            lists.subnets.iter().map(|subnet| (subnet.id.as_str(), subnet.network_id.as_str())).collect();
        let mut routers: Vec<Crossing> =
            lists.routers.iter().map(|router| crossing(router, &networks_of)).collect();
        let mut networks: Vec<Net> = lists.networks.iter().map(|network| net(network, &lists)).collect();
        networks.retain(|net| {
            let is_led_to = |router: &Crossing| {
                let outside = router.outside.as_ref().is_some_and(|(network, _)| *network == net.id);
                outside || router.networks.contains(&net.id)
            };
            let is_used = !net.ports.is_empty() || !net.floats.is_empty() || routers.iter().any(is_led_to);
            is_used || lists.wanted.contains(&net.id)
        });
        networks.sort_by(|one, other| (&one.name, &one.id).cmp(&(&other.name, &other.id)));
        routers.sort_by(|one, other| one.name.cmp(&other.name));
        let machines = lists.machines.into_iter().filter(|machine| !machine.dropped_packets.is_empty());
        Self { networks, routers, machines: machines.map(drops).collect() }
    }
}

fn crossing(router: &Router, networks_of: &BTreeMap<&str, &str>) -> Crossing {
    let networks =
        router.interfaces.iter().filter_map(|interface| networks_of.get(interface.subnet_id.as_str()));
    let outside = (router.external_network_id.clone(), router.external_address.clone());
    Crossing {
        name: called(&router.name, &router.id),
        networks: networks.map(|&network| network.to_owned()).collect(),
        outside: Some(outside).filter(|(network, _)| !network.is_empty()),
        is_on: router.admin_state_up,
    }
}

fn net(network: &Network, lists: &Lists) -> Net {
    let own = |port: &&Port| port.network_id == network.id && !port.device_owner.starts_with(OF_NETWORKS);
    let mut ports: Vec<Guest> = lists.ports.iter().filter(own).map(guest).collect();
    ports.sort_unstable();
    let floats = lists.floating_ips.iter().filter(|float| float.external_network_id == network.id);
    let holder = |float: &FloatingIp| {
        let port = lists.ports.iter().find(|port| port.id == float.port_id);
        port.map_or_else(|| float.port_id.clone(), |port| called(&port.name, &port.id))
    };
    let physical = match (network.physical_network.as_str(), network.vlan_id) {
        (name, 0) => name.to_owned(),
        (name, vlan) => format!("{name} VLAN {vlan}"),
    };
    let subnets = lists.subnets.iter().filter(|subnet| subnet.network_id == network.id);
    Net {
        id: network.id.clone(),
        name: called(&network.name, &network.id),
        cidrs: subnets.map(|subnet| subnet.cidr.clone()).collect(),
        is_external: network.external,
        physical,
        is_on: network.admin_state_up,
        ports,
        floats: floats.map(|float| (float.address.clone(), holder(float))).collect(),
    }
}

fn guest(port: &Port) -> Guest {
    Guest {
        name: called(&port.name, &port.id),
        addresses: port.fixed_ips.iter().map(|fixed_ip| fixed_ip.address.clone()).collect(),
        machine: port.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default(),
        is_on: port.admin_state_up,
    }
}

fn drops(machine: Machine) -> Drops {
    let packets = machine.dropped_packets.into_iter().map(|dropped| (dropped.reason, dropped.count));
    Drops { machine: machine.name, packets: packets.collect() }
}
