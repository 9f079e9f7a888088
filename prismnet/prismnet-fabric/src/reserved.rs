//! Numbers of networks that no project has, and what the kernel's tables hold under them.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use crate::{
    Mac, Vni,
    rows::{Endpoint, Rows, Site, Way},
};

/// The external network whose uplink is each node's own IP stack.
pub const NAT_NETWORK: Vni = 4_094;
/// Holds what the program knows of its node.
const NODE_NETWORK: Vni = 4_095;
/// Added to a network's number: its routes by other gateways of the LAN.
const NEXT_HOPS: Vni = 1 << 24;

impl Rows {
    /// Adds the node's own addresses, the next node in the ring of all, and the UDP port of VXLAN.
    pub fn describe_node(
        &mut self,
        addresses: impl IntoIterator<Item = IpAddr>,
        successor: Option<IpAddr>,
        vxlan_port: u16,
    ) {
        self.networks.insert(NODE_NETWORK, Site { mtu: vxlan_port, interface: None });
        self.endpoints
            .extend(addresses.into_iter().map(|address| ((NODE_NETWORK, address), Endpoint::Gateway)));
        if let Some(machine) = successor {
            self.endpoints.insert(
                (NODE_NETWORK, Ipv6Addr::UNSPECIFIED.into()),
                Endpoint::There { machine, mac: Mac::NETWORK, set: 0 },
            );
        }
    }

    /// Has what leaves the cloud from a network go to this gateway; `None`: as the external network says.
    pub fn add_next_hop(&mut self, network: Vni, destination: IpNet, gateway: Option<IpAddr>) {
        self.routes
            .insert((NEXT_HOPS | network, destination), gateway.map_or(Way::Network(network), Way::Port));
    }
}
