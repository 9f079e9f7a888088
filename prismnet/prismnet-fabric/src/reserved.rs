//! Reserved VNIs that belong to no project, and the rows stored under them.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use crate::{
    Mac, Vni,
    rows::{Endpoint, NextHop, Rows, Site},
};

/// The external network of routed IPv6 subnets, whose uplink is that of each node's IPv6 default route.
pub const ROUTED_NETWORK: Vni = 4_093;
/// The external network whose uplink is each node's own IP stack.
pub const NAT_NETWORK: Vni = 4_094;
/// A pseudo-network whose rows describe the local node to the program.
const NODE_NETWORK: Vni = 4_095;
/// A flag on a VNI that selects the network's routes through other gateways on the LAN.
const NEXT_HOPS: Vni = 1 << 24;

impl Rows {
    /// Adds the node's own addresses, its successor in the ring of nodes, and the VXLAN UDP port.
    pub fn describe_node(
        &mut self,
        addresses: impl IntoIterator<Item = IpAddr>,
        successor: Option<IpAddr>,
        vxlan_port: u16,
    ) {
        self.networks.insert(NODE_NETWORK, Site { mtu: vxlan_port, interface: None });
        let endpoints = addresses.into_iter().map(|address| ((NODE_NETWORK, address), Endpoint::Gateway));
        self.endpoints.extend(endpoints);
        if let Some(node) = successor {
            self.endpoints.insert(
                (NODE_NETWORK, Ipv6Addr::UNSPECIFIED.into()),
                Endpoint::There { machine: node, mac: Mac::NETWORK, set: 0 },
            );
        }
    }

    /// Routes a network's external traffic for `destination` through `gateway`. With `None`, the external
    /// network's own routes apply.
    pub fn add_next_hop(&mut self, network: Vni, destination: IpNet, gateway: Option<IpAddr>) {
        let next_hop = gateway.map_or(NextHop::Network(network), NextHop::Port);
        self.routes.insert((NEXT_HOPS | network, destination), next_hop);
    }
}
