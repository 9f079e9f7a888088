//! The guest-side configuration of a local port. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use prismnet_fabric::{Mac, Vni};
use uuid::Uuid;

use super::topology::{Topology, default_prefix};
use crate::metadata::records::{ForwardRecord, PlugRecord, PortRecord, RouteRecord};

/// The MTU of the nodes' ports in a LAN network, whose packets must fit into VXLAN, WireGuard and IPv6.
const LAN_HOST_MTU: u16 = 1_350;

/// A port attached on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalPort {
    pub(crate) network: Vni,
    /// The name of the host-side interface.
    pub(crate) device: String,
    /// The guest side: a namespace, a TAP device or the node itself.
    pub(crate) attachment: PlugRecord,
    pub(crate) mac: Mac,
    pub(crate) mtu: u16,
    pub(crate) bandwidth_mbps: Option<u32>,
    pub(crate) forwards: Vec<ForwardRecord>,
    /// The fixed addresses, each with its subnet's prefix length.
    pub(crate) addresses: BTreeSet<IpNet>,
    /// The guest's routes, from destination to next hop.
    pub(crate) routes: BTreeMap<IpNet, IpAddr>,
}

impl LocalPort {
    /// Returns `None` if the port is not attached on `node`.
    pub(super) fn new(id: Uuid, port: &PortRecord, node: &str, topology: &Topology) -> Option<Self> {
        let attachment = match port.alias {
            Some(address) => {
                PlugRecord::Host { index: prismnet_proto::hosts::alias_interface(address)?, address }
            }
            None => port.binding.as_ref().filter(|binding| binding.machine == node)?.plug.clone(),
        };
        let mut addresses = BTreeSet::new();
        let mut routes = BTreeMap::new();
        for fixed in &port.addresses {
            let Some(subnet) = topology.subnets.get(&fixed.subnet) else { continue };
            addresses.extend(IpNet::new(fixed.address, subnet.cidr.prefix_len()));
            for RouteRecord { destination, next_hop } in &subnet.routes {
                routes.entry(destination.trunc()).or_insert(*next_hop);
            }
            if let Some(gateway) = subnet.gateway.filter(|gateway| *gateway != fixed.address) {
                routes.entry(default_prefix(gateway)).or_insert(gateway);
            }
        }
        let device = match &attachment {
            PlugRecord::Tap { device: Some(device), .. } => device.clone(),
            PlugRecord::Tap { device: None, .. } | PlugRecord::Namespace { .. } | PlugRecord::Host { .. } => {
                default_device_name(id)
            }
        };
        let is_lan_host = topology.lan.is_some() && matches!(attachment, PlugRecord::Host { .. });
        Some(Self {
            network: topology.vni,
            device,
            attachment,
            mac: port.mac,
            mtu: if is_lan_host { topology.mtu.min(LAN_HOST_MTU) } else { topology.mtu },
            forwards: port.forwards.clone(),
            bandwidth_mbps: port.bandwidth_mbps,
            addresses,
            routes,
        })
    }
}

/// Returns `pn` followed by the last 12 hex digits of the port's ID. The leading digits are a timestamp and
/// are not unique.
fn default_device_name(port: Uuid) -> String {
    format!("pn{:012x}", port.as_u128() & 0xffff_ffff_ffff)
}
