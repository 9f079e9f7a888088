//! Estimates the size of a region's log after a given entry, to about a mebibyte.

use std::{collections::VecDeque, ops::Range};

/// Bytes of neighbouring entries that are counted together.
const RUN_BYTES: u64 = 1 << 20;

/// The sizes of the entries of one log.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// Without a gap, up to the end of the log.
    runs: VecDeque<Run>,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    /// Index of the first entry.
    start: u64,
    bytes: u64,
}

impl Sizes {
    /// Entries of which only the sum is known.
    pub(super) fn evenly(entries: Range<u64>, bytes: u64) -> Self {
        let count = entries.end.saturating_sub(entries.start);
        let runs = (bytes / RUN_BYTES + 1).min(count);
        let start = |run: u64| entries.start + run * count / runs;
        let runs: VecDeque<Run> =
            (0..runs).map(|run| Run { start: start(run), bytes: bytes / runs }).collect();
        Self { bytes: runs.iter().map(|run| run.bytes).sum(), runs }
    }

    /// Bytes of all entries.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn push(&mut self, index: u64, bytes: usize) {
        let bytes = bytes as u64;
        self.bytes += bytes;
        match self.runs.back_mut() {
            Some(run) if run.bytes < RUN_BYTES => run.bytes += bytes,
            _ => self.runs.push_back(Run { start: index, bytes }),
        }
    }

    /// Takes back the entries from `end` on; those of a run that begins before it stay counted.
    pub(super) fn truncate(&mut self, end: u64) {
        while let Some(run) = self.runs.pop_back_if(|run| run.start >= end) {
            self.bytes -= run.bytes;
        }
    }

    /// Forgets the entries before `first`, those of a run that ends behind it excepted.
    pub(super) fn purge(&mut self, first: u64) {
        while self.runs.get(1).is_some_and(|next| next.start <= first) {
            self.bytes -= self.runs.pop_front().map_or(0, |run| run.bytes);
        }
    }

    /// Index of the first of the newest entries that have `bytes_max` together. The newest run counts as if it had.
    pub(super) fn start_of_last(&self, bytes_max: u64) -> u64 {
        let mut bytes = 0;
        let fitting = self.runs.iter().rev().take_while(|run| {
            let first = bytes == 0;
            bytes += run.bytes;
            first || bytes <= bytes_max
        });
        fitting.last().map_or(0, |run| run.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn of(entries: Range<u64>, bytes: usize) -> Sizes {
        let mut sizes = Sizes::default();
        entries.for_each(|index| sizes.push(index, bytes));
        sizes
    }

    #[test]
    fn newest_entries_are_found_by_their_bytes() {
        let large = of(10..30, 2 * MIB);
        assert_eq!(large.start_of_last(6 * RUN_BYTES), 27);
        assert_eq!(large.start_of_last(7 * RUN_BYTES), 27);
        assert_eq!(large.start_of_last(0), 29, "one is left whatever its size");
        assert_eq!(large.start_of_last(u64::MAX), 10);
        let small = of(0..10_240, 1 << 10);
        assert_eq!(small.start_of_last(3 * RUN_BYTES), 7 * 1024);
        assert_eq!(Sizes::default().start_of_last(5), 0);
    }

    #[test]
    fn what_is_purged_or_taken_back_no_longer_counts() {
        let mut sizes = of(0..20, MIB);
        sizes.purge(5);
        assert_eq!(sizes.bytes(), 15 * RUN_BYTES);
        sizes.truncate(10);
        assert_eq!(sizes.bytes(), 5 * RUN_BYTES);
        sizes.push(10, MIB);
        assert_eq!((sizes.bytes(), sizes.start_of_last(RUN_BYTES)), (6 * RUN_BYTES, 10));
        sizes.truncate(0);
        assert_eq!(sizes.bytes(), 0);
    }

    #[test]
    fn entries_of_before_the_start_count_evenly() {
        let sizes = Sizes::evenly(100..200, 10 * RUN_BYTES - 1);
        assert_eq!(sizes.start_of_last(5 * RUN_BYTES), 150);
        assert_eq!(Sizes::evenly(7..7, 1 << 30).bytes(), 0);
        assert_eq!(Sizes::evenly(7..8, 1 << 30).start_of_last(1), 7);
    }
}
