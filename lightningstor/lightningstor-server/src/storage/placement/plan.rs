//! The planner of the map: replaces lost disks, fills empty slots, redirects stuck moves and rebalances.
//!
//! Slots are shared out by the disks' weights, which are stable. Bytes decide whether a slot fits, and
//! override the weights on a disk that is nearly full.

mod balance;
mod demand;

use self::demand::{Demand, LaterSlots};
use super::{
    Contact, ErasureCode, Map, Model, Obstacle, SLOTS, Slot, State, map::FIRST_SLOTS,
    model::REBUILD_PERCENT_MAX,
};

/// The percentage up to which a disk takes the data of a disk that will not return.
const FILL_PERCENT_MAX: u64 = 97;

/// Why the data of some disks has nowhere to go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The other disks are in too few failure domains.
    Domains,
    Space,
    /// The disks that could take it are silent or in maintenance.
    Availability,
}

impl Model {
    /// Returns an improved map, which is the current one if nothing should change.
    pub(crate) fn next_map(&self) -> Map<usize> {
        let mut plan = Plan::new(self, None);
        plan.trim();
        plan.replace();
        plan.fill();
        plan.redirect();
        plan.balance();
        plan.map
    }

    /// Checks that the other disks can take all data of a disk, besides that of the other draining disks.
    pub(crate) fn check_drain(&self, disk: usize, reduces_redundancy: bool) -> Result<(), Shortage> {
        let model =
            self.with_state(&[disk], if reduces_redundancy { State::Leaving } else { State::Draining });
        let promised = |model: &Self| model.topology.promised_tolerance(self.scheme.code);
        let would_weaken = promised(&model) < promised(self);
        if would_weaken && !reduces_redundancy {
            return Err(Shortage::Domains);
        }
        let shortages = Plan::new(&model, Some(100)).replace();
        let is_relevant = |(other, shortage): &(usize, Shortage)| {
            *other == disk || *shortage == Shortage::Space && !model.topology.state(*other).remains()
        };
        match shortages.into_iter().find(is_relevant) {
            // Fewer domains would do for copies, but those do not fit.
            Some(_) if model.obstacle() == Some(Obstacle::Space) => Err(Shortage::Space),
            Some((_, shortage)) => Err(shortage),
            None => Ok(()),
        }
    }

    /// Whether a rebuild after the loss of these disks has enough space, with `data_percent` of today's data.
    pub(crate) fn rebuild_fits(&self, disks: &[usize], data_percent: u64) -> bool {
        let model = self.with_state(disks, State::Offline);
        let shortages = Plan::new(&model, Some(data_percent)).replace();
        shortages.iter().all(|(_, shortage)| *shortage != Shortage::Space)
    }

    /// Returns a disk of a failure domain for which [`Self::rebuild_fits`] is false.
    pub(crate) fn find_unaffordable_loss(&self, data_percent: u64) -> Option<usize> {
        let used_bytes: u64 = self.disks.iter().map(|disk| disk.used_bytes).sum();
        let mut in_service = self.disks_in_service();
        // Any one disk could take everything, so the forecasts are not worth their time.
        if in_service.all(|disk| used_bytes * 2 <= self.disks[disk].free_bytes) {
            return None;
        }
        let mut domains = self.topology.domains().iter().map(|domain| self.topology.disks_of(*domain));
        domains.find(|disks| !self.rebuild_fits(disks, data_percent))?.first().copied()
    }
}

struct Plan<'a> {
    model: &'a Model,
    map: Map<usize>,
    demands: Vec<Demand>,
    loads: Vec<Load>,
    /// The plan describes the state after all moves and conversions, and is not stored.
    is_forecast: bool,
}

/// What the map assigns to a disk.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    /// The numbers of first and of later slots, which are balanced separately.
    slots: [u64; 2],
    bytes: u64,
    /// The part of `bytes` that the disk does not have yet.
    incoming_bytes: u64,
}

/// Identifies a slot.
#[derive(Debug, Clone, Copy)]
struct Position {
    group: usize,
    index: usize,
}

impl Position {
    fn half(self) -> usize {
        usize::from(self.index >= FIRST_SLOTS)
    }
}

/// How many other slots of its group a disk would fail with. Lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Overlap {
    domain: usize,
    zone: usize,
}

/// `amount / size` in fixed point.
fn ratio(amount: u64, size: u64) -> u128 {
    (u128::from(amount) << 60) / u128::from(size.max(1))
}

