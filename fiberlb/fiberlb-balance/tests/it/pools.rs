//! Pools whose members have the ids 1, 2, 3 …, and what tests do with them.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Member, Monitor, Pool, Rules, Seat, SelectionState};

pub(crate) const ALGORITHMS: [Algorithm; 5] = [
    Algorithm::RoundRobin,
    Algorithm::LeastConnections,
    Algorithm::TwoRandom,
    Algorithm::SourceIp,
    Algorithm::SourceIpPort,
];

/// One check decides.
pub(crate) fn rules(algorithm: Algorithm) -> Rules {
    let monitor = Monitor { rise: 1, fall: 1, ..Monitor::default() };
    Rules { algorithm, monitor: Some(monitor), ..Rules::default() }
}

pub(crate) fn seats(weights: &[u16]) -> Vec<Seat<()>> {
    let members = (1..).zip(weights);
    members.map(|(id, weight)| Seat { weight: *weight, ..Seat::new(Arc::new(Member::new(id, ()))) }).collect()
}

pub(crate) fn pool(algorithm: Algorithm, weights: &[u16]) -> Arc<Pool<()>> {
    Arc::new(Pool::new(rules(algorithm), seats(weights)))
}

/// Seats of the same members in a pool that comes after this one.
pub(crate) fn seats_of(pool: &Pool<()>, ids: &[u128]) -> Vec<Seat<()>> {
    ids.iter()
        .map(|id| Seat::new(pool.member(*id).cloned().unwrap_or_else(|| Arc::new(Member::new(*id, ())))))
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

/// The ids of the next members.
pub(crate) fn next(pool: &Pool<()>, turn: &mut SelectionState, count: u64) -> Vec<u128> {
    (0..count).map(|number| pool.choose(turn, client(number), &[]).unwrap().id).collect()
}
