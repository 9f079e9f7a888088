//! The way to a better map.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashMap},
};

use super::{Group, Map, SLOTS, Slot};

/// Slots that move at one time for no other reason than balance.
const MOVES_MAX: usize = 256;
/// Copies, and codes of three shards, are in the first slots alone, so these are balanced by themselves.
const FIRST_SLOTS: usize = 3;

/// A disk, as the plan sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member<D> {
    /// Which.
    pub(crate) disk: D,
    /// The machine, whose failure takes all its disks away.
    pub(crate) machine: String,
    /// Where the machine stands.
    pub(crate) zone: String,
    /// Its share of the data, beside the others' weights.
    pub(crate) weight: u64,
    /// Whether it is to have any.
    pub(crate) state: State,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It is used.
    Used,
    /// It is being emptied, and has its shards until others have them.
    Draining,
    /// The same, even where no other disk can take its slot.
    Leaving,
    /// Its process has not answered for long.
    Away,
    /// Nothing can be written to it. It has its shards until others have them, but for those that it never got.
    Failed,
}

impl State {
    /// Whether others can get from the disk what it has.
    fn is_read(self) -> bool {
        self != Self::Away
    }
}

/// The next map, if there is a better one than this. What is filling now is waited for, unless a disk has gone.
pub(crate) fn next<D: Copy + Ord>(map: &Map<D>, members: &[Member<D>]) -> Option<Map<D>> {
    let mut plan = Plan::new(map.clone(), members);
    plan.replace();
    plan.fill();
    plan.balance();
    (plan.map != *map).then_some(plan.map)
}

struct Plan<D> {
    map: Map<D>,
    disks: BTreeMap<D, Known>,
}

/// What is known of a disk. Machines and zones are numbers here.
struct Known {
    machine: usize,
    zone: usize,
    weight: u64,
    state: State,
    /// Its slots among the first ones, and among the others.
    loads: [u64; 2],
}

/// What a disk costs in a slot: the less, the better. First how many disks of the group share its fate, then how full it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    on_machine: usize,
    in_zone: usize,
    /// Slots for its weight, in parts of [`UNIT`].
    load: u128,
}

const UNIT: u128 = 1 << 64;

fn load(slots: u64, weight: u64) -> u128 {
    u128::from(slots) * UNIT / u128::from(weight.max(1))
}

impl Cost {
    /// Whether a slot should move here from where it costs `now`. For the load alone, it moves from disks that have more than is
    /// fair to those that have less: other moves would be taken back.
    fn is_worth_it(self, now: Self, fair_load: u128) -> bool {
        match (self.on_machine, self.in_zone).cmp(&(now.on_machine, now.in_zone)) {
            Ordering::Less => true,
            Ordering::Equal => self.load < now.load && self.load <= fair_load && now.load > fair_load,
            Ordering::Greater => false,
        }
    }
}

impl<D: Copy + Ord> Plan<D> {
    fn new(map: Map<D>, members: &[Member<D>]) -> Self {
        let (mut machines, mut zones) = (Numbers::default(), Numbers::default());
        let mut disks = BTreeMap::new();
        for Member { disk, machine, zone, weight, state } in members {
            let (machine, zone) = (machines.of(machine), zones.of(zone));
            disks.insert(*disk, Known { machine, zone, weight: *weight, state: *state, loads: [0; 2] });
        }
        for group in map.groups() {
            for (place, slot) in group.iter().enumerate() {
                let known = slot.and_then(|slot| disks.get_mut(&slot.disk));
                known.into_iter().for_each(|known| known.loads[half(place)] += 1);
            }
        }
        Self { map, disks }
    }

    fn state(&self, disk: D) -> Option<State> {
        self.disks.get(&disk).map(|known| known.state)
    }

