//! A timer queue that counts only the time in which the process was running.
//!
//! A paused process resumes with all timers expired and the acks it was waiting for still unread, so it would
//! consider every probed node dead. To prevent that, when the next timer is far overdue, all timers are
//! postponed by that delay plus a grace period for reading queued packets.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    time::Duration,
};

#[derive(Debug)]
struct Entry<T> {
    due: Duration,
    sequence: u64,
    event: T,
}

/// Timers ordered by deadline. Times are monotonic, from an arbitrary origin.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    heap: BinaryHeap<Reverse<Entry<T>>>,
    next_sequence: u64,
    /// Total time excluded because of stalls.
    stalled: Duration,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), next_sequence: 0, stalled: Duration::ZERO }
    }
}

impl<T> Timers<T> {
    /// Returns `now` minus the time spent stalled.
    pub(crate) fn active_time(&self, now: Duration) -> Duration {
        now.saturating_sub(self.stalled)
    }

    pub(crate) fn schedule(&mut self, now: Duration, delay: Duration, event: T) {
        let due = self.active_time(now).saturating_add(delay);
        self.heap.push(Reverse(Entry { due, sequence: self.next_sequence, event }));
        self.next_sequence += 1;
    }

    /// When the next event is due.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.heap.peek().map(|Reverse(entry)| entry.due.saturating_add(self.stalled))
    }

    /// Takes the next event that is due.
    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<T> {
        if self.next_at()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry.event)
    }

    /// If the next timer is overdue by more than `tolerance`, postpones all timers so that it fires after
    /// `grace`, and returns how overdue it was.
    pub(crate) fn detect_stall(
        &mut self,
        now: Duration,
        tolerance: Duration,
        grace: Duration,
    ) -> Option<Duration> {
        let overdue = now.saturating_sub(self.next_at()?);
        if overdue <= tolerance {
            return None;
        }
        self.stalled += overdue + grace;
        Some(overdue)
    }
}

impl<T> Entry<T> {
    fn key(&self) -> (Duration, u64) {
        (self.due, self.sequence)
    }
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl<T> Eq for Entry<T> {}

impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Entry<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn timers_fire_by_deadline_then_insertion_order() {
        let mut timers = Timers::default();
        timers.schedule(ms(0), ms(20), 'c');
        timers.schedule(ms(0), ms(10), 'a');
        timers.schedule(ms(5), ms(5), 'b');
        assert_eq!(timers.pop_due(ms(9)), None);
        assert_eq!(
            [timers.pop_due(ms(10)), timers.pop_due(ms(10)), timers.pop_due(ms(10))],
            [Some('a'), Some('b'), None]
        );
        assert_eq!(timers.next_at(), Some(ms(20)));
    }

    #[test]
    fn stall_postpones_timers() {
        let mut timers = Timers::default();
        timers.schedule(ms(0), ms(100), "tick");
        timers.schedule(ms(0), ms(500), "suspect is down");
        assert_eq!(timers.detect_stall(ms(150), ms(80), ms(80)), None);
        assert_eq!(timers.detect_stall(ms(5100), ms(80), ms(80)), Some(ms(5000)));
        assert_eq!(timers.pop_due(ms(5100)), None, "no timer fires during the grace period");
        assert_eq!(timers.pop_due(ms(5180)), Some("tick"));
        assert_eq!(timers.next_at(), Some(ms(5580)));
        timers.schedule(ms(5180), ms(100), "tock");
        assert_eq!(timers.next_at(), Some(ms(5280)));
    }
}
