//! A snapshot of the members that are eligible for requests. Workers read it, and the health checker replaces
//! it.

use crate::{
    member::State,
    pool::MemberSlot,
    rules::Rules,
    wheel::{Candidate, Wheel},
};

/// The members that are currently eligible for requests.
#[derive(Debug)]
pub(crate) struct EligibleMembers {
    /// The primary members, then the backups, which are used when no primary can be selected.
    pub(crate) wheels: [Wheel; 2],
    /// For each position in the pool, whether the member is on a wheel.
    pub(crate) is_eligible: Box<[bool]>,
    /// A member is left out only because it is unchecked.
    pub(crate) awaits_first_check: bool,
}

impl EligibleMembers {
    pub(crate) fn new<T>(slots: &[MemberSlot<T>], rules: &Rules) -> Self {
        // Read once: the checker may be changing them.
        let states: Vec<State> = slots.iter().map(MemberSlot::state).collect();
        let count = |state| states.iter().filter(|other| **other == state).count();
        // A new member waits for its first check. If unchecked members outnumber healthy ones, as after
        // startup, they are used anyway so that the few healthy ones are not overloaded.
        // A pool that fails closed never guesses: an unchecked member may be a read-only replica.
        let needs_check = rules.up_percent_min == 0 && rules.monitor.is_some();
        let trusts_unchecked = !needs_check && count(State::Unchecked) > count(State::Up);
        let is_up = |candidate: &Candidate| match states[candidate.position] {
            State::Up => true,
            State::Unchecked => trusts_unchecked,
            _ => false,
        };

        let all = candidates_by_tier(slots);
        let up = all.each_ref().map(|tier| tier.iter().copied().filter(is_up).collect::<Vec<_>>());
        let count = all[0].len() + all[1].len();
        let are_enough = !up[1].is_empty() || up[0].len() * 100 >= count * usize::from(rules.up_percent_min);
        let eligible = if are_enough { up } else { all };

        let mut is_eligible = vec![false; slots.len()];
        eligible.iter().flatten().for_each(|candidate| is_eligible[candidate.position] = true);
        Self {
            wheels: eligible.map(|tier| Wheel::new(&tier)),
            is_eligible: is_eligible.into(),
            awaits_first_check: needs_check && states.contains(&State::Unchecked),
        }
    }

    /// Whether the member at this position gets requests now.
    pub(crate) fn receives_traffic<T>(&self, position: usize, slot: &MemberSlot<T>) -> bool {
        self.is_eligible[position] && (!slot.is_backup || self.wheels[0].len() == 0)
    }
}

/// The members that would be eligible if all were up, as `[primaries, backups]`.
pub(crate) fn candidates_by_tier<T>(slots: &[MemberSlot<T>]) -> [Vec<Candidate>; 2] {
    [false, true].map(|is_backup| {
        let slots = slots.iter().enumerate();
        let slots =
            slots.filter(|(_, slot)| slot.is_enabled && slot.weight > 0 && slot.is_backup == is_backup);
        slots
            .map(|(position, slot)| Candidate { position, id: slot.member.id, weight: slot.weight })
            .collect()
    })
}
