//! A running guest's state file, for adoption by another process and for the next start.

use std::{collections::BTreeMap, sync::OnceLock};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::guest_spec::GuestSpec;

/// The minimum number of spare hot-plug ports. Each adds a few milliseconds to the boot.
const SPARE_PORTS: u16 = 4;
/// For 16 disks, 7 network interfaces and the seed.
const PORTS_FOR_ALL_DISKS: u16 = 24;
/// The root ports in one multifunction PCI device.
pub(super) const PORTS_PER_DEVICE: u16 = 8;

/// How a guest was started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The guest's spec, including devices attached since its start.
    pub(super) order: GuestSpec,
    /// QEMU's versioned machine type, such as `pc-q35-7.2`.
    pub(super) board: String,
    pub(super) seats: PciSlots,
    /// True if the guest started as a clone on another node, and so needs a clone's devices.
    #[serde(default)]
    pub(super) is_migrated_clone: bool,
}

/// The PCIe root port of each disk and network interface. Guests derive device names from the port, so
/// assignments persist across restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PciSlots {
    ports: u16,
    taken: BTreeMap<Uuid, u16>,
}

/// An append-only list of a guest's records, so that the latest can stay borrowed while a new one is added.
#[derive(Debug)]
pub(super) struct History {
    record: Record,
    next: OnceLock<Box<Self>>,
}

impl Record {
    /// Keeps only the disks and network interfaces whose IDs pass `keep`.
    pub(super) fn retain(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.order.retain(&keep);
        self.seats.taken.retain(|id, _| keep(*id));
    }
}

impl PciSlots {
    /// Assigns slots to all devices in the spec, keeping their previous assignments.
    pub(super) fn arrange(previous: &Self, spec: &GuestSpec) -> Self {
        let mut slots = Self { ports: u16::MAX, taken: previous.taken.clone() };
        slots.taken.retain(|id, _| spec.has_device(*id));
        for id in spec.disks.iter().map(|disk| disk.id).chain(spec.nics.iter().map(|nic| nic.port)) {
            slots.assign(id);
        }
        let last = slots.taken.values().max().copied().unwrap_or_default();
        // The count includes one port for the seed disk.
        let ports_min = if spec.hardware.is_some() { PORTS_FOR_ALL_DISKS } else { 0 };
        slots.ports = last.saturating_add(2 + SPARE_PORTS).max(ports_min).next_multiple_of(PORTS_PER_DEVICE);
        slots
    }

    pub(super) fn ports(&self) -> u16 {
        self.ports
    }

    /// Returns the seed disk's slot. It is the last, so that it does not shift the guest's disk numbering.
    pub(super) fn seed(&self) -> u16 {
        self.ports.saturating_sub(1)
    }

    pub(super) fn slot_of(&self, id: Uuid) -> Option<u16> {
        self.taken.get(&id).copied()
    }

    /// Returns a device's slot, assigning the first free one if it has none.
    pub(super) fn assign(&mut self, id: Uuid) -> Option<u16> {
        let is_free = |slot: &u16| !self.taken.values().any(|taken| taken == slot);
        let slot = self.slot_of(id).or_else(|| (0..self.seed()).find(is_free))?;
        self.taken.insert(id, slot);
        Some(slot)
    }
}

impl History {
    pub(super) fn new(record: Record) -> Self {
        Self { record, next: OnceLock::new() }
    }

    pub(super) fn last(&self) -> &Record {
        &self.tail().record
    }

    /// Appends a record. The caller must prevent concurrent calls.
    pub(super) fn add(&self, record: Record) {
        self.tail().next.get_or_init(|| Box::new(Self::new(record)));
    }

    fn tail(&self) -> &Self {
        let mut entry = self;
        while let Some(next) = entry.next.get() {
            entry = next;
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::examples;

    #[test]
    fn slots_are_stable_when_devices_are_removed() {
        let mut spec = examples::guest_spec();
        let disks = [Uuid::now_v7(), Uuid::now_v7()];
        let nics = [Uuid::now_v7()];
        spec.disks = disks.iter().map(|id| examples::disk(*id)).collect();
        spec.nics = nics.iter().map(|id| examples::nic(*id)).collect();
        let mut slots = PciSlots::arrange(&PciSlots::default(), &spec);
        let positions = |slots: &PciSlots| [disks[0], disks[1], nics[0]].map(|id| slots.slot_of(id));
        assert_eq!(positions(&slots), [Some(0), Some(1), Some(2)]);
        assert_eq!((slots.ports(), slots.seed()), (8, 7));

        let new: Vec<Uuid> = (0..5).map(|_| Uuid::now_v7()).collect();
        let taken: Vec<_> = new.iter().map(|id| slots.assign(*id)).collect();
        assert_eq!(taken, [Some(3), Some(4), Some(5), Some(6), None]);

        spec.retain(|id| id != disks[1]);
        spec.disks.push(examples::disk(new[2]));
        let slots = PciSlots::arrange(&slots, &spec);
        assert_eq!(positions(&slots), [Some(0), None, Some(2)]);
        assert_eq!((slots.slot_of(new[2]), slots.ports()), (Some(5), 16));
    }

    #[test]
    fn history_can_grow_while_borrowed() {
        let record = |name: &str| {
            let spec = GuestSpec { name: name.to_owned(), ..examples::guest_spec() };
            Record { is_migrated_clone: false, order: spec, board: String::new(), seats: PciSlots::default() }
        };
        let history = History::new(record("a"));
        let first = history.last();
        history.add(record("b"));
        history.add(record("c"));
        assert_eq!((first.order.name.as_str(), history.last().order.name.as_str()), ("a", "c"));
    }
}
