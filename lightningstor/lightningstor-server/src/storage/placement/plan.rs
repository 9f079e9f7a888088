//! The placement planner: replaces lost disks, fills empty slots and rebalances.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashMap},
};

use super::{Group, Map, SLOTS, Slot};

/// The maximum number of rebalancing moves per step.
const MOVES_MAX: usize = 256;
/// Replication and 2+1 use only the first slots, so these are balanced separately.
const FIRST_SLOTS: usize = 3;

/// A disk as input to the planner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member<D> {
    pub(crate) disk: D,
    /// The node, whose disks fail together.
    pub(crate) node: String,
    pub(crate) zone: String,
    /// The disk's relative share of the data.
    pub(crate) weight: u64,
    pub(crate) state: State,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// The disk is in service.
    Active,
    /// The disk is being emptied, and keeps its shards until other disks have them.
    Draining,
    /// Like `Draining`, but releases its slots even without a replacement.
    Leaving,
    /// The disk's process has been unresponsive for too long.
    Offline,
    /// The disk is unwritable. It serves the shards that it has until other disks have them.
    Failed,
}

impl State {
    fn is_readable(self) -> bool {
        self != Self::Offline
    }
}

/// Returns an improved map, or `None` if nothing should change. Groups that are backfilling change only if
/// they lose a disk.
pub(crate) fn next_map<D: Copy + Ord>(map: &Map<D>, members: &[Member<D>]) -> Option<Map<D>> {
    let mut plan = Plan::new(map.clone(), members);
    plan.replace();
    plan.fill();
    plan.balance();
    (plan.map != *map).then_some(plan.map)
}

struct Plan<D> {
    map: Map<D>,
    disks: BTreeMap<D, DiskLoad>,
}

/// The planner's state for a disk, with node and zone names interned as numbers.
struct DiskLoad {
    node: usize,
    zone: usize,
    weight: u64,
    state: State,
    /// The disk's slot counts in the first and second halves of the groups.
    loads: [u64; 2],
}

/// The cost of assigning a slot to a disk. Lower is better: shared failure domains are compared first, then
/// load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    same_node: usize,
    same_zone: usize,
    /// Slots per unit of weight, in fixed point scaled by [`UNIT`].
    load: u128,
}

const UNIT: u128 = 1 << 64;

fn load(slots: u64, weight: u64) -> u128 {
    u128::from(slots) * UNIT / u128::from(weight.max(1))
}

impl Cost {
    /// Whether a slot should move to this cost from `current`. A move for load alone must go from an
    /// overloaded disk to an underloaded one, or it would be reversed later.
    fn justifies_move(self, current: Self, fair_load: u128) -> bool {
        match (self.same_node, self.same_zone).cmp(&(current.same_node, current.same_zone)) {
            Ordering::Less => true,
            Ordering::Equal => self.load < current.load && self.load <= fair_load && current.load > fair_load,
            Ordering::Greater => false,
        }
    }
}

impl<D: Copy + Ord> Plan<D> {
    fn new(map: Map<D>, members: &[Member<D>]) -> Self {
        let mut nodes = Interner::default();
        let mut zones = Interner::default();
        let mut disks = BTreeMap::new();
        for Member { disk, node, zone, weight, state } in members {
            let node = nodes.intern(node);
            let zone = zones.intern(zone);
            disks.insert(*disk, DiskLoad { node, zone, weight: *weight, state: *state, loads: [0; 2] });
        }
        for group in map.groups() {
            for (slot_index, slot) in group.iter().enumerate() {
                let info = slot.and_then(|slot| disks.get_mut(&slot.disk));
                info.into_iter().for_each(|info| info.loads[half(slot_index)] += 1);
            }
        }
        Self { map, disks }
    }

    fn state(&self, disk: D) -> Option<State> {
        self.disks.get(&disk).map(|info| info.state)
    }

