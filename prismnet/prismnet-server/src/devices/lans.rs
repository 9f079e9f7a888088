//! Connects LAN networks to the node's interfaces.
//!
//! The program attaches directly to a card, bond or VLAN interface, which `cards` prepares. A bridge gets one
//! more port, from a veth pair.

use std::{collections::BTreeMap, fs, io};

use prismnet_fabric::{Mac, Vni};
use rtnetlink::{
    LinkMessageBuilder, LinkUnspec,
    packet_core::NLM_F_ACK,
    packet_route::{
        RouteNetlinkMessage,
        link::{InfoData, InfoKind, InfoVeth},
    },
};

use super::{
    DeviceError, DeviceErrors, DeviceSpecs, DeviceState, Devices, Purpose, create, links::Link,
    steps::LinkSpec,
};

/// A bridge takes the lowest MAC address of its ports, so ours has the highest.
const BRIDGE_PORT_MAC: [u8; 6] = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff];
/// The deepest nesting that is followed: a card in a bond in a bridge.
const MASTERS_MAX: usize = 2;
// From `linux/rtnetlink.h` and `linux/if_bridge.h`.
const RTM_SETLINK: u16 = 19;
const AF_BRIDGE: u8 = 7;
const IFLA_AF_SPEC: u16 = 26;
const IFLA_BRIDGE_VLAN_INFO: u16 = 2;

/// A LAN network that the node is to be connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LanSpec {
    pub(crate) interface: String,
    pub(crate) vlan: Option<u16>,
    /// The name of our end of the veth pair, if the interface is a bridge.
    patch: String,
    /// The command that names another interface.
    fix: String,
}

/// Where a LAN network's frames enter and leave the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LanLink {
    pub(crate) interface: u32,
    pub(crate) mac: Mac,
    /// The bridge to which `interface` leads.
    pub(crate) bridge: Option<u32>,
}

impl LanSpec {
    pub(crate) fn new(vni: Vni, interface: String, vlan: Option<u16>, fix: String) -> Self {
        Self { interface, vlan, patch: format!("pnl{vni:08x}"), fix }
    }

    fn bridge_port(&self) -> String {
        self.patch.replacen("pnl", "pnb", 1)
    }
}

impl Devices {
    /// Returns the named interface, or the bond or bridge that it is a member of.
    fn lan_interface(&self, spec: &LanSpec) -> Option<&Link> {
        let mut link = self.links.get_by_name(&spec.interface)?;
        for _ in 0..MASTERS_MAX {
            let master = link.master.and_then(|master| self.links.get(master));
            link = master.filter(|master| master.kind != "vrf").unwrap_or(link);
        }
        Some(link)
    }

    fn lan_bridge(&self, spec: &LanSpec) -> Option<&Link> {
        self.lan_interface(spec).filter(|link| link.kind == "bridge")
    }

