//! Manages the node's interfaces for the data path: port devices, the overlay device, VLANs, and the link to
//! the guest services.
//!
//! A port is a veth pair for a network namespace, or a TAP device for a virtual machine. The node recognizes
//! its own interfaces by their link group ([`link_group_for`]) and touches no others. [`Devices::reconcile`]
//! creates them, and [`Devices::activate`] brings them up once the eBPF program is ready for their packets.
//! The next call recreates any that were deleted externally.
//!
//! Changes to the rest of the host are recognizable in the kernel too, so that any later process can undo them:
//! `nat` and `iptables` have fixed names, `forwarding` has a value of its own, and `cards` leaves `marks`.

mod activate;
mod addressing;
mod cards;
mod carrier;
mod command;
mod configure;
pub(crate) mod conntrack;
mod create;
mod deletion_queue;
mod error;
mod forwarding;
mod host;
mod iptables;
mod json_file;
mod lans;
mod links;
mod marks;
mod monitor;
mod mounts;
mod namespace;
mod nat;
mod netlink;
pub(crate) mod probe;
mod routes;
mod service_namespace;
mod steps;
mod tap;
mod uplink_memory;

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use prismnet_fabric::{LocalState, Vni};
use uuid::Uuid;

use self::{deletion_queue::DeletionQueue, links::Links, namespace::NamespaceId, netlink::Netlink};
pub(crate) use self::{
    error::DeviceError,
    host::inspect_host,
    json_file::JsonFile,
    lans::{LanLink, LanSpec},
    links::LinkEvents,
    monitor::LinkMonitor,
    nat::NAT_LINK,
    service_namespace::ServiceNamespace,
    steps::Purpose,
    uplink_memory::UplinkMemory,
};
use crate::{metadata::records::PlugRecord, plan::LocalPort};

pub(crate) const OVERLAY: &str = "prismnet0";
/// The standard VXLAN port (RFC 7348).
pub(crate) const VXLAN_PORT: u16 = 4789;
/// The host side of the link to the guest services namespace.
const SERVICES_LINK: &str = "pn-services";
/// The MTU of internal interfaces. It is effectively unlimited, because the program enforces each destination
/// network's MTU.
const INTERNAL_MTU: u32 = 65_000;
/// How often the addresses and sysctls of the node's own ports are restored.
const HOST_REPAIR_INTERVAL: Duration = Duration::from_secs(3);

/// The errors of the interfaces that could not be set up.
pub(crate) type DeviceErrors = BTreeMap<Purpose, DeviceError>;

/// The manager of this node's interfaces.
#[derive(Debug)]
pub(crate) struct Devices {
    netlink: Netlink,
    /// The link group of our interfaces. Those being deleted move to the next group number.
    link_group: u32,
    links: Links,
    deletions: DeletionQueue,
    configured_ports: BTreeMap<Uuid, ConfiguredPort>,
    /// The index of the guest services link, if this process created it. An earlier process's link leads to a
    /// namespace without servers.
    services_link: Option<u32>,
    nat: nat::Nat,
    iptables: iptables::Iptables,
    cards: cards::Cards,
}

/// The node's name, and where its processes leave their state.
#[derive(Debug, Clone)]
pub(crate) struct DeviceConfig {
    pub(crate) node: String,
    pub(crate) data_dir: PathBuf,
    /// The bpffs directory where the program is pinned.
    pub(crate) pin_dir: PathBuf,
}

/// A port's state when it was last configured.
#[derive(Debug)]
struct ConfiguredPort {
    plug: Arc<LocalPort>,
    interface: u32,
    /// `None` if the port is not in a namespace, or the namespace is unknown.
    namespace: Option<NamespaceId>,
    time: Instant,
}

/// The node's desired interfaces.
#[derive(Debug, Default)]
pub(crate) struct DeviceSpecs {
    pub(crate) plugs: BTreeMap<Uuid, Arc<LocalPort>>,
    /// The uplinks to physical networks.
    pub(crate) uplinks: BTreeMap<Vni, Uplink>,
    pub(crate) lans: BTreeMap<Vni, LanSpec>,
    /// `None` if guest services are unavailable.
    pub(crate) service_namespace: Option<Arc<ServiceNamespace>>,
    /// `None` selects [`VXLAN_PORT`].
    pub(crate) vxlan_port: Option<u16>,
}

impl DeviceSpecs {
    pub(crate) fn vxlan_port(&self) -> u16 {
        self.vxlan_port.unwrap_or(VXLAN_PORT)
    }

    /// Returns whether both have the same ports and uplinks. Ports are compared by pointer.
    pub(crate) fn is_same_as(&self, other_specs: &Self) -> bool {
        let mut plugs = self.plugs.iter().zip(&other_specs.plugs);
        self.plugs.len() == other_specs.plugs.len()
            && plugs
                .all(|((id, plug), (other_id, other_plug))| id == other_id && Arc::ptr_eq(plug, other_plug))
            && self.uplinks == other_specs.uplinks
            && self.lans == other_specs.lans
    }
}

