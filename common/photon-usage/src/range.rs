//! The resolutions of a history, and where their slots are in a file. The numbers are part of the file format.

use crate::slot::SLOT_BYTES;

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;

/// The size of a file that holds a full month.
pub const FILE_BYTES_MAX: u64 = Range::Month.offset() + Range::Month.slot_count() * SLOT_BYTES as u64;

/// How far back a history reaches. Longer ranges have longer steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Range {
    /// Steps of 10 seconds.
    Hour,
    /// Steps of 5 minutes.
    Day,
    /// Steps of 30 minutes.
    Week,
    /// 31 days, in steps of 2 hours.
    Month,
}

/// A range that ends at a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    range: Range,
    end_unix_s: u64,
}

impl Range {
    pub(crate) const ALL: [Self; 4] = [Self::Hour, Self::Day, Self::Week, Self::Month];

    /// Converts the APIs' `UsageRange`, in which 0 (unspecified) means an hour.
    pub fn from_api(number: i32) -> Option<Self> {
        let index = usize::try_from(number).ok()?.saturating_sub(1);
        Self::ALL.get(index).copied()
    }

    /// The duration of one slot.
    pub const fn step_s(self) -> u64 {
        match self {
            Self::Hour => 10,
            Self::Day => 300,
            Self::Week => 1_800,
            Self::Month => 2 * HOUR_S,
        }
    }

    const fn span_s(self) -> u64 {
        match self {
            Self::Hour => HOUR_S,
            Self::Day => DAY_S,
            Self::Week => 7 * DAY_S,
            Self::Month => 31 * DAY_S,
        }
    }

    /// Includes the slot that is being filled.
    pub(crate) const fn slot_count(self) -> u64 {
        self.span_s() / self.step_s() + 1
    }

    /// The position of the range's ring in a file.
    pub(crate) const fn offset(self) -> u64 {
        let previous = match self {
            Self::Hour => return 0,
            Self::Day => Self::Hour,
            Self::Week => Self::Day,
            Self::Month => Self::Week,
        };
        previous.offset() + previous.slot_count() * SLOT_BYTES as u64
    }

    /// The start of the slot that contains a time.
    pub(crate) const fn align(self, unix_s: u64) -> u64 {
        unix_s - unix_s % self.step_s()
    }

    /// The position in a file of the slot that contains a time.
    pub(crate) const fn slot_offset(self, unix_s: u64) -> u64 {
        let index = unix_s / self.step_s() % self.slot_count();
        self.offset() + index * SLOT_BYTES as u64
    }
}

impl Window {
    /// Creates the window of `range` that ends at `end_unix_s`.
    pub fn new(range: Range, end_unix_s: u64) -> Self {
        Self { range, end_unix_s }
    }

    /// The window's range.
    pub fn range(self) -> Range {
        self.range
    }

    /// The start of the first slot.
    pub fn start_unix_s(self) -> u64 {
        self.range.align(self.end_unix_s).saturating_sub(self.range.span_s())
    }

    /// The end of the window, which is within the last slot.
    pub fn end_unix_s(self) -> u64 {
        self.end_unix_s
    }

    pub(crate) fn contains(self, unix_s: u64) -> bool {
        (self.start_unix_s()..=self.end_unix_s).contains(&unix_s)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn slots_of_all_windows_fill_the_file_without_overlap() {
        let mut offsets = Vec::new();
        for range in Range::ALL {
            let window = Window::new(range, 1_800_000_123);
            let starts = (0..range.slot_count()).map(|index| window.start_unix_s() + index * range.step_s());
            offsets
                .extend(starts.filter(|start| window.contains(*start)).map(|start| range.slot_offset(start)));
        }
        let expected: BTreeSet<u64> = (0..FILE_BYTES_MAX).step_by(SLOT_BYTES).collect();
        assert_eq!(offsets.len(), expected.len());
        assert_eq!(BTreeSet::from_iter(offsets), expected);
    }

    #[test]
    fn api_range_defaults_to_an_hour() {
        let ranges = [-1, 0, 1, 4, 5].map(Range::from_api);
        assert_eq!(ranges, [None, Some(Range::Hour), Some(Range::Hour), Some(Range::Month), None]);
    }
}
