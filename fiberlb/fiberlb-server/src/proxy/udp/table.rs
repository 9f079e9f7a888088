//! The UDP flow table and its expiry. Pure: time is an argument.
//!
//! Using a flow does not update the table. Each flow is checked at its earliest possible expiry, and
//! rescheduled if it has been used since. Flows therefore expire on time, and a busy flow costs one check per
//! idle timeout.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use tokio::time::Instant;

use super::address::FlowKey;

/// An entry that tracks when it was last used.
pub(super) trait LastUsed {
    fn used_at(&self) -> Instant;
}

#[derive(Debug)]
pub(super) struct Table<T> {
    /// Each flow with the time of its next expiry check.
    flows: HashMap<FlowKey, (Instant, T)>,
    expiry_queue: BTreeSet<(Instant, FlowKey)>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { flows: HashMap::new(), expiry_queue: BTreeSet::new() }
    }
}

impl<T: LastUsed> Table<T> {
    pub(super) fn len(&self) -> usize {
        self.flows.len()
    }

    pub(super) fn get(&self, key: &FlowKey) -> Option<&T> {
        self.flows.get(key).map(|(_, flow)| flow)
    }

    /// Inserts or replaces a flow.
    pub(super) fn put(&mut self, key: FlowKey, flow: T, idle_timeout: Duration) {
        let check_at = flow.used_at() + idle_timeout;
        self.remove(&key);
        self.flows.insert(key, (check_at, flow));
        self.expiry_queue.insert((check_at, key));
    }

    pub(super) fn remove(&mut self, key: &FlowKey) {
        if let Some((check_at, _)) = self.flows.remove(key) {
            self.expiry_queue.remove(&(check_at, *key));
        }
    }

    /// The earliest time at which [`sweep`](Self::sweep) may have work.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.expiry_queue.first().map(|(at, _)| *at)
    }

    /// Removes the flows that have been idle for `idle_timeout`.
    pub(super) fn sweep(&mut self, now: Instant, idle_timeout: Duration) {
        while self.next_check().is_some_and(|at| at <= now) {
            self.expire_or_reschedule(|expires_at| expires_at <= now, idle_timeout);
        }
    }

    /// Removes the least recently used flow.
    pub(super) fn evict(&mut self, idle_timeout: Duration) {
        let initial_len = self.len();
        while let Some(check_at) = self.next_check().filter(|_| self.len() == initial_len) {
            self.expire_or_reschedule(|expires_at| expires_at <= check_at, idle_timeout);
        }
    }

    /// Removes the first flow of the queue if it has expired, and otherwise reschedules it.
    fn expire_or_reschedule(&mut self, is_expired: impl Fn(Instant) -> bool, idle_timeout: Duration) {
        let Some((_, key)) = self.expiry_queue.pop_first() else { return };
        let Some((check_at, flow)) = self.flows.get_mut(&key) else { return };
        let expires_at = flow.used_at() + idle_timeout;
        if is_expired(expires_at) {
            self.flows.remove(&key);
        } else {
            *check_at = expires_at;
            self.expiry_queue.insert((expires_at, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap, rc::Rc};

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    type Flow = Rc<Cell<Instant>>;

    impl LastUsed for Flow {
        fn used_at(&self) -> Instant {
            self.get()
        }
    }

    fn flow_key(port: u16) -> FlowKey {
        FlowKey { client: ([192, 0, 2, 7], port).into(), server: None }
    }

    /// Compares the table with a model that scans all flows.
    #[test]
    fn expiry_and_lru_eviction_match_model() {
        let start = Instant::now();
        let idle_timeout = Duration::from_secs(10);
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut table = Table::<Flow>::default();
            let mut expected = BTreeMap::<u16, Flow>::new();
            let mut now = start;
            for _ in 0..300 {
                // Timestamps are unique, so the least recently used flow is unambiguous.
                now += Duration::from_millis(random.random_range(1..1_500));
                let port = random.random_range(0..12);
                match random.random_range(0..8) {
                    0 => {
                        let oldest = expected
                            .iter()
                            .min_by_key(|(_, last_used)| last_used.get())
                            .map(|(port, _)| *port);
                        expected.retain(|port, _| Some(*port) != oldest);
                        table.evict(idle_timeout);
                    }
                    1 => {
                        table.sweep(now, idle_timeout);
                        expected.retain(|_, last_used| last_used.get() + idle_timeout > now);
                    }
                    _ => match table.get(&flow_key(port)) {
                        Some(last_used) => last_used.set(now),
                        None => {
                            let last_used = Rc::new(Cell::new(now));
                            expected.insert(port, Rc::clone(&last_used));
                            table.put(flow_key(port), last_used, idle_timeout);
                        }
                    },
                }
                let is_present = |port: u16| table.get(&flow_key(port)).is_some();
                assert!((0..12).all(|port| is_present(port) == expected.contains_key(&port)), "seed {seed}");
                assert!(
                    (table.len(), table.expiry_queue.len()) == (expected.len(), expected.len()),
                    "seed {seed}"
                );
                let first_expiry = expected.values().map(|last_used| last_used.get() + idle_timeout).min();
                assert!(table.next_check() <= first_expiry, "seed {seed}: an expiry would be missed");
            }
        }
    }
}
