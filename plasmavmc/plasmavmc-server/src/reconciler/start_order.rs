//! The order in which this node's instances start after a reboot. This module does no I/O.
//!
//! An instance's turn comes when all instances of lower rank have started and their delays have passed. One that
//! is off, already running or failed holds up nothing.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::lifecycle::Lifecycle;

/// How long an instance that cannot start holds up the later ones.
const TURN_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct StartOrder(Mutex<BTreeMap<Uuid, Entry>>);

#[derive(Debug, Clone, Copy)]
struct Entry {
    rank: u32,
    turn: Turn,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    Awaited,
    /// The instance is starting, and holds up later ones until this time at most.
    Begun(Instant),
    /// Later instances may start from this time on.
    Ended(Instant),
}

impl StartOrder {
    /// Sets the node's instances. Call this before their workers see them.
    pub(super) fn set_instances(&self, instances: impl Iterator<Item = (Uuid, Lifecycle)>) {
        let mut entries = self.0.lock();
        let to_entry = |(id, lifecycle): (Uuid, Lifecycle)| {
            let turn = entries.get(&id).map_or(Turn::Awaited, |entry| entry.turn);
            (id, Entry { rank: lifecycle.rank(), turn })
        };
        *entries = instances.map(to_entry).collect();
    }

    /// Returns whether an instance must still wait. Otherwise its turn begins.
    pub(super) fn must_wait(&self, id: Uuid, now: Instant) -> bool {
        let mut entries = self.0.lock();
        let Some(Entry { rank, turn: Turn::Awaited }) = entries.get(&id).copied() else { return false };
        let holds_up = |other: &Entry| match other.turn {
            Turn::Awaited => true,
            Turn::Begun(until) | Turn::Ended(until) => now < until,
        };
        if entries.values().any(|other| other.rank < rank && holds_up(other)) {
            return true;
        }
        entries.insert(id, Entry { rank, turn: Turn::Begun(now + TURN_MAX) });
        false
    }

    /// Lets later instances start at `time`, unless the instance's turn has already ended.
    pub(super) fn end_turn(&self, id: Uuid, time: Instant) {
        if let Some(entry) = self.0.lock().get_mut(&id).filter(|entry| !matches!(entry.turn, Turn::Ended(_)))
        {
            entry.turn = Turn::Ended(time);
        }
    }

    /// Returns the instances that shut down before this one when the host does.
    pub(super) fn successors(&self, id: Uuid) -> Vec<Uuid> {
        let entries = self.0.lock();
        let rank = entries.get(&id).map_or(u32::MAX, |entry| entry.rank);
        entries.iter().filter(|(_, other)| other.rank > rank).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered<const N: usize>(orders: [u32; N]) -> (StartOrder, [Uuid; N]) {
        let ids = orders.map(|_| Uuid::now_v7());
        let lifecycles = orders.map(|order| {
            let mut lifecycle = Lifecycle::default();
            lifecycle.start_order = order;
            lifecycle
        });
        let start_order = StartOrder::default();
        start_order.set_instances(ids.into_iter().zip(lifecycles));
        (start_order, ids)
    }

    #[test]
    fn instances_wait_for_lower_orders_and_their_delays() {
        let (order, [unordered, database, cache, web]) = ordered([0, 1, 1, 2]);
        let now = Instant::now();
        let later = now + Duration::from_secs(30);
        let waiting = |time| [unordered, database, cache, web].map(|id| order.must_wait(id, time));
        assert_eq!(waiting(now), [true, false, false, true]);

        order.end_turn(cache, now);
        order.end_turn(database, later);
        order.end_turn(database, now);
        assert_eq!(waiting(now), [true, false, false, true]);
        assert_eq!(waiting(later), [true, false, false, false]);

        order.end_turn(web, later);
        assert_eq!(waiting(later), [false; 4]);
        assert_eq!(order.successors(web), [unordered]);
    }

    #[test]
    fn stuck_instance_holds_up_others_for_a_limited_time() {
        let (order, [stuck, next]) = ordered([1, 2]);
        let now = Instant::now();
        assert!(!order.must_wait(stuck, now));
        assert!(order.must_wait(next, now + TURN_MAX / 2));
        assert!(!order.must_wait(next, now + TURN_MAX));
    }
}
