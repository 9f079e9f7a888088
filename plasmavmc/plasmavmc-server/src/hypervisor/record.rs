//! A running guest's state file, for adoption by another process and for the next start.

use std::{collections::BTreeMap, sync::OnceLock};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::guest_spec::GuestSpec;

/// Ports that are free when a guest starts. Each costs it some milliseconds when it boots.
const FREE: u16 = 4;
/// For 16 disks, 7 network interfaces and the seed.
const PORTS_FOR_ALL_DISKS: u16 = 24;
/// So many ports are one device of the guest's.
pub(super) const PORTS_OF_A_DEVICE: u16 = 8;

/// How a guest was started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// With what was attached since.
    pub(super) order: GuestSpec,
    /// The computer that QEMU emulates, with its version, such as `pc-q35-7.2`.
    pub(super) board: String,
    pub(super) seats: Seats,
    /// It began as a clone on another node, and needs the same devices.
    #[serde(default)]
    pub(super) is_migrated_clone: bool,
}

/// At which PCIe ports a guest's disks and network interfaces are. Systems name them by that, so they stay there when the guest is started again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seats {
    ports: u16,
    taken: BTreeMap<Uuid, u16>,
}

/// The records of a guest, each of which is there as long as the guest is known: so the last one can be lent out while a new one comes.
#[derive(Debug)]
pub(super) struct History {
    record: Record,
    next: OnceLock<Box<Self>>,
}

impl Record {
    /// Leaves disks and network interfaces out.
    pub(super) fn retain(&mut self, stays: impl Fn(Uuid) -> bool) {
        self.order.retain(&stays);
        self.seats.taken.retain(|id, _| stays(*id));
    }
}

impl Seats {
    /// Where everything is that a guest is started with.
    pub(super) fn arrange(before: &Self, order: &GuestSpec) -> Self {
        let mut seats = Self { ports: u16::MAX, taken: before.taken.clone() };
        seats.taken.retain(|id, _| order.has(*id));
        for id in order.disks.iter().map(|disk| disk.id).chain(order.nics.iter().map(|nic| nic.port)) {
            seats.take(id);
        }
        let last = seats.taken.values().max().copied().unwrap_or_default();
        // One more for the seed.
        let least = if order.hardware.is_some() { PORTS_FOR_ALL_DISKS } else { 0 };
        seats.ports = last.saturating_add(2 + FREE).max(least).next_multiple_of(PORTS_OF_A_DEVICE);
        seats
    }

    /// How many ports there are.
    pub(super) fn ports(&self) -> u16 {
        self.ports
    }

    /// Where the seed is: behind everything else, as systems may count their disks.
    pub(super) fn seed(&self) -> u16 {
        self.ports.saturating_sub(1)
    }

    pub(super) fn of(&self, id: Uuid) -> Option<u16> {
        self.taken.get(&id).copied()
    }

    /// Takes the first port that is free, unless it has one already.
    pub(super) fn take(&mut self, id: Uuid) -> Option<u16> {
        let is_free = |seat: &u16| !self.taken.values().any(|taken| taken == seat);
        let seat = self.of(id).or_else(|| (0..self.seed()).find(is_free))?;
        self.taken.insert(id, seat);
        Some(seat)
    }
}

impl History {
    pub(super) fn new(record: Record) -> Self {
        Self { record, next: OnceLock::new() }
    }

    pub(super) fn last(&self) -> &Record {
        &self.end().record
    }

    /// Whoever calls this is the only one.
    pub(super) fn add(&self, record: Record) {
        self.end().next.get_or_init(|| Box::new(Self::new(record)));
    }

    fn end(&self) -> &Self {
        let mut here = self;
        while let Some(next) = here.next.get() {
            here = next;
        }
        here
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::examples;

    #[test]
    fn devices_stay_where_they_are_when_others_go() {
        let mut order = examples::order();
        let [disks, nics] = [2, 1].map(|count| (0..count).map(|_| Uuid::now_v7()).collect::<Vec<_>>());
        order.disks = disks.iter().map(|id| examples::disk(*id)).collect();
        order.nics = nics.iter().map(|id| examples::nic(*id)).collect();
        let mut seats = Seats::arrange(&Seats::default(), &order);
        let places = |seats: &Seats| [disks[0], disks[1], nics[0]].map(|id| seats.of(id));
        assert_eq!(places(&seats), [Some(0), Some(1), Some(2)]);
        assert_eq!((seats.ports(), seats.seed()), (8, 7));

        let new: Vec<Uuid> = (0..5).map(|_| Uuid::now_v7()).collect();
        let taken: Vec<_> = new.iter().map(|id| seats.take(*id)).collect();
        assert_eq!(taken, [Some(3), Some(4), Some(5), Some(6), None]);

        order.retain(|id| id != disks[1]);
        order.disks.push(examples::disk(new[2]));
        let seats = Seats::arrange(&seats, &order);
        assert_eq!(places(&seats), [Some(0), None, Some(2)]);
        assert_eq!((seats.of(new[2]), seats.ports()), (Some(5), 16));
    }

    #[test]
    fn last_record_is_lent_out_while_a_new_one_comes() {
        let record = |name: &str| {
            let order = GuestSpec { name: name.to_owned(), ..examples::order() };
            Record { is_migrated_clone: false, order, board: String::new(), seats: Seats::default() }
        };
        let history = History::new(record("a"));
        let first = history.last();
        history.add(record("b"));
        history.add(record("c"));
        assert_eq!((first.order.name.as_str(), history.last().order.name.as_str()), ("a", "c"));
    }
}