impl<'a> Plan<'a> {
    /// A forecast scales the data by `forecast_percent`.
    fn new(model: &'a Model, forecast_percent: Option<u64>) -> Self {
        let mut plan = Self {
            model,
            map: Map::new(vec![[None; SLOTS]; model.groups.len()]),
            demands: Demand::of_groups(model, forecast_percent),
            loads: vec![Load::default(); model.disks.len()],
            is_forecast: forecast_percent.is_some(),
        };
        for position in plan.positions() {
            if position.half() == 0 || plan.demands[position.group].later_slots != LaterSlots::Unused {
                plan.set_slot(position, model.map.groups()[position.group][position.index]);
            }
        }
        plan
    }

    fn positions(&self) -> impl Iterator<Item = Position> + use<> {
        (0..self.demands.len() * SLOTS)
            .map(|number| Position { group: number / SLOTS, index: number % SLOTS })
    }

    fn slot(&self, position: Position) -> Option<Slot<usize>> {
        self.map.groups()[position.group][position.index]
    }

    /// Whether a slot needs a disk.
    fn is_needed(&self, position: Position) -> bool {
        position.half() == 0 || self.demands[position.group].later_slots == LaterSlots::Needed
    }

    /// Drops the slots that exceed the promised copies. The least useful go first.
    fn trim(&mut self) {
        for group in 0..self.demands.len() {
            let positions = || (0..FIRST_SLOTS).map(|index| Position { group, index });
            while positions().filter_map(|position| self.slot(position)).count()
                > self.demands[group].first_slots
            {
                let slots = positions().filter_map(|position| Some((position, self.slot(position)?)));
                let least_useful = slots.max_by_key(|&(position, Slot { disk, is_filling, .. })| {
                    let is_leaving = !self.model.topology.state(disk).remains();
                    let is_absent = !self.model.is_in_service(disk);
                    let overlap = self.overlap(position, disk);
                    (is_leaving, overlap, is_absent, is_filling, self.slot_load(position, disk, 0))
                });
                let Some((position, _)) = least_useful else { break };
                self.set_slot(position, None);
            }
        }
    }

    /// Reassigns the slots of disks that are not in service. Returns an entry for each slot that stays.
    fn replace(&mut self) -> Vec<(usize, Shortage)> {
        let topology = &self.model.topology;
        let mut shortages = Vec::new();
        for position in self.positions() {
            let Some(slot) = self.slot(position).filter(|_| self.is_needed(position)) else { continue };
            let state = topology.state(slot.disk);
            if state == State::Active || self.move_back(position, |former| former == State::Active) {
                continue;
            }
            let percent_max = if state.remains() { REBUILD_PERCENT_MAX } else { FILL_PERCENT_MAX };
            match self.best_disk(position, percent_max) {
                Ok(disk) => self.assign(position, disk),
                Err(Shortage::Domains) if state == State::Leaving && !topology.domains().is_empty() => {
                    // A shard, unlike a copy, must be converted before its disk can go.
                    if self.demands[position.group].keeps_shards {
                        shortages.push((slot.disk, Shortage::Space));
                    } else if self.others(position, FIRST_SLOTS).next().is_some() {
                        self.set_slot(position, None);
                    }
                }
                // Without a replacement, a disk that may return keeps its slot.
                Err(shortage) => shortages.push((slot.disk, shortage)),
            }
        }
        shortages
    }

    /// Assigns disks to empty slots.
    fn fill(&mut self) {
        for position in self.positions() {
            if self.slot(position).is_some() || !self.is_needed(position) {
                continue;
            }
            let first_slots = self.others(position, FIRST_SLOTS).count();
            if position.half() == 0 && first_slots >= self.demands[position.group].first_slots {
                continue;
            }
            let is_unplaced = first_slots == 0;
            let any_disk = || self.candidates(position).first().copied().filter(|_| is_unplaced);
            if let Some(disk) = self.best_disk(position, FILL_PERCENT_MAX).ok().or_else(any_disk) {
                self.assign(position, disk);
            }
        }
    }

    /// Sends each move that cannot finish elsewhere or back.
    fn redirect(&mut self) {
        for position in self.positions() {
            let Some(slot) = self.slot(position).filter(|slot| slot.is_filling) else { continue };
            if !self.model.is_in_service(slot.disk) || !self.is_stuck(position, slot.disk) {
                continue;
            }
            if !self.move_back(position, |former| former == State::Active)
                && let Ok(disk) = self.best_disk(position, FILL_PERCENT_MAX)
            {
                self.assign(position, disk);
            } else {
                self.move_back(position, |former| !former.remains());
            }
        }
    }

