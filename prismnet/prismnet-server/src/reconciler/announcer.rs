//! Announces addresses that have moved to this node on the LAN, with gratuitous ARP or neighbour
//! advertisements.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{MsgFlags, send};
use photon_addresses::{frames, link};
use photon_registry::Verdicts;
use prismnet_fabric::{Vni, reserved::NAT_NETWORK};

use crate::{devices::DeviceState, plan::Plan};

/// Announcements are repeated because they can be lost.
const REPEATS: u8 = 3;

#[derive(Debug)]
pub(super) struct Announcer {
    verdicts: Verdicts,
    live_nodes: usize,
    /// The number of announcements sent, by uplink and address.
    sent: BTreeMap<(u32, IpAddr), u8>,
}

impl Announcer {
    pub(super) fn new(verdicts: Verdicts) -> Self {
        Self { verdicts, live_nodes: 0, sent: BTreeMap::new() }
    }

    /// Announces new addresses. If `is_due`, also repeats recent announcements.
    pub(super) fn announce(&mut self, plan: &Plan, device_state: &DeviceState, is_due: bool) {
        let live_nodes = plan.nodes().filter(|node| !self.verdicts.has(node)).count();
        // The LAN may still map a router's address to the node that failed.
        if live_nodes < self.live_nodes {
            self.sent.clear();
        }
        self.live_nodes = live_nodes;
        let mut sent = BTreeMap::new();
        let mut due = Vec::new();
        for (vni, uplink) in device_state.local.outsides.iter().filter(|(vni, _)| **vni != NAT_NETWORK) {
            let is_node_address =
                |address: &IpAddr| plan.peers.contains(address) || device_state.addresses.contains(address);
            for address in local_addresses(plan, *vni).into_iter().filter(|address| !is_node_address(address))
            {
                let count = self.sent.get(&(*uplink, address)).copied().unwrap_or(0);
                let should_send = count == 0 || (is_due && count < REPEATS);
                due.extend(should_send.then_some(address));
                sent.insert((*uplink, address), count + u8::from(should_send));
            }
            if !due.is_empty()
                && let Err(error) = send_all(*uplink, due.drain(..))
            {
                tracing::warn!(%error, "could not announce addresses on the LAN");
            }
        }
        self.sent = sent;
    }
}

/// Returns the addresses in a physical network that this node responds for.
fn local_addresses(plan: &Plan, external: Vni) -> Vec<IpAddr> {
    let Some(network) = plan.fabric.networks.get(&external).filter(|network| network.is_enabled) else {
        return Vec::new();
    };
    let mut local = BTreeSet::new();
    for (vni, (_, net)) in &plan.needed {
        let ports =
            net.plugs.keys().filter_map(|id| net.network.ports.get(id)).filter(|port| port.is_enabled);
        local.extend(ports.flat_map(|port| &port.addresses).map(|address| (*vni, *address)));
    }
    let floating_ips = network
        .floats
        .iter()
        .filter(|(_, float)| local.contains(&(float.network, float.address)))
        .map(|(address, _)| address);
    let port_addresses = local.iter().filter(|(vni, _)| *vni == external).map(|(_, address)| address);
    floating_ips
        .chain(port_addresses)
        .chain(&network.gateways)
        .copied()
        .filter(|address| link::is_routable(*address))
        .collect()
}

fn send_all(uplink: u32, addresses: impl Iterator<Item = IpAddr>) -> io::Result<()> {
    let socket = link::open(uplink, 0)?;
    let mac = link::mac_address(uplink)?;
    for address in addresses {
        send(socket.as_raw_fd(), &frames::announcement(address, mac), MsgFlags::empty())?;
    }
    Ok(())
}
