//! The local state of one node.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::Vni;

/// The interfaces that exist on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalState {
    /// The devices of locally attached ports, by port ID.
    pub devices: BTreeMap<Uuid, Device>,
    /// The uplink interface index of each external or physical network.
    pub outsides: BTreeMap<Vni, u32>,
}

/// The device to which a port is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Device {
    /// The index of the host-side interface.
    pub interface: u32,
    /// Whether the guest is a network namespace rather than a virtual machine.
    pub is_namespace: bool,
}
