//! The guest-side configuration of a local port. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use prismnet_fabric::{Mac, Vni};
use uuid::Uuid;

use super::topology::{Topology, everywhere};
use crate::metadata::records::{PlugRecord, PortRecord, RouteRecord};

/// A port that is plugged in here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plug {
    pub(crate) network: Vni,
    /// What the machine's end of it is called.
    pub(crate) device: String,
    /// Who gets the other end.
    pub(crate) place: PlugRecord,
    pub(crate) mac: Mac,
    pub(crate) mtu: u16,
    pub(crate) bandwidth_mbps: Option<u32>,
    /// Its own addresses, each with the length of its subnet's prefix.
    pub(crate) addresses: BTreeSet<IpNet>,
    /// To whom it sends what is for others.
    pub(crate) routes: BTreeMap<IpNet, IpAddr>,
}

impl Plug {
    /// `None`: the port is plugged in elsewhere, or nowhere.
    pub(super) fn new(id: Uuid, port: &PortRecord, machine: &str, outline: &Topology) -> Option<Self> {
        let place = match port.alias {
            Some(address) => {
                PlugRecord::Host { index: prismnet_proto::hosts::alias_interface(address)?, address }
            }
            None => port.binding.as_ref().filter(|binding| binding.machine == machine)?.plug.clone(),
        };
        let (mut addresses, mut routes) = (BTreeSet::new(), BTreeMap::new());
        for own in &port.addresses {
            let Some(subnet) = outline.subnets.get(&own.subnet) else { continue };
            addresses.extend(IpNet::new(own.address, subnet.cidr.prefix_len()));
            for RouteRecord { destination, next_hop } in &subnet.routes {
                routes.entry(destination.trunc()).or_insert(*next_hop);
            }
            if let Some(gateway) = subnet.gateway.filter(|gateway| *gateway != own.address) {
                routes.entry(everywhere(gateway)).or_insert(gateway);
            }
        }
        let device = match &place {
            PlugRecord::Tap { device: Some(device), .. } => device.clone(),
            PlugRecord::Tap { device: None, .. } | PlugRecord::Namespace { .. } | PlugRecord::Host { .. } => {
                device_of(id)
            }
        };
        Some(Self {
            network: outline.vni,
            device,
            place,
            mac: port.mac,
            mtu: outline.mtu,
            bandwidth_mbps: port.bandwidth_mbps,
            addresses,
            routes,
        })
    }
}

/// What a port's interface is called: `pn`, and the last 12 digits of its id. The first ones say when it was made, and are those of others as well.
fn device_of(port: Uuid) -> String {
    format!("pn{:012x}", port.as_u128() & 0xffff_ffff_ffff)
}