    fn is_stuck(&self, position: Position, disk: usize) -> bool {
        let free_bytes = self.model.disks[disk].upload_bytes();
        if self.incoming_bytes(position, disk) > 0 {
            return self.loads[disk].incoming_bytes > free_bytes;
        }
        // The demand is too low if no disk has all blocks.
        free_bytes < self.demands[position.group].unseen_bytes
    }

    /// Returns a slot that is moving to its former disk, if that disk's state is accepted.
    fn move_back(&mut self, position: Position, accepts: impl Fn(State) -> bool) -> bool {
        let topology = &self.model.topology;
        let Some(Slot { disk, former: Some(former), .. }) = self.slot(position) else { return false };
        let is_possible = accepts(topology.state(former))
            && self.others(position, SLOTS).all(|other| other != former)
            && self.overlap(position, former).domain <= self.overlap(position, disk).domain;
        if is_possible {
            self.set_slot(position, Some(Slot { disk: former, is_filling: false, former: None }));
        }
        is_possible
    }

    /// The disks of a group's other slots, among the first `width`.
    fn others(&self, position: Position, width: usize) -> impl Iterator<Item = usize> {
        let slots = self.map.groups()[position.group][..width].iter().enumerate();
        slots.filter(move |(index, _)| *index != position.index).filter_map(|(_, slot)| Some((*slot)?.disk))
    }

    /// Whether a group's other slots, and `disk` in this one, meet a promise of fewer domains than copies.
    fn is_spread_enough(&self, position: Position, disk: Option<usize>) -> bool {
        let topology = &self.model.topology;
        self.demands[position.group].domains_min.is_some_and(|domains_min| {
            let disks = self.others(position, FIRST_SLOTS).chain(disk);
            topology.count_domains(disks.filter(|disk| topology.members()[*disk].counts())) >= domains_min
        })
    }

    /// The active disks that may take a slot. A failure domain gets a second slot only if all have one, or
    /// the promise needs no more of them.
    fn candidates(&self, position: Position) -> Vec<usize> {
        let topology = &self.model.topology;
        let current = self.slot(position).map(|slot| slot.disk);
        let takes_later_disks = position.half() == 0 && self.demands[position.group].gives_up_later_slots;
        let width = if takes_later_disks { FIRST_SLOTS } else { SLOTS };
        let mut excluded_domains = Vec::new();
        let needs_domain = !self.is_spread_enough(position, None);
        for scope in [FIRST_SLOTS, width].into_iter().filter(|scope| needs_domain && position.index < *scope)
        {
            let used: Vec<_> = self.others(position, scope).map(|disk| topology.domain(disk)).collect();
            let keeps_spread = current.is_some_and(|disk| {
                topology.state(disk) != State::Leaving && !used.contains(&topology.domain(disk))
            });
            if keeps_spread || topology.domains().iter().any(|domain| !used.contains(domain)) {
                excluded_domains.extend(used);
            }
        }
        let excluded: Vec<_> = self.others(position, width).chain(current).collect();
        let is_allowed = |disk: &usize| {
            topology.state(*disk) == State::Active
                && !excluded.contains(disk)
                && !excluded_domains.contains(&topology.domain(*disk))
        };
        (0..self.loads.len()).filter(is_allowed).collect()
    }

    fn accepts_slots(&self, disk: usize) -> bool {
        self.model.is_in_service(disk) && !self.model.topology.members()[disk].in_maintenance
    }

    /// Returns the best disk for a slot, which is then at most `percent_max` full.
    fn best_disk(&self, position: Position, percent_max: u64) -> Result<usize, Shortage> {
        let mut disks = self.candidates(position);
        if disks.is_empty() {
            return Err(Shortage::Domains);
        }
        disks.retain(|disk| self.accepts_slots(*disk));
        if disks.is_empty() {
            return Err(Shortage::Availability);
        }
        disks.retain(|disk| self.bytes(position) == 0 || self.fits(position, *disk, percent_max));
        let cost = |disk: &usize| {
            let is_crowded = !self.fits(position, *disk, balance::BALANCE_PERCENT_MAX);
            let crowding = is_crowded.then(|| self.fill_with(position, *disk));
            let lacks_shard = !self.has_shard(position, *disk);
            (self.overlap(position, *disk), lacks_shard, crowding, self.rank(position, *disk))
        };
        disks.into_iter().min_by_key(cost).ok_or(Shortage::Space)
    }

