//! A snapshot of the members that are eligible for requests. Workers read it, and the health checker replaces it.

use crate::{
    member::State,
    pool::Seat,
    rules::Rules,
    wheel::{Taker, Wheel},
};

/// Who gets requests.
#[derive(Debug)]
pub(crate) struct Roster {
    /// First the members that are no backups, then the backups, who have their turn when nobody of the first can be chosen.
    pub(crate) wheels: [Wheel; 2],
    /// For each position in the pool, whether the member is on a wheel.
    pub(crate) takes: Box<[bool]>,
}

impl Roster {
    pub(crate) fn new<T>(seats: &[Seat<T>], rules: &Rules) -> Self {
        // Read once: the checker may be changing them.
        let states: Vec<State> = seats.iter().map(Seat::state).collect();
        let count = |state| states.iter().filter(|other| **other == state).count();
        // A newcomer waits for its first check. Where most were not checked yet, as after a start, the others would have to bear it all.
        // A pool that fails closed never guesses: an unchecked member may be a read-only replica.
        let needs_check = rules.up_percent_min == 0 && rules.monitor.is_some();
        let trusts_unchecked = !needs_check && count(State::Unchecked) > count(State::Up);
        let is_up = |taker: &Taker| match states[taker.position] {
            State::Up => true,
            State::Unchecked => trusts_unchecked,
            _ => false,
        };

        let all = takers(seats);
        let up = all.each_ref().map(|takers| takers.iter().copied().filter(is_up).collect::<Vec<_>>());
        let count = all[0].len() + all[1].len();
        let are_enough = !up[1].is_empty() || up[0].len() * 100 >= count * usize::from(rules.up_percent_min);
        let takers = if are_enough { up } else { all };

        let mut takes = vec![false; seats.len()];
        takers.iter().flatten().for_each(|taker| takes[taker.position] = true);
        Self { wheels: takers.map(|takers| Wheel::new(&takers)), takes: takes.into() }
    }

    /// Whether the member at this position gets requests now.
    pub(crate) fn is_in_turn<T>(&self, position: usize, seat: &Seat<T>) -> bool {
        self.takes[position] && (!seat.is_backup || self.wheels[0].len() == 0)
    }
}

/// The members that would get requests if all were up: those that are no backups, and the backups.
pub(crate) fn takers<T>(seats: &[Seat<T>]) -> [Vec<Taker>; 2] {
    [false, true].map(|is_backup| {
        let seats = seats.iter().enumerate();
        let seats =
            seats.filter(|(_, seat)| seat.is_enabled && seat.weight > 0 && seat.is_backup == is_backup);
        seats.map(|(position, seat)| Taker { position, id: seat.member.id, weight: seat.weight }).collect()
    })
}