    /// Reassigns the slots of disks that are not in service.
    fn replace(&mut self) {
        for group_index in 0..self.map.groups().len() {
            for slot_index in 0..SLOTS {
                let group = self.map.groups()[group_index];
                let Some(slot) = group[slot_index] else { continue };
                let former = slot.former.filter(|disk| self.state(*disk).is_some_and(State::is_readable));
                let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
                let new = match self.state(slot.disk) {
                    Some(State::Active) => Some(Slot { former, ..slot }),
                    Some(State::Draining | State::Leaving) if !is_settled => Some(Slot { former, ..slot }),
                    state => {
                        let replacement = self.best_disk(group_index, slot_index);
                        let has_all_shards = state.is_some_and(State::is_readable) && !slot.is_filling;
                        let former = if has_all_shards { Some(slot.disk) } else { former };
                        let new = replacement.map(|(disk, _)| Slot { disk, is_filling: true, former });
                        let is_active = |other: &Slot<D>| self.state(other.disk) == Some(State::Active);
                        let leaves = state == Some(State::Leaving) && group.iter().flatten().any(is_active);
                        // Without a replacement, a disk that may return keeps its slot.
                        new.or_else(|| state.filter(|_| !leaves).map(|_| slot))
                    }
                };
                self.set_slot(group_index, slot_index, new);
            }
        }
    }

    /// Assigns disks to empty slots. With fewer than six disks, only three slots are filled: no code uses
    /// four or five, and the extra slots would prevent draining.
    fn fill(&mut self) {
        let active = self.disks.values().filter(|info| info.state == State::Active).count();
        let slots = if active < SLOTS { FIRST_SLOTS } else { SLOTS };
        for group_index in 0..self.map.groups().len() {
            for slot_index in 0..slots {
                let group = &self.map.groups()[group_index];
                if group[slot_index].is_none()
                    && let Some((disk, _)) = self.best_disk(group_index, slot_index)
                {
                    // A group that holds no data has nothing to backfill.
                    let is_filling =
                        group.iter().flatten().any(|slot| !slot.is_filling || slot.former.is_some());
                    self.set_slot(group_index, slot_index, Some(Slot { disk, is_filling, former: None }));
                } else if group[slot_index].is_none() && slot_index < FIRST_SLOTS {
                    self.promote(group_index, slot_index);
                }
            }
        }
    }

    /// Moves the disk of a later slot to one of the first slots. After disks have left, replicas have nowhere
    /// else to go.
    fn promote(&mut self, group_index: usize, slot_index: usize) {
        let group = self.map.groups()[group_index];
        let mut later = (FIRST_SLOTS..SLOTS).rev().filter_map(|later| Some((later, group[later]?.disk)));
        if let Some((later, disk)) = later.find(|(_, disk)| self.state(*disk) == Some(State::Active)) {
            self.set_slot(group_index, later, None);
            self.set_slot(group_index, slot_index, Some(Slot { disk, is_filling: true, former: None }));
        }
    }

    /// Moves slots to disks that have less load or share fewer failure domains with the group.
    fn balance(&mut self) {
        let mut moves = 0;
        let fair_loads = [0, FIRST_SLOTS].map(|slot_index| self.fair_load(slot_index));
        for group_index in 0..self.map.groups().len() {
            for slot_index in 0..SLOTS {
                let group = &self.map.groups()[group_index];
                let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
                if let Some(slot) = group[slot_index].filter(|_| is_settled && moves < MOVES_MAX)
                    && let Some(info) = self.disks.get(&slot.disk).filter(|info| info.state == State::Active)
                    && let Some((disk, cost)) = self.best_disk(group_index, slot_index)
                    && cost
                        .justifies_move(self.cost(group, slot_index, info, 0), fair_loads[half(slot_index)])
                {
                    self.set_slot(
                        group_index,
                        slot_index,
                        Some(Slot { disk, is_filling: true, former: Some(slot.disk) }),
                    );
                    moves += 1;
                } else if let Some(other) =
                    self.find_swap(group_index, slot_index).filter(|_| moves < MOVES_MAX)
                {
                    self.swap(group_index, slot_index, other);
                    moves += 1;
                }
            }
        }
    }

