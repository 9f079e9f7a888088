//! The UDP flow table and its expiry. Pure: time is an argument.
//!
//! To use a flow costs nothing here. It is looked at when it could have ended since the last look, so an end is noticed in time, and a flow
//! that is busy is looked at once for each time that it may be silent.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use tokio::time::Instant;

use super::address::Path;

/// Something that knows when it was used last.
pub(super) trait Used {
    fn used_at(&self) -> Instant;
}

#[derive(Debug)]
pub(super) struct Table<T> {
    /// Each with the time at which it is looked at.
    flows: HashMap<Path, (Instant, T)>,
    agenda: BTreeSet<(Instant, Path)>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { flows: HashMap::new(), agenda: BTreeSet::new() }
    }
}

impl<T: Used> Table<T> {
    pub(super) fn len(&self) -> usize {
        self.flows.len()
    }

    pub(super) fn get(&self, path: &Path) -> Option<&T> {
        self.flows.get(path).map(|(_, flow)| flow)
    }

    /// Puts in a flow, in place of the one that there may be. It may be silent for as long as `patience` says.
    pub(super) fn put(&mut self, path: Path, flow: T, patience: Duration) {
        let look_at = flow.used_at() + patience;
        self.remove(&path);
        self.flows.insert(path, (look_at, flow));
        self.agenda.insert((look_at, path));
    }

    /// Takes out a flow.
    pub(super) fn remove(&mut self, path: &Path) {
        if let Some((planned, _)) = self.flows.remove(path) {
            self.agenda.remove(&(planned, *path));
        }
    }

    /// When [`sweep`](Self::sweep) may find something.
    pub(super) fn due(&self) -> Option<Instant> {
        self.agenda.first().map(|(at, _)| *at)
    }

    /// Takes out the flows that were silent for so long.
    pub(super) fn sweep(&mut self, now: Instant, patience: Duration) {
        while self.due().is_some_and(|at| at <= now) {
            self.look(|ends_at| ends_at <= now, patience);
        }
    }

    /// Takes out the flow that was silent for the longest.
    pub(super) fn evict(&mut self, patience: Duration) {
        let before = self.len();
        while let Some(planned) = self.due().filter(|_| self.len() == before) {
            self.look(|ends_at| ends_at <= planned, patience);
        }
    }

    /// Looks at the flow that is on the agenda first: it ends, or is looked at again when it would.
    fn look(&mut self, is_over: impl Fn(Instant) -> bool, patience: Duration) {
        let Some((_, path)) = self.agenda.pop_first() else { return };
        let Some((planned, flow)) = self.flows.get_mut(&path) else { return };
        let ends_at = flow.used_at() + patience;
        if is_over(ends_at) {
            self.flows.remove(&path);
        } else {
            *planned = ends_at;
            self.agenda.insert((ends_at, path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap, rc::Rc};

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    type Flow = Rc<Cell<Instant>>;

    impl Used for Flow {
        fn used_at(&self) -> Instant {
            self.get()
        }
    }

    fn path(port: u16) -> Path {
        Path { client: ([192, 0, 2, 7], port).into(), server: None }
    }

    /// Beside a map through which everything is searched.
    #[test]
    fn flows_end_in_time_and_the_most_silent_one_makes_room() {
        let (began, patience) = (Instant::now(), Duration::from_secs(10));
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut table, mut expected) = (Table::<Flow>::default(), BTreeMap::<u16, Flow>::new());
            let mut now = began;
            for _ in 0..300 {
                // No two uses are at the same time, so it is certain who was silent for the longest.
                now += Duration::from_millis(random.random_range(1..1_500));
                let port = random.random_range(0..12);
                match random.random_range(0..8) {
                    0 => {
                        let silent =
                            expected.iter().min_by_key(|(_, used)| used.get()).map(|(port, _)| *port);
                        expected.retain(|port, _| Some(*port) != silent);
                        table.evict(patience);
                    }
                    1 => {
                        table.sweep(now, patience);
                        expected.retain(|_, used| used.get() + patience > now);
                    }
                    _ => match table.get(&path(port)) {
                        Some(used) => used.set(now),
                        None => {
                            let used = Rc::new(Cell::new(now));
                            expected.insert(port, Rc::clone(&used));
                            table.put(path(port), used, patience);
                        }
                    },
                }
                let is_there = |port: u16| table.get(&path(port)).is_some();
                assert!((0..12).all(|port| is_there(port) == expected.contains_key(&port)), "seed {seed}");
                assert!((table.len(), table.agenda.len()) == (expected.len(), expected.len()), "seed {seed}");
                let first_end = expected.values().map(|used| used.get() + patience).min();
                assert!(table.due() <= first_end, "seed {seed}: an end would be missed");
            }
        }
    }
}