    /// Gives slots of disks that are to have none to others.
    fn replace(&mut self) {
        for number in 0..self.map.groups().len() {
            for place in 0..SLOTS {
                let group = self.map.groups()[number];
                let Some(slot) = group[place] else { continue };
                let former = slot.former.filter(|disk| self.state(*disk).is_some_and(State::is_read));
                let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
                let new = match self.state(slot.disk) {
                    Some(State::Used) => Some(Slot { former, ..slot }),
                    Some(State::Draining | State::Leaving) if !is_settled => Some(Slot { former, ..slot }),
                    state => {
                        let better = self.best(number, place);
                        let has_all = state.is_some_and(State::is_read) && !slot.is_filling;
                        let former = if has_all { Some(slot.disk) } else { former };
                        let new = better.map(|(disk, _)| Slot { disk, is_filling: true, former });
                        let is_used = |other: &Slot<D>| self.state(other.disk) == Some(State::Used);
                        let leaves = state == Some(State::Leaving) && group.iter().flatten().any(is_used);
                        // Without a better one, a disk that may come back keeps its slot.
                        new.or_else(|| state.filter(|_| !leaves).map(|_| slot))
                    }
                };
                self.put(number, place, new);
            }
        }
    }

    /// Finds disks for slots that have none. No code is kept in four or five of them: a disk there could not be emptied, for nothing.
    fn fill(&mut self) {
        let used = self.disks.values().filter(|known| known.state == State::Used).count();
        let slots = if used < SLOTS { FIRST_SLOTS } else { SLOTS };
        for number in 0..self.map.groups().len() {
            for place in 0..slots {
                let group = &self.map.groups()[number];
                if group[place].is_none()
                    && let Some((disk, _)) = self.best(number, place)
                {
                    // Where nobody has anything, there is nothing to wait for.
                    let is_filling =
                        group.iter().flatten().any(|slot| !slot.is_filling || slot.former.is_some());
                    self.put(number, place, Some(Slot { disk, is_filling, former: None }));
                } else if group[place].is_none() && place < FIRST_SLOTS {
                    self.promote(number, place);
                }
            }
        }
    }

    /// Fills one of the first slots with the disk of a later one. After disks have left, copies have nowhere else to go.
    fn promote(&mut self, number: usize, place: usize) {
        let group = self.map.groups()[number];
        let mut later = (FIRST_SLOTS..SLOTS).rev().filter_map(|later| Some((later, group[later]?.disk)));
        if let Some((later, disk)) = later.find(|(_, disk)| self.state(*disk) == Some(State::Used)) {
            self.put(number, later, None);
            self.put(number, place, Some(Slot { disk, is_filling: true, former: None }));
        }
    }

    /// Moves slots to disks that have less, or share less with others of the group.
    fn balance(&mut self) {
        let (mut moves, fair) = (0, [0, FIRST_SLOTS].map(|place| self.fair_load(place)));
        for number in 0..self.map.groups().len() {
            for place in 0..SLOTS {
                let group = &self.map.groups()[number];
                let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
                if let Some(slot) = group[place].filter(|_| is_settled && moves < MOVES_MAX)
                    && let Some(known) = self.disks.get(&slot.disk).filter(|known| known.state == State::Used)
                    && let Some((disk, cost)) = self.best(number, place)
                    && cost.is_worth_it(self.cost(group, place, known, 0), fair[half(place)])
                {
                    self.put(number, place, Some(Slot { disk, is_filling: true, former: Some(slot.disk) }));
                    moves += 1;
                } else if let Some(other) = self.better_apart(number, place).filter(|_| moves < MOVES_MAX) {
                    self.swap(number, place, other);
                    moves += 1;
                }
            }
        }
    }