    fn has_shard(&self, position: Position, disk: usize) -> bool {
        self.model.groups[position.group].0.iter().map(|holding| holding.piece).any(|piece| {
            let is_coded = piece.code != ErasureCode::Copies;
            piece.disk == disk && is_coded && piece.code.shard_of(position.index) == Some(piece.shard)
        })
    }

    /// A disk's slots per weight with this one, and a tie-break that varies the disks that share groups.
    fn rank(&self, position: Position, disk: usize) -> (u128, usize) {
        (self.slot_load(position, disk, 1), (disk + position.group * (position.index + 1)) % self.loads.len())
    }

    fn slot_load(&self, position: Position, disk: usize, extra_slots: u64) -> u128 {
        ratio(
            self.loads[disk].slots[position.half()] + extra_slots,
            self.model.topology.members()[disk].weight,
        )
    }

    fn overlap(&self, position: Position, disk: usize) -> Overlap {
        let topology = &self.model.topology;
        let members = topology.members();
        let mut overlap = Overlap::default();
        for index in 0..SLOTS {
            let other = Position { index, ..position };
            if index != position.index
                && self.is_needed(other)
                && let Some(slot) = self.slot(other)
            {
                // Conflicts among the first slots weigh more, because replicated data uses no others.
                let weight = if position.half() + other.half() == 0 { SLOTS } else { 1 };
                overlap.domain += weight * usize::from(topology.domain(slot.disk) == topology.domain(disk));
                overlap.zone += weight * usize::from(members[slot.disk].zone == members[disk].zone);
            }
        }
        if overlap.domain > 0 && self.is_spread_enough(position, Some(disk)) {
            overlap.domain = 0;
        }
        overlap
    }

    fn bytes(&self, position: Position) -> u64 {
        self.demands[position.group].bytes[position.half()]
    }

    fn incoming_bytes(&self, position: Position, disk: usize) -> u64 {
        if self.model.disks[disk].contact != Contact::Current {
            return 0;
        }
        self.bytes(position).saturating_sub(self.model.groups[position.group].bytes_on(disk))
    }

    /// The share of a disk that its slots take, with this one.
    fn fill_with(&self, position: Position, disk: usize) -> u128 {
        ratio(self.loads[disk].bytes + self.bytes(position), self.model.disks[disk].capacity())
    }

    /// Whether a slot fits on a disk, both in the end and beside what the disk holds now.
    fn fits(&self, position: Position, disk: usize, percent_max: u64) -> bool {
        let space = self.model.disks[disk];
        if space.capacity() == 0 || self.fill_with(position, disk) > ratio(percent_max, 100) {
            return false;
        }
        let incoming_bytes =
            self.incoming_bytes(position, disk).max(self.demands[position.group].unseen_bytes);
        let peak_bytes = space.used_bytes + self.loads[disk].incoming_bytes + incoming_bytes;
        self.is_forecast || ratio(peak_bytes, space.capacity()) <= ratio(FILL_PERCENT_MAX, 100)
    }

    /// Starts to move a slot to a disk, which gives up any other slot in the group.
    fn assign(&mut self, position: Position, disk: usize) {
        for other in (0..SLOTS).map(|index| Position { index, ..position }) {
            if self.slot(other).is_some_and(|slot| slot.disk == disk) {
                self.set_slot(other, None);
            }
        }
        let is_filling = !self.demands[position.group].is_empty;
        let former =
            self.slot(position).and_then(|slot| if slot.is_filling { slot.former } else { Some(slot.disk) });
        let is_source = |former: &usize| {
            is_filling && *former != disk && self.model.topology.state(*former) != State::Offline
        };
        self.set_slot(position, Some(Slot { disk, is_filling, former: former.filter(is_source) }));
    }

    fn set_slot(&mut self, position: Position, slot: Option<Slot<usize>>) {
        let bytes = self.bytes(position);
        if let Some(Slot { disk, .. }) = self.slot(position) {
            let incoming_bytes = self.incoming_bytes(position, disk);
            let load = &mut self.loads[disk];
            load.slots[position.half()] -= 1;
            load.bytes -= bytes;
            load.incoming_bytes -= incoming_bytes;
        }
        if let Some(Slot { disk, .. }) = slot {
            let incoming_bytes = self.incoming_bytes(position, disk);
            let load = &mut self.loads[disk];
            load.slots[position.half()] += 1;
            load.bytes += bytes;
            load.incoming_bytes += incoming_bytes;
        }
        self.map.groups_mut()[position.group][position.index] = slot;
    }
}

#[cfg(test)]
mod tests;
