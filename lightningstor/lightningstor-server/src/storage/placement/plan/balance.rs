//! Moves slots between disks that are in service, one slot of a group at a time.
//!
//! No move increases a group's overlap, and a move by weight never makes a disk need relief. Moves therefore
//! do not undo each other.

use super::{FILL_PERCENT_MAX, Overlap, Plan, Position, ratio};
use crate::storage::placement::{SLOTS, State, model::REBUILD_PERCENT_MAX};

/// The percentage up to which a disk takes slots for its weight.
pub(super) const BALANCE_PERCENT_MAX: u64 = 80;
/// Above this percentage, a disk passes slots to emptier ones.
const RELIEF_PERCENT_MIN: u64 = 85;
/// How many percentage points emptier such a disk must stay.
const RELIEF_MARGIN_PERCENT: u64 = 1;

impl Plan<'_> {
    pub(super) fn balance(&mut self) {
        // Moves from above the fair load to below it are never repeated. Failure domains can keep all disks
        // of a node on one side of it, so the others follow once those are done.
        self.balance_groups(Some([0, 1].map(|half| self.fair_load(half))));
        let is_filling = self.map.groups().iter().flatten().flatten().any(|slot| slot.is_filling);
        if !is_filling && self.map == *self.model.map {
            self.balance_groups(None);
        }
    }

    fn balance_groups(&mut self, fair_loads: Option<[u128; 2]>) {
        for group in 0..self.demands.len() {
            let mut slots = self.map.groups()[group].iter().flatten();
            let is_offline = |disk| self.model.topology.state(disk) == State::Offline;
            if slots.any(|slot| {
                !is_offline(slot.disk) && (slot.is_filling || !self.model.disks[slot.disk].responds())
            }) {
                continue;
            }
            let mut positions = (0..SLOTS).map(|index| Position { group, index });
            let best_move = |position| Some((position, self.better_disk(position, fair_loads)?));
            if let Some((position, disk)) = positions.find_map(best_move) {
                self.assign(position, disk);
            }
        }
    }

    /// The slots per weight that all disks would have if they were spread evenly.
    fn fair_load(&self, half: usize) -> u128 {
        let disks = || (0..self.loads.len()).filter(|disk| self.model.is_in_service(*disk));
        let slots = disks().map(|disk| self.loads[disk].slots[half]).sum();
        ratio(slots, disks().map(|disk| self.model.topology.members()[disk].weight).sum())
    }

    fn better_disk(&self, position: Position, fair_loads: Option<[u128; 2]>) -> Option<usize> {
        let source = self.slot(position).filter(|_| self.is_needed(position))?.disk;
        if !self.model.is_in_service(source) {
            return None;
        }
        let overlap = self.overlap(position, source);
        let has_zones = self.model.topology.zone_count() > 1;
        let may_separate = overlap.domain > 0 || has_zones && overlap.zone > 0;
        let capacity = self.model.disks[source].capacity();
        let source_bytes = self.loads[source].bytes;
        let needs_relief =
            self.bytes(position) > 0 && ratio(source_bytes, capacity) > ratio(RELIEF_PERCENT_MIN, 100);
        let source_load = self.slot_load(position, source, 0);
        let fair_load = fair_loads.map(|loads| loads[position.half()]);
        let relieves = |disk| {
            needs_relief
                && self.fill_with(position, disk) + ratio(RELIEF_MARGIN_PERCENT, 100)
                    < ratio(source_bytes, capacity)
        };
        let is_lighter = |disk| match fair_load {
            Some(fair_load) => source_load > fair_load && self.slot_load(position, disk, 1) <= fair_load,
            None => self.slot_load(position, disk, 2) < source_load,
        };
        if !may_separate && !(0..self.loads.len()).any(|disk| relieves(disk) || is_lighter(disk)) {
            return None;
        }
        let is_better = |disk: usize, new: Overlap| {
            let percent_max = match new {
                _ if new > overlap => return false,
                _ if new.domain < overlap.domain || relieves(disk) => FILL_PERCENT_MAX,
                _ if new < overlap => REBUILD_PERCENT_MAX,
                _ if is_lighter(disk) => BALANCE_PERCENT_MAX,
                _ => return false,
            };
            self.fits(position, disk, percent_max)
        };
        let candidates = self.candidates(position).into_iter().filter(|disk| self.accepts_slots(*disk));
        let moves = candidates.map(|disk| (disk, self.overlap(position, disk)));
        let cost = |(disk, new): &(usize, Overlap)| {
            (*new, needs_relief.then(|| self.fill_with(position, *disk)), self.rank(position, *disk))
        };
        moves.filter(|(disk, new)| is_better(*disk, *new)).min_by_key(cost).map(|(disk, _)| disk)
    }
}