    /// Returns the veth pairs that lead to bridges, by name.
    pub(super) fn desired_patches<'a>(&self, specs: &'a DeviceSpecs) -> Vec<(&'a str, LinkSpec)> {
        let mut patches = Vec::new();
        for (vni, spec) in &specs.lans {
            let Some(bridge) = self.lan_bridge(spec) else { continue };
            let bridge_port = self.links.get_by_name(&spec.bridge_port());
            let must_recreate = bridge_port.is_some_and(|port| port.master != Some(bridge.index));
            let link_spec =
                LinkSpec { purpose: Purpose::Uplink(*vni), kind: "veth", mtu: bridge.mtu, must_recreate };
            patches.push((spec.patch.as_str(), link_spec));
        }
        patches
    }

    /// Creates the veth pair to a bridge. Our end stays down.
    pub(super) fn create_patch(&mut self, spec: &LanSpec) -> io::Result<()> {
        let bridge = self.lan_bridge(spec).ok_or(io::ErrorKind::NotFound)?.clone();
        let name = spec.bridge_port();
        // The previous pair's other end keeps its name until the pair is deleted.
        self.deletions.wait(self.link_group | 1)?;
        let peer = LinkUnspec::new_with_name(&name).address(BRIDGE_PORT_MAC.to_vec()).mtu(bridge.mtu).build();
        let own_end =
            LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth).name(spec.patch.as_str());
        let own_end = own_end.arp(false).mtu(bridge.mtu).link_group(self.link_group);
        create::create(
            &mut self.netlink,
            own_end.set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)])).build(),
        )?;
        // The kernel may have no IPv6.
        drop(fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1"));
        let join = LinkUnspec::new_with_name(&name).controller(bridge.index).up().build();
        self.netlink.execute(RouteNetlinkMessage::SetLink(join), 0)?;
        let bridge_port = Link::find(&mut self.netlink, &name)?;
        let index = bridge_port.index;
        self.links.put(bridge_port);
        let Some(vlan) = spec.vlan else { return Ok(()) };
        match self.netlink.request(RTM_SETLINK, NLM_F_ACK, &bridge_vlan_message(index, vlan), |_, _| {}) {
            // A kernel whose bridges cannot filter VLANs passes them all.
            Err(error) if error.raw_os_error() == Some(nix::libc::EOPNOTSUPP) => Ok(()),
            result => result,
        }
    }

    /// Finds the interface of each LAN network. Of two networks on one LAN, the second gets an error.
    pub(super) fn collect_lans(
        &self,
        specs: &DeviceSpecs,
        errors: &mut DeviceErrors,
    ) -> BTreeMap<Vni, LanLink> {
        let mut lans = BTreeMap::new();
        let mut segments = Vec::new();
        for (vni, spec) in &specs.lans {
            let purpose = Purpose::Uplink(*vni);
            let Some(link) = self.lan_interface(spec) else {
                errors.insert(purpose, DeviceError::NoLanInterface(spec.interface.clone(), spec.fix.clone()));
                continue;
            };
            if segments.contains(&(link.index, spec.vlan)) {
                errors.insert(purpose, DeviceError::LanInUse(link.name.clone()));
                continue;
            }
            segments.push((link.index, spec.vlan));
            let bridge = self.lan_bridge(spec).map(|bridge| bridge.index);
            let patch = || self.links.get_by_name(&spec.patch).filter(|patch| patch.group == self.link_group);
            let Some(link) = (if bridge.is_some() { patch() } else { Some(link) }) else { continue };
            match link.mac {
                Some(mac) => drop(lans.insert(*vni, LanLink { interface: link.index, mac, bridge })),
                None => drop(errors.insert(purpose, DeviceError::NotEthernet(link.name.clone()))),
            }
        }
        lans
    }

    /// Lets the LANs' interfaces receive the guests' frames, and restores those no longer in use.
    pub(super) fn activate_lans(&mut self, state: &mut DeviceState) {
        for (vni, lan) in &state.lans {
            let Some(link) = self.links.get(lan.interface).cloned() else { continue };
            let result = match lan.bridge {
                Some(bridge) => self.activate_patch(&link, bridge),
                None => self.activate_card(&link),
            };
            state.errors.extend(result.err().map(|error| (Purpose::Uplink(*vni), error)));
        }
        self.release_cards(|index| state.lans.values().any(|lan| lan.interface == index));
    }

    fn activate_patch(&mut self, patch: &Link, bridge: u32) -> Result<(), DeviceError> {
        if !patch.is_up || !patch.is_promiscuous {
            // The node must not take an address from the guests' LAN. The kernel may have no IPv6.
            drop(fs::write(format!("/proc/sys/net/ipv6/conf/{}/accept_ra", patch.name), "0"));
            let message = LinkUnspec::new_with_ifindex(patch.index).promiscuous(true).up().build();
            let result = self.netlink.execute(RouteNetlinkMessage::SetLink(message), 0);
            result.map_err(|error| DeviceError::Configure(patch.name.clone(), error))?;
            self.links.put(Link { is_up: true, is_promiscuous: true, ..patch.clone() });
        }
        match self.links.get(bridge) {
            Some(bridge) if !bridge.is_up => Err(DeviceError::LanDown(bridge.name.clone())),
            _ => Ok(()),
        }
    }
}

/// Encodes the request that adds a tagged VLAN to a bridge's port: `struct ifinfomsg` and one attribute.
fn bridge_vlan_message(port: u32, vlan: u16) -> Vec<u8> {
    let attribute = [12, IFLA_AF_SPEC, 8, IFLA_BRIDGE_VLAN_INFO, 0, vlan].map(u16::to_ne_bytes);
    [&[AF_BRIDGE, 0, 0, 0][..], &port.to_ne_bytes(), &[0; 8], attribute.as_flattened()].concat()
}
