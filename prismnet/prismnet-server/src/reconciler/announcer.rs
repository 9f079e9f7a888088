//! Announces addresses that have moved to this node on the LAN, with gratuitous ARP or neighbour
//! advertisements. For a guest in a LAN network, it tells the switches where its MAC address is now.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{MsgFlags, send};
use photon_addresses::{frames, link};
use photon_registry::Verdicts;
use prismnet_fabric::{
    Mac, Vni,
    reserved::{NAT_NETWORK, ROUTED_NETWORK},
};
use tokio::sync::watch;

use super::memberships::Memberships;
use crate::{devices::DeviceState, plan::Plan};

/// Announcements are repeated because they can be lost.
const REPEATS: u8 = 3;

#[derive(Debug)]
pub(super) struct Announcer {
    verdicts: Verdicts,
    live_nodes: usize,
    /// The number of announcements sent, by uplink and address.
    sent: BTreeMap<(u32, IpAddr), u8>,
    /// The keys of `sent`.
    pub(super) addresses: watch::Sender<BTreeSet<(u32, IpAddr)>>,
    /// Like `sent`, by a LAN's interface and a guest's interface.
    sent_macs: BTreeMap<(u32, u32), u8>,
    memberships: Memberships,
    has_logged_failure: bool,
}

impl Announcer {
    pub(super) fn new(verdicts: Verdicts) -> Self {
        Self {
            verdicts,
            live_nodes: 0,
            sent: BTreeMap::new(),
            addresses: watch::Sender::default(),
            sent_macs: BTreeMap::new(),
            memberships: Memberships::default(),
            has_logged_failure: false,
        }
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
        if !self.addresses.borrow().iter().eq(sent.keys()) {
            self.addresses.send_replace(sent.keys().copied().collect());
        }
        self.sent = sent;
        self.join_groups();
        self.announce_macs(plan, device_state, is_due);
    }

    fn join_groups(&mut self) {
        let addresses = self.sent.keys().filter_map(|(uplink, address)| match address {
            IpAddr::V6(address) => Some((*uplink, *address)),
            IpAddr::V4(_) => None,
        });
        let result = self.memberships.set(addresses);
        if let Some(error) = result.as_ref().err().filter(|_| !self.has_logged_failure) {
            tracing::warn!(%error, "could not join multicast groups, so the LAN may not find guests by IPv6");
        }
        self.has_logged_failure = result.is_err();
    }

    fn announce_macs(&mut self, plan: &Plan, device_state: &DeviceState, is_due: bool) {
        let mut sent = BTreeMap::new();
        for (vni, lan) in &device_state.lans {
            let Some((topology, net)) = plan.needed.get(vni) else { continue };
            let vlan = topology.lan.as_ref().and_then(|record| record.vlan);
            let mut due = Vec::new();
            for id in net.plugs.keys() {
                let (Some(port), Some(device)) = (net.ports().get(id), device_state.local.devices.get(id))
                else {
                    continue;
                };
                let key = (lan.interface, device.interface);
                let count = self.sent_macs.get(&key).copied().unwrap_or(0);
                let should_send = count == 0 || (is_due && count < REPEATS);
                due.extend(should_send.then(|| reverse_arp(port.mac, vlan)));
                sent.insert(key, count + u8::from(should_send));
            }
            if !due.is_empty()
                && let Err(error) = send_frames(lan.interface, due)
            {
                tracing::warn!(%error, "could not announce guests on the LAN");
            }
        }
        self.sent_macs = sent;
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
    let is_routed = |address: &IpAddr| {
        external == ROUTED_NETWORK && network.routes.keys().any(|prefix| prefix.contains(address))
    };
    let port_addresses = local
        .iter()
        .filter(|(vni, address)| *vni == external || is_routed(address))
        .map(|(_, address)| address);
    floating_ips
        .chain(port_addresses)
        .chain(&network.gateways)
        .copied()
        .filter(|address| link::is_routable(*address))
        .collect()
}

fn send_all(uplink: u32, addresses: impl Iterator<Item = IpAddr>) -> io::Result<()> {
    let mac = link::mac_address(uplink)?;
    send_frames(uplink, addresses.map(|address| frames::announcement(address, mac)))
}

fn send_frames(interface: u32, frames: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
    let socket = link::open(interface, 0)?;
    for frame in frames {
        send(socket.as_raw_fd(), &frame, MsgFlags::empty())?;
    }
    Ok(())
}

/// Builds a RARP request (RFC 903), which hypervisors use as a broadcast that needs no IP address.
fn reverse_arp(Mac(mac): Mac, vlan: Option<u16>) -> Vec<u8> {
    let tag = vlan.map(|vlan| [0x8100, vlan].map(u16::to_be_bytes).concat()).unwrap_or_default();
    let header = [0x80, 0x35, 0, 1, 8, 0, 6, 4, 0, 3];
    [&[0xff; 6][..], &mac, &tag, &header, &mac, &[0; 4], &mac, &[0; 22]].concat()
}