/// The node's connection to a physical network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Uplink {
    /// The physical network's name.
    pub(crate) physical: String,
    /// The interface configured for that network on this node, if any.
    pub(crate) interface: Option<String>,
    /// The VLAN ID and the name of the VLAN interface.
    pub(crate) vlan: Option<(u16, String)>,
}

/// The interfaces that exist after reconciliation.
#[derive(Debug, Default)]
pub(crate) struct DeviceState {
    pub(crate) local: LocalState,
    /// The overlay device's index. Without it, the node cannot exchange packets with other nodes.
    pub(crate) overlay: Option<u32>,
    /// The index of the guest services link, if it exists.
    pub(crate) services: Option<u32>,
    pub(crate) lans: BTreeMap<Vni, LanLink>,
    pub(crate) errors: DeviceErrors,
    /// Load balancer ports, by the interface index of the node's end.
    pub(crate) vips: BTreeMap<u32, Uuid>,
    /// The node's own addresses, if it has uplinks.
    pub(crate) addresses: Vec<std::net::IpAddr>,
    pub(crate) vxlan_port: u16,
}

impl DeviceState {
    /// Excludes an interface to which the program could not be attached, so that [`Devices::activate`] leaves
    /// it down.
    pub(crate) fn exclude(&mut self, interface: u32, error: prismnet_ebpf::Error) {
        let LocalState { devices, outsides: uplinks } = &mut self.local;
        let port = devices.iter().find(|(_, device)| device.interface == interface).map(|(id, _)| *id);
        let uplink = uplinks.iter().find(|(_, index)| **index == interface).map(|(vni, _)| *vni);
        let is_lan = |lan: &LanLink| lan.interface == interface || lan.bridge == Some(interface);
        let lan = self.lans.iter().find(|(_, lan)| is_lan(lan)).map(|(vni, _)| *vni);
        let purpose = if let Some(id) = port.or_else(|| self.vips.remove(&interface)) {
            devices.remove(&id);
            Purpose::Port(id)
        } else if let Some(vni) = uplink {
            uplinks.remove(&vni);
            Purpose::Uplink(vni)
        } else if let Some(vni) = lan {
            self.lans.remove(&vni);
            Purpose::Uplink(vni)
        } else if self.overlay == Some(interface) {
            self.overlay = None;
            Purpose::Overlay
        } else {
            self.services = None;
            Purpose::Services
        };
        self.errors.insert(purpose, DeviceError::NoProgram(error));
    }
}

/// Derives a node's link group from its name, because several nodes may share a network namespace.
fn link_group_for(node: &str) -> u32 {
    // FNV-1a, reduced to an even number.
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = node.bytes().fold(0x811c_9dc5, add);
    0x504e_0000 | ((hash >> 16) & 0xfffe)
}

impl Devices {
    /// Reads the existing interfaces in this thread's network namespace.
    pub(crate) fn discover(config: &DeviceConfig) -> io::Result<Self> {
        let mut netlink = Netlink::open()?;
        Ok(Self {
            links: Links::read(&mut netlink)?,
            netlink,
            link_group: link_group_for(&config.node),
            deletions: DeletionQueue::default(),
            configured_ports: BTreeMap::new(),
            services_link: None,
            nat: nat::Nat::default(),
            iptables: iptables::Iptables::default(),
            cards: cards::Cards::load(config),
        })
    }

    /// Returns whether the events differ from the cached state.
    pub(crate) fn is_changed_by(&self, events: &LinkEvents) -> bool {
        events.differs_from(&self.links)
    }

    /// Applies link events to the cache, and reloads it if events were lost.
    pub(crate) fn apply_events(&mut self, events: LinkEvents) -> io::Result<()> {
        if self.links.apply_events(events) { self.reload() } else { Ok(()) }
    }

    /// Reloads all interfaces from the kernel.
    pub(crate) fn reload(&mut self) -> io::Result<()> {
        self.links = Links::read(&mut self.netlink)?;
        Ok(())
    }

    /// Marks ports for reconfiguration if their path now refers to another namespace. The kernel sends no
    /// event for that. The node's own ports are marked periodically, because other software changes them.
    pub(crate) fn check_namespaces(&mut self) {
        self.configured_ports.retain(|_, configured| match &configured.plug.attachment {
            // A namespace can outlive its file.
            PlugRecord::Namespace { path, .. } => {
                namespace::identity(path).is_none_or(|current| configured.namespace == Some(current))
            }
            PlugRecord::Host { .. } => configured.time.elapsed() < HOST_REPAIR_INTERVAL,
            PlugRecord::Tap { .. } => true,
        });
    }
}

#[cfg(test)]
mod tests;