    /// Of a settled group, a slot behind the first ones whose disk shares less with them than the one in a first slot does. Where all
    /// disks are in the group already, nothing else keeps copies apart.
    fn better_apart(&self, number: usize, place: usize) -> Option<usize> {
        let group = &self.map.groups()[number];
        let machine = |place: usize| Some(self.disks.get(&group[place]?.disk)?.machine);
        let is_shared = |own| (0..FIRST_SLOTS).any(|other| other != place && machine(other) == own);
        let is_settled = !group.iter().flatten().any(|slot| slot.is_filling);
        let is_wanted =
            is_settled && place < FIRST_SLOTS && machine(place).is_some() && is_shared(machine(place));
        let is_better = |other: &usize| machine(*other).is_some() && !is_shared(machine(*other));
        (FIRST_SLOTS..SLOTS).find(|other| is_wanted && is_better(other))
    }

    /// Two disks of a group change places.
    fn swap(&mut self, number: usize, one: usize, other: usize) {
        let group = self.map.groups()[number];
        if let (Some(first), Some(second)) = (group[one], group[other]) {
            let slot = |to: Slot<D>, from: Slot<D>| Slot {
                disk: to.disk,
                is_filling: true,
                former: Some(from.disk),
            };
            self.put(number, one, Some(slot(second, first)));
            self.put(number, other, Some(slot(first, second)));
        }
    }

    /// The load that all disks would have if it were spread evenly.
    fn fair_load(&self, place: usize) -> u128 {
        let used = || self.disks.values().filter(|known| known.state == State::Used);
        let slots: u64 = used().map(|known| known.loads[half(place)]).sum();
        load(slots, used().map(|known| known.weight).sum())
    }

    /// The best disk for a slot among those that have none of the group, and what it would cost there.
    fn best(&self, number: usize, place: usize) -> Option<(D, Cost)> {
        let group = &self.map.groups()[number];
        let is_free = |disk: D| !group.iter().flatten().any(|slot| slot.disk == disk);
        let free = self.disks.iter().filter(|(disk, known)| known.state == State::Used && is_free(**disk));
        let costs = free.map(|(disk, known)| (*disk, self.cost(group, place, known, 1)));
        // Of equal ones another one each time, so that the same disks are not always together.
        let turn = |position: usize| (position + number * (place + 1)) % self.disks.len();
        let best = costs.enumerate().min_by_key(|(position, (_, cost))| (*cost, turn(*position)));
        best.map(|(_, best)| best)
    }

    /// What it costs that a disk has this slot, with so many slots more than it has now.
    fn cost(&self, group: &Group<D>, place: usize, known: &Known, more: u64) -> Cost {
        let mut cost = Cost { on_machine: 0, in_zone: 0, load: 0 };
        for (other, slot) in group.iter().enumerate().filter(|(other, _)| *other != place) {
            let Some(there) = slot.and_then(|slot| self.disks.get(&slot.disk)) else { continue };
            // What is in the first slots alone is not helped by all the others.
            let weight = if half(place) + half(other) == 0 { SLOTS } else { 1 };
            cost.on_machine += if there.machine == known.machine { weight } else { 0 };
            cost.in_zone += if there.zone == known.zone { weight } else { 0 };
        }
        cost.load = load(known.loads[half(place)] + more, known.weight);
        cost
    }

    fn put(&mut self, number: usize, place: usize, slot: Option<Slot<D>>) {
        let before = std::mem::replace(&mut self.map.groups_mut()[number][place], slot);
        if let Some(known) = before.and_then(|slot| self.disks.get_mut(&slot.disk)) {
            known.loads[half(place)] -= 1;
        }
        if let Some(known) = slot.and_then(|slot| self.disks.get_mut(&slot.disk)) {
            known.loads[half(place)] += 1;
        }
    }
}

/// Numbers for names.
#[derive(Default)]
struct Numbers<'a>(HashMap<&'a str, usize>);

impl<'a> Numbers<'a> {
    fn of(&mut self, name: &'a str) -> usize {
        let next = self.0.len();
        *self.0.entry(name).or_insert(next)
    }
}

fn half(place: usize) -> usize {
    usize::from(place >= FIRST_SLOTS)
}

#[cfg(test)]
mod tests;
