//! The maps of `bpf/forwards.h`: the node's ports that lead to guests.

use std::{collections::BTreeMap, fmt, net::SocketAddrV4, ops::RangeInclusive};

use aya::{
    Ebpf,
    maps::{HashMap, MapData},
};
use prismnet_fabric::Vni;

use crate::{
    Error,
    layout::concat_padded,
    table::sync,
    tables::{table_error, take_map},
};

/// The number of ports that a node can forward.
pub const FORWARDED_PORTS_MAX: usize = 1 << 15;

/// A range of the node's TCP or UDP ports that leads to a local guest.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forward {
    /// The IP protocol number.
    pub protocol: u8,
    /// The node's ports.
    pub ports: RangeInclusive<u16>,
    /// The guest's network.
    pub network: Vni,
    /// The guest's address, and its port for the first of `ports`.
    pub target: SocketAddrV4,
}

impl Forward {
    /// Forwards `ports` to consecutive ports that start at `target`.
    pub fn new(protocol: u8, ports: RangeInclusive<u16>, network: Vni, target: SocketAddrV4) -> Self {
        Self { protocol, ports, network, target }
    }
}

pub(crate) struct ForwardMap {
    forwards: HashMap<MapData, [u8; 4], [u8; 12]>,
    targets: HashMap<MapData, [u8; 12], [u8; 2]>,
    /// The contents of the maps, if known.
    written: Option<Vec<Forward>>,
}

impl fmt::Debug for ForwardMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardMap").field("written", &self.written).finish_non_exhaustive()
    }
}

impl ForwardMap {
    pub(crate) fn new(program: &mut Ebpf) -> Result<Self, Error> {
        let forwards = take_map(program, "forwards")?;
        let targets = take_map(program, "forward_targets")?;
        Ok(Self { forwards, targets, written: None })
    }

    /// Makes the next [`Self::apply`] repair external changes, if any port is forwarded.
    pub(crate) fn invalidate(&mut self) {
        self.written.take_if(|forwards| !forwards.is_empty());
    }

    /// Returns whether a row has changed.
    pub(crate) fn apply(&mut self, desired: &[Forward]) -> Result<bool, Error> {
        if self.written.as_deref() == Some(desired) {
            return Ok(false);
        }
        self.written = None;
        let mut forwards = BTreeMap::new();
        let mut targets = BTreeMap::new();
        for Forward { protocol, ports, network, target } in desired {
            for (port, guest_port) in ports.clone().zip(target.port()..=u16::MAX) {
                let port = port.to_be_bytes();
                let guest: [u8; 10] = concat_padded(&[
                    &network.to_ne_bytes(),
                    &target.ip().octets(),
                    &guest_port.to_be_bytes(),
                ]);
                forwards.insert(concat_padded(&[&port, &[*protocol]]), concat_padded(&[&guest]));
                // If several ports lead to one of the guest's, it sends from the first.
                targets.entry(concat_padded(&[&guest, &[*protocol]])).or_insert(port);
            }
        }
        let has_new_forwards =
            sync(&mut self.forwards, None, &forwards).map_err(|error| table_error("forwards", error))?;
        let has_new_targets =
            sync(&mut self.targets, None, &targets).map_err(|error| table_error("forward_targets", error))?;
        self.written = Some(desired.to_vec());
        Ok(has_new_forwards || has_new_targets)
    }
}
