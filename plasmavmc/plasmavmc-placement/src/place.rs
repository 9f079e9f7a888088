//! Chooses the machine for a virtual machine, in one pass over all of them.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    Domain, Group, Machine, PlacementRequest, Resources, Rule,
    refusals::{Reason, Refusals, Shortage},
};

/// Machines are near equals if the same number of such parts of them would be left.
const PARTS: u64 = 16;

/// Chooses the machine of which the largest part would be left, by the resource that would be scarcest there. So machines of all sizes fill up
/// evenly. Among near equals, `salt` chooses: whoever places many at once, or beside others who do, takes another one each time, lest all want
/// the same machine. The virtual machine itself is not among the members of its group.
///
/// # Errors
/// No machine will do. [`Refusals`] says for each why not.
pub fn place(
    machines: &BTreeMap<String, Machine>,
    wish: &PlacementRequest<'_>,
    salt: u64,
) -> Result<String, Refusals> {
    let search = Search::new(machines, wish);
    let fitting = search.candidates().filter(|(name, machine)| search.obstacle(name, machine).is_none());
    let best = fitting.enumerate().max_by_key(|(index, (name, machine))| {
        (search.keeps_rule(name, machine), search.parts_left(machine), lot(salt, *index as u64))
    });
    match best {
        Some((_, (name, _))) => Ok(name.clone()),
        None => Err(search.refusals()),
    }
}

/// What is wanted, and of whom.
struct Search<'a> {
    machines: &'a BTreeMap<String, Machine>,
    wish: &'a PlacementRequest<'a>,
    others: Option<Others<'a>>,
}

/// The other virtual machines of a group.
struct Others<'a> {
    group: Group<'a>,
    /// Machines or zones, in order.
    places: Vec<&'a str>,
}

/// How much there is of one resource of a machine, and how much is wanted.
struct Supply {
    wanted: u64,
    free: u64,
    all: u64,
}

impl<'a> Search<'a> {
    fn new(machines: &'a BTreeMap<String, Machine>, wish: &'a PlacementRequest<'a>) -> Self {
        Self { machines, wish, others: wish.group.map(|group| Others::new(group, machines)) }
    }

    /// The machines that come into question by where they are.
    fn candidates(&self) -> impl Iterator<Item = (&'a String, &'a Machine)> {
        let named = match self.wish.machine {
            Some(name) => (Bound::Included(name), Bound::Included(name)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let (zone, among) = (self.wish.zone, self.wish.among);
        let machines = self.machines.range::<str, _>(named);
        machines.filter(move |(name, machine)| {
            zone.is_none_or(|zone| machine.zone == zone) && among.is_none_or(|among| among.contains(*name))
        })
    }

    /// Why one of them will not do.
    fn obstacle(&self, name: &str, machine: &Machine) -> Option<Reason> {
        if machine.is_dead {
            return Some(Reason::Dead);
        }
        if machine.is_cordoned {
            return Some(Reason::Cordoned);
        }
        if let Some(others) = &self.others
            && !others.group.is_soft
            && !others.allow(name, machine)
        {
            return Some(Reason::Group(others.group.rule, others.group.domain));
        }
        let [cpus, memory, disk] = supplies(machine, &self.wish.resources);
        let memory = || memory.lack().map(Reason::Memory);
        let disk = || disk.lack().map(Reason::Disk);
        cpus.lack().map(Reason::Cpus).or_else(memory).or_else(disk)
    }

    /// Whether the rule of the group is kept there, as it is wherever there is no obstacle, unless it is soft.
    fn keeps_rule(&self, name: &str, machine: &Machine) -> bool {
        self.others.as_ref().is_none_or(|others| others.allow(name, machine))
    }

    /// How much would be left of a machine that has no obstacle. What is not wanted does not count.
    fn parts_left(&self, machine: &Machine) -> u64 {
        let wanted = supplies(machine, &self.wish.resources).into_iter().filter(|supply| supply.wanted > 0);
        wanted
            .map(|Supply { wanted, free, all }| (free - wanted).saturating_mul(PARTS) / all)
            .min()
            .unwrap_or(PARTS)
    }

    fn refusals(&self) -> Refusals {
        let reason =
            |(name, machine): (&String, &Machine)| Some((name.clone(), self.obstacle(name, machine)?));
        Refusals {
            machine: self.wish.machine.map(str::to_owned),
            zone: self.wish.zone.map(str::to_owned),
            reasons: self.candidates().filter_map(reason).collect(),
        }
    }
}

impl<'a> Others<'a> {
    fn new(group: Group<'a>, machines: &'a BTreeMap<String, Machine>) -> Self {
        let at = group.members.values();
        let mut places: Vec<&str> = match group.domain {
            Domain::Machine => at.map(String::as_str).collect(),
            // A machine that is gone is in no zone.
            Domain::Zone => at.filter_map(|name| Some(machines.get(name)?.zone.as_str())).collect(),
        };
        places.sort_unstable();
        places.dedup();
        Self { group, places }
    }

    /// Whether one more may be at a machine.
    fn allow(&self, name: &str, machine: &Machine) -> bool {
        let place = match self.group.domain {
            Domain::Machine => name,
            Domain::Zone => machine.zone.as_str(),
        };
        let is_near = self.places.binary_search(&place).is_ok();
        match self.group.rule {
            Rule::Apart => !is_near,
            Rule::Together => is_near || self.group.members.is_empty(),
        }
    }
}

fn supplies(machine: &Machine, wanted: &Resources) -> [Supply; 3] {
    let Machine { capacity, reserved, .. } = machine;
    let supply = |wanted, all: u64, reserved| Supply { wanted, free: all.saturating_sub(reserved), all };
    [
        supply(wanted.cpus.into(), capacity.cpus.into(), reserved.cpus.into()),
        supply(wanted.memory_mib, capacity.memory_mib, reserved.memory_mib),
        supply(wanted.disk_gib, capacity.disk_gib, reserved.disk_gib),
    ]
}

impl Supply {
    fn lack(&self) -> Option<Shortage> {
        let Self { wanted, free, .. } = *self;
        (wanted > free).then_some(Shortage { wanted, free })
    }
}

/// What a machine draws. All salts together favour none (the last step of SplitMix64).
fn lot(salt: u64, index: u64) -> u64 {
    let mut drawn = salt ^ index;
    drawn = (drawn ^ (drawn >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    drawn = (drawn ^ (drawn >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    drawn ^ (drawn >> 31)
}

#[cfg(test)]
mod tests;
