//! Test helpers for pools with the member IDs 1, 2, 3 and so on.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Member, MemberSlot, Monitor, Pool, Rules, SelectionState};

pub(crate) const ALGORITHMS: [Algorithm; 5] = [
    Algorithm::RoundRobin,
    Algorithm::LeastConnections,
    Algorithm::TwoRandom,
    Algorithm::SourceIp,
    Algorithm::SourceIpPort,
];

/// Rules under which a single check changes a member's state.
pub(crate) fn rules(algorithm: Algorithm) -> Rules {
    let monitor = Monitor { rise: 1, fall: 1, ..Monitor::default() };
    Rules { algorithm, monitor: Some(monitor), ..Rules::default() }
}

pub(crate) fn weighted_slots(weights: &[u16]) -> Vec<MemberSlot<()>> {
    let members = (1..).zip(weights);
    members
        .map(|(id, weight)| MemberSlot { weight: *weight, ..MemberSlot::new(Arc::new(Member::new(id, ()))) })
        .collect()
}

pub(crate) fn pool(algorithm: Algorithm, weights: &[u16]) -> Arc<Pool<()>> {
    Arc::new(Pool::new(rules(algorithm), weighted_slots(weights)))
}

/// The slots for a replacement pool, reusing the members of `pool` where the IDs match.
pub(crate) fn reused_slots(pool: &Pool<()>, ids: &[u128]) -> Vec<MemberSlot<()>> {
    ids.iter()
        .map(|id| {
            MemberSlot::new(pool.member(*id).cloned().unwrap_or_else(|| Arc::new(Member::new(*id, ()))))
        })
        .collect()
}

/// A checker that has found all members up.
pub(crate) fn checker(pool: &Arc<Pool<()>>, members: u64) -> Checker<()> {
    let mut checker = Checker::new(Duration::ZERO, Arc::clone(pool), 1);
    checker.step(Duration::from_millis(members));
    (1..=members.into()).for_each(|id| checker.checked(id, Ok(())));
    checker.step(Duration::from_millis(members));
    checker
}

pub(crate) fn client(number: u64) -> SocketAddr {
    ((number as u32).to_be_bytes(), 50_000).into()
}

/// Selects `count` members and returns their IDs.
pub(crate) fn select_ids(pool: &Pool<()>, state: &mut SelectionState, count: u64) -> Vec<u128> {
    (0..count).map(|number| pool.choose(state, client(number), &[]).unwrap().id).collect()
}
