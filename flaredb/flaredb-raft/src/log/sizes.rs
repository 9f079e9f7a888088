//! Estimates the size of a region's log after a given entry, to about a mebibyte.

use std::{collections::VecDeque, ops::Range};

/// Consecutive entries are tracked in runs of about this size.
const RUN_BYTES: u64 = 1 << 20;

/// The sizes of the entries of one log.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// Contiguous runs up to the end of the log.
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
    /// Creates an estimate that spreads the total `bytes` evenly over `entries`.
    pub(super) fn from_total(entries: Range<u64>, bytes: u64) -> Self {
        let count = entries.end.saturating_sub(entries.start);
        let run_count = (bytes / RUN_BYTES + 1).min(count);
        let start = |run: u64| entries.start + run * count / run_count;
        let runs: VecDeque<Run> =
            (0..run_count).map(|run| Run { start: start(run), bytes: bytes / run_count }).collect();
        Self { bytes: runs.iter().map(|run| run.bytes).sum(), runs }
    }

    /// Returns the total size of all entries.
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

    /// Removes the entries from `end` on. A run that starts before `end` is still counted in full.
    pub(super) fn truncate(&mut self, end: u64) {
        while let Some(run) = self.runs.pop_back_if(|run| run.start >= end) {
            self.bytes -= run.bytes;
        }
    }

    /// Removes the entries before `first`. A run that extends past `first` is still counted in full.
    pub(super) fn purge(&mut self, first: u64) {
        while self.runs.get(1).is_some_and(|next| next.start <= first) {
            self.bytes -= self.runs.pop_front().map_or(0, |run| run.bytes);
        }
    }

    /// Returns the first index of the longest suffix that fits in `bytes_max`. The newest run is always
    /// included.
    pub(super) fn suffix_start(&self, bytes_max: u64) -> u64 {
        let mut bytes = 0;
        let suffix = self.runs.iter().rev().take_while(|run| {
            let is_newest = bytes == 0;
            bytes += run.bytes;
            is_newest || bytes <= bytes_max
        });
        suffix.last().map_or(0, |run| run.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn uniform_sizes(entries: Range<u64>, bytes: usize) -> Sizes {
        let mut sizes = Sizes::default();
        entries.for_each(|index| sizes.push(index, bytes));
        sizes
    }

    #[test]
    fn suffix_start_respects_byte_limit() {
        let large = uniform_sizes(10..30, 2 * MIB);
        assert_eq!(large.suffix_start(6 * RUN_BYTES), 27);
        assert_eq!(large.suffix_start(7 * RUN_BYTES), 27);
        assert_eq!(large.suffix_start(0), 29, "the newest entry is always retained");
        assert_eq!(large.suffix_start(u64::MAX), 10);
        let small = uniform_sizes(0..10_240, 1 << 10);
        assert_eq!(small.suffix_start(3 * RUN_BYTES), 7 * 1024);
        assert_eq!(Sizes::default().suffix_start(5), 0);
    }

    #[test]
    fn purged_and_truncated_entries_are_not_counted() {
        let mut sizes = uniform_sizes(0..20, MIB);
        sizes.purge(5);
        assert_eq!(sizes.bytes(), 15 * RUN_BYTES);
        sizes.truncate(10);
        assert_eq!(sizes.bytes(), 5 * RUN_BYTES);
        sizes.push(10, MIB);
        assert_eq!((sizes.bytes(), sizes.suffix_start(RUN_BYTES)), (6 * RUN_BYTES, 10));
        sizes.truncate(0);
        assert_eq!(sizes.bytes(), 0);
    }

    #[test]
    fn total_size_is_spread_evenly() {
        let sizes = Sizes::from_total(100..200, 10 * RUN_BYTES - 1);
        assert_eq!(sizes.suffix_start(5 * RUN_BYTES), 150);
        assert_eq!(Sizes::from_total(7..7, 1 << 30).bytes(), 0);
        assert_eq!(Sizes::from_total(7..8, 1 << 30).suffix_start(1), 7);
    }
}
