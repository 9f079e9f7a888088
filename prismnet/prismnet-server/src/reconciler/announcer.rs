//! Tells the LAN by gratuitous ARP, or by neighbour advertisements, which addresses have come to this node.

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

use crate::{devices::Arranged, plan::Plan};

/// One announcement may be lost.
const REPEATS: u8 = 3;

#[derive(Debug)]
pub(super) struct Announcer {
    verdicts: Verdicts,
    living_nodes: usize,
    /// How often each address has been announced, by its uplink.
    sent: BTreeMap<(u32, IpAddr), u8>,
}

impl Announcer {
    pub(super) fn new(verdicts: Verdicts) -> Self {
        Self { verdicts, living_nodes: 0, sent: BTreeMap::new() }
    }

    /// Announces what is new, and repeats recent announcements if that `is_due`.
    pub(super) fn announce(&mut self, plan: &Plan, arranged: &Arranged, is_due: bool) {
        let living = plan.nodes().filter(|node| !self.verdicts.has(node)).count();
        // The LAN may have known a router's address at the node that is gone.
        if living < self.living_nodes {
            self.sent.clear();
        }
        self.living_nodes = living;
        let (mut sent, mut due) = (BTreeMap::new(), Vec::new());
        for (vni, uplink) in arranged.here.outsides.iter().filter(|(vni, _)| **vni != NAT_NETWORK) {
            let is_nodes =
                |address: &IpAddr| plan.machines.contains(address) || arranged.addresses.contains(address);
            for address in local_addresses(plan, *vni).into_iter().filter(|address| !is_nodes(address)) {
                let count = self.sent.get(&(*uplink, address)).copied().unwrap_or(0);
                let is_sent = count == 0 || (is_due && count < REPEATS);
                due.extend(is_sent.then_some(address));
                sent.insert((*uplink, address), count + u8::from(is_sent));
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

/// The addresses of a physical network that this node answers for.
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
    let floats = network
        .floats
        .iter()
        .filter(|(_, float)| local.contains(&(float.network, float.address)))
        .map(|(address, _)| address);
    let own = local.iter().filter(|(vni, _)| *vni == external).map(|(_, address)| address);
    floats
        .chain(own)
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