    /// Finds a later slot to swap with a first slot that shares its node with another. If every disk is
    /// already in the group, only a swap can separate the replicas. Backfilling groups are skipped.
    fn find_swap(&self, group_index: usize, slot_index: usize) -> Option<usize> {
        let group = &self.map.groups()[group_index];
        let node = |slot_index: usize| Some(self.disks.get(&group[slot_index]?.disk)?.node);
        let is_shared =
            |candidate| (0..FIRST_SLOTS).any(|other| other != slot_index && node(other) == candidate);
        let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
        let needs_swap = is_settled
            && slot_index < FIRST_SLOTS
            && node(slot_index).is_some()
            && is_shared(node(slot_index));
        let is_better = |other: &usize| node(*other).is_some() && !is_shared(node(*other));
        (FIRST_SLOTS..SLOTS).find(|other| needs_swap && is_better(other))
    }

    /// Swaps the disks of two slots in a group.
    fn swap(&mut self, group_index: usize, one: usize, other: usize) {
        let group = self.map.groups()[group_index];
        if let (Some(first), Some(second)) = (group[one], group[other]) {
            let slot = |to: Slot<D>, from: Slot<D>| Slot {
                disk: to.disk,
                is_filling: true,
                former: Some(from.disk),
            };
            self.set_slot(group_index, one, Some(slot(second, first)));
            self.set_slot(group_index, other, Some(slot(first, second)));
        }
    }

    /// The load that all disks would have if it were spread evenly.
    fn fair_load(&self, slot_index: usize) -> u128 {
        let active = || self.disks.values().filter(|info| info.state == State::Active);
        let slots: u64 = active().map(|info| info.loads[half(slot_index)]).sum();
        load(slots, active().map(|info| info.weight).sum())
    }

    /// Returns the cheapest disk for a slot among those not yet in the group, and its cost.
    fn best_disk(&self, group_index: usize, slot_index: usize) -> Option<(D, Cost)> {
        let group = &self.map.groups()[group_index];
        let is_free = |disk: D| !group.iter().flatten().any(|slot| slot.disk == disk);
        let free = self.disks.iter().filter(|(disk, info)| info.state == State::Active && is_free(**disk));
        let costs = free.map(|(disk, info)| (*disk, self.cost(group, slot_index, info, 1)));
        // Rotate the tie-break, so that the same disks are not always grouped together.
        let tie_break = |position: usize| (position + group_index * (slot_index + 1)) % self.disks.len();
        let best = costs.enumerate().min_by_key(|(position, (_, cost))| (*cost, tie_break(*position)));
        best.map(|(_, best)| best)
    }

    /// The cost of a disk in this slot if it had `extra_slots` more slots than now.
    fn cost(&self, group: &Group<D>, slot_index: usize, info: &DiskLoad, extra_slots: u64) -> Cost {
        let mut cost = Cost { same_node: 0, same_zone: 0, load: 0 };
        for (other, slot) in group.iter().enumerate().filter(|(other, _)| *other != slot_index) {
            let Some(neighbour) = slot.and_then(|slot| self.disks.get(&slot.disk)) else { continue };
            // Conflicts among the first slots weigh more, because replicated data uses no others.
            let weight = if half(slot_index) + half(other) == 0 { SLOTS } else { 1 };
            cost.same_node += if neighbour.node == info.node { weight } else { 0 };
            cost.same_zone += if neighbour.zone == info.zone { weight } else { 0 };
        }
        cost.load = load(info.loads[half(slot_index)] + extra_slots, info.weight);
        cost
    }

    fn set_slot(&mut self, group_index: usize, slot_index: usize, slot: Option<Slot<D>>) {
        let previous = std::mem::replace(&mut self.map.groups_mut()[group_index][slot_index], slot);
        if let Some(info) = previous.and_then(|slot| self.disks.get_mut(&slot.disk)) {
            info.loads[half(slot_index)] -= 1;
        }
        if let Some(info) = slot.and_then(|slot| self.disks.get_mut(&slot.disk)) {
            info.loads[half(slot_index)] += 1;
        }
    }
}

/// Assigns consecutive numbers to names.
#[derive(Default)]
struct Interner<'a>(HashMap<&'a str, usize>);

impl<'a> Interner<'a> {
    fn intern(&mut self, name: &'a str) -> usize {
        let next = self.0.len();
        *self.0.entry(name).or_insert(next)
    }
}

fn half(slot_index: usize) -> usize {
    usize::from(slot_index >= FIRST_SLOTS)
}

#[cfg(test)]
mod tests;
