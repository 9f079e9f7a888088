//! The local state of one node.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::Vni;

/// What is at a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalState {
    /// Ports that are plugged in here, by their ids.
    pub devices: BTreeMap<Uuid, Device>,
    /// The interfaces by which external and physical networks are reached.
    pub outsides: BTreeMap<Vni, u32>,
}

/// What a port is plugged into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Device {
    /// The machine's end.
    pub interface: u32,
    /// The other end is an interface in a network namespace, and not a virtual machine's.
    pub is_namespace: bool,
}
