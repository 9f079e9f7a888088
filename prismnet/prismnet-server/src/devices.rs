//! The interfaces of a machine by which packets come to the program and go on from it: those of ports, the overlay, VLANs, and the way to the network's
//! own services (`room`).
//!
//! A port in a network namespace is a pair of interfaces, one of which is in there; a virtual machine opens a device. A machine knows its own
//! interfaces by their group ([`mark_of`]), and touches no others. [`Devices::arrange`] makes them, and [`Devices::open`] puts them up once the
//! program knows who is there. Whatever somebody deletes comes back by the next call.

mod activate;
mod addressing;
mod configure;
pub(crate) mod conntrack;
mod create;
mod deletion_queue;
mod error;
mod forwarding;
mod host;
mod links;
mod monitor;
mod namespace;
mod nat;
mod netlink;
pub(crate) mod probe;
mod routes;
mod service_namespace;
mod steps;
mod tap;

use std::{collections::BTreeMap, io, sync::Arc};

use prismnet_fabric::{LocalState, Vni};
use uuid::Uuid;

use self::{deletion_queue::DeletionQueue, links::Links, namespace::Identity, netlink::Netlink};
pub(crate) use self::{
    error::DeviceError, host::survey, links::LinkEvents, monitor::LinkMonitor, nat::TO_NAT,
    service_namespace::ServiceNamespace, steps::Purpose,
};
use crate::{metadata::records::PlugRecord, plan::Plug};

pub(crate) const OVERLAY: &str = "prismnet0";
/// What VXLAN has (RFC 7348).
pub(crate) const VXLAN_PORT: u16 = 4789;
/// Leads to where guests are answered.
const TO_ROOM: &str = "pn-services";
/// The program sends nothing that is larger than the receiver's network takes, so interfaces of the machine's own have no limit.
const OWN_MTU: u32 = 65_000;

/// Why some interfaces are missing.
pub(crate) type DeviceErrors = BTreeMap<Purpose, DeviceError>;

/// The interfaces of this machine.
#[derive(Debug)]
pub(crate) struct Devices {
    kernel: Netlink,
    /// The group that its own interfaces are in. Those that are being deleted are in the next one.
    mark: u32,
    links: Links,
    graves: DeletionQueue,
    /// Ports as they were given away.
    settled: BTreeMap<Uuid, Settled>,
    /// The interface that leads to where guests are answered. One of an earlier process leads to where nobody is.
    to_room: Option<u32>,
    nat: nat::Nat,
}

/// A port as it was given away.
#[derive(Debug)]
struct Settled {
    plug: Arc<Plug>,
    interface: u32,
    /// `None`: it is in none, or nobody knows in which one.
    namespace: Option<Identity>,
}

/// What the machine is to have.
#[derive(Debug, Default)]
pub(crate) struct DeviceSpecs {
    pub(crate) plugs: BTreeMap<Uuid, Arc<Plug>>,
    /// How networks are reached that are there without the cloud.
    pub(crate) outsides: BTreeMap<Vni, Outside>,
    /// Where guests are answered; `None`: nowhere.
    pub(crate) room: Option<Arc<ServiceNamespace>>,
    /// `None`: the usual one.
    pub(crate) vxlan_port: Option<u16>,
}

impl DeviceSpecs {
    pub(crate) fn vxlan_port(&self) -> u16 {
        self.vxlan_port.unwrap_or(VXLAN_PORT)
    }

    /// Whether others are the same, as far as that is known without looking at the ports.
    pub(crate) fn are(&self, others: &Self) -> bool {
        let mut plugs = self.plugs.iter().zip(&others.plugs);
        self.plugs.len() == others.plugs.len()
            && plugs.all(|((id, plug), (other, known))| id == other && Arc::ptr_eq(plug, known))
            && self.outsides == others.outsides
    }
}

/// The way to a network that is there without the cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outside {
    /// What machines call that network.
    pub(crate) physical: String,
    /// By which interface this machine gets there; `None`: it does not.
    pub(crate) interface: Option<String>,
    /// The number of a VLAN there, and what the interface for that is called.
    pub(crate) vlan: Option<(u16, String)>,
}

/// What the machine has.
#[derive(Debug, Default)]
pub(crate) struct Arranged {
    pub(crate) here: LocalState,
    /// `None`: the machine cannot exchange packets with others.
    pub(crate) overlay: Option<u32>,
    /// The way to where guests are answered; `None`: they are not.
    pub(crate) services: Option<u32>,
    pub(crate) errors: DeviceErrors,
    /// The ports of load balancers, by the node's own ends of them.
    pub(crate) vips: BTreeMap<u32, Uuid>,
    /// The node's own addresses, if it has uplinks.
    pub(crate) addresses: Vec<std::net::IpAddr>,
    pub(crate) vxlan_port: u16,
}

impl Arranged {
    /// Leaves out an interface at which the program does not run, so that [`Devices::open`] does not put it up.
    pub(crate) fn leave_out(&mut self, interface: u32, error: prismnet_ebpf::Error) {
        let LocalState { devices, outsides } = &mut self.here;
        let port = devices.iter().find(|(_, device)| device.interface == interface).map(|(id, _)| *id);
        let outside = outsides.iter().find(|(_, index)| **index == interface).map(|(vni, _)| *vni);
        let purpose = if let Some(id) = port.or_else(|| self.vips.remove(&interface)) {
            devices.remove(&id);
            Purpose::Port(id)
        } else if let Some(vni) = outside {
            outsides.remove(&vni);
            Purpose::Outside(vni)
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

/// The group that the interfaces of a machine are in, by its name: another one may be in the same network namespace.
fn mark_of(machine: &str) -> u32 {
    // FNV-1a, of which an even number is made.
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    0x504e_0000 | ((machine.bytes().fold(0x811c_9dc5, add) >> 16) & 0xfffe)
}

impl Devices {
    /// Finds out what there is, in the network namespace of this thread.
    pub(crate) fn find(machine: &str) -> io::Result<Self> {
        let mut kernel = Netlink::open()?;
        Ok(Self {
            links: Links::read(&mut kernel)?,
            kernel,
            mark: mark_of(machine),
            graves: DeletionQueue::default(),
            settled: BTreeMap::new(),
            to_room: None,
            nat: nat::Nat::default(),
        })
    }

    /// Whether there is something in the news that is not known already.
    pub(crate) fn is_new(&self, news: &LinkEvents) -> bool {
        news.is_new(&self.links)
    }

    /// Takes over what has happened.
    pub(crate) fn learn(&mut self, news: LinkEvents) -> io::Result<()> {
        if self.links.learn(news) { self.read() } else { Ok(()) }
    }

    /// Finds out anew what there is.
    pub(crate) fn read(&mut self) -> io::Result<()> {
        self.links = Links::read(&mut self.kernel)?;
        Ok(())
    }

    /// Finds ports whose files lead to other namespaces than before, which the kernel tells nobody. They are looked at anew.
    pub(crate) fn look(&mut self) {
        self.settled.retain(|_, settled| match &settled.plug.place {
            // While there is no file, the namespace may be there all the same.
            PlugRecord::Namespace { path, .. } => {
                namespace::identity(path).is_none_or(|now| settled.namespace == Some(now))
            }
            PlugRecord::Tap { .. } | PlugRecord::Host { .. } => true,
        });
    }
}

#[cfg(test)]
mod tests;
