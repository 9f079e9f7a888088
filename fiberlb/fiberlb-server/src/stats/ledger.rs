//! This process's counters, and the part of them that is not stored yet. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use uuid::Uuid;

use super::{StatsRecord, part};
use crate::workers::Sums;

/// Most listeners in a record: it has room for more than these.
const LISTENERS_MAX: usize = 2_000;

/// What has passed, by the listeners.
pub(super) type Passed = BTreeMap<Uuid, Sums>;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// What the counters have said last.
    seen: Passed,
    /// What is to be added to the records.
    due: Passed,
}

impl Ledger {
    /// Takes note of what the counters say now.
    pub(super) fn look(&mut self, now: Passed) {
        let seen = mem::replace(&mut self.seen, now);
        for (id, sums) in &self.seen {
            let before = seen.get(id).copied().unwrap_or_default();
            if *sums != before {
                add(&mut self.due, *id, sums.since(before));
            }
        }
        // Where nobody is served any more, nobody is inside for long.
        for (id, before) in seen {
            if before.connections_open > 0 && !self.seen.contains_key(&id) {
                self.leave(id);
            }
        }
    }

    /// Nobody is inside any more, whatever the record says.
    pub(super) fn leave(&mut self, listener: Uuid) {
        add(&mut self.due, listener, Sums::default());
    }

    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The parts whose records are to be written next.
    pub(super) fn parts(&self) -> BTreeSet<u8> {
        self.due.keys().copied().map(part).collect()
    }

    /// What is to be written now.
    pub(super) fn take(&mut self) -> Passed {
        mem::take(&mut self.due)
    }

    /// It was not written, and is due with what has passed meanwhile.
    pub(super) fn give_back(&mut self, taken: Passed) {
        for (id, later) in mem::replace(&mut self.due, taken) {
            add(&mut self.due, id, later);
        }
    }
}

fn add(passed: &mut Passed, listener: Uuid, more: Sums) {
    let sums = passed.entry(listener).or_default();
    *sums = sums.after(more);
}

impl StatsRecord {
    /// Adds what has passed at the listeners of a part. Who does not speak for the machine any more leaves it to the next process how many
    /// connections are open.
    pub(super) fn add(&mut self, own: u8, passed: &Passed, speaks: bool) {
        for (id, more) in passed.iter().filter(|(id, _)| part(**id) == own) {
            if self.listeners.len() >= LISTENERS_MAX && !self.listeners.contains_key(id) {
                continue;
            }
            let sums = self.listeners.entry(*id).or_default();
            let connections_open = if speaks { more.connections_open } else { sums.connections_open };
            *sums = sums.after(Sums { connections_open, ..*more });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(id: Uuid, connections: u64, connections_open: u64) -> Passed {
        [(id, Sums { connections, connections_open, ..Sums::default() })].into()
    }

    #[test]
    fn what_has_passed_is_due_once() {
        let (id, mut ledger) = (Uuid::now_v7(), Ledger::default());
        ledger.look(passed(id, 3, 1));
        ledger.look(passed(id, 5, 0));
        assert_eq!(ledger.parts(), [part(id)].into());
        assert_eq!(ledger.take(), passed(id, 5, 0));
        ledger.look(passed(id, 5, 0));
        assert!(!ledger.is_due());
        // It is turned off with somebody inside, and on again.
        ledger.look(passed(id, 6, 1));
        ledger.look(Passed::new());
        ledger.look(passed(id, 2, 2));
        assert_eq!(ledger.take(), passed(id, 3, 2));
    }

    #[test]
    fn what_was_not_written_is_due_again() {
        let (id, mut ledger) = (Uuid::now_v7(), Ledger::default());
        ledger.look(passed(id, 3, 1));
        let taken = ledger.take();
        ledger.look(passed(id, 4, 2));
        ledger.give_back(taken);
        assert_eq!(ledger.take(), passed(id, 4, 2));
    }

    #[test]
    fn record_takes_what_belongs_to_it_and_has_an_end() {
        let mut record = StatsRecord::default();
        let id = Uuid::now_v7();
        record.add(part(id), &passed(id, 3, 1), true);
        record.add(part(id), &passed(id, 2, 0), false);
        assert_eq!(record.listeners, passed(id, 5, 1));
        record.add((part(id) + 1) % super::super::PARTS, &passed(id, 1, 0), true);
        assert_eq!(record.listeners, passed(id, 5, 1));
        let others = (1..=3_000).map(|number| (Uuid::from_u128(number << 8), Sums::default()));
        record.add(0, &others.collect(), true);
        assert!(record.listeners.len() <= LISTENERS_MAX);
    }
}
