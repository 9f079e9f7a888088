//! A cache of *gaps*: ranges of `cas` keys that hold many deleted records and no live one.
//!
//! A deleted record leaves a tombstone until history is compacted, and then a RocksDB tombstone until its
//! files are compacted. A scan that had to cross many of them reports the range, and later scans seek past
//! it. The cache is local to a replica and changes no result, only the cost.
//!
//! # Invariants
//! - A gap has no live record at any revision from its `since` up to the newest stored one.
//! - A put is cut out of its gap before it is written to RocksDB.
//! - Gaps are added only under the region's writer lock. The puts that followed the reporting scan's revision
//!   are read from the history and cut out first.
//! - A change without events starts a new *epoch*. A scan neither uses nor adds gaps of another epoch.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{Engine, EngineError, NamespaceId, engine::HIST, events::Event, keys, namespace::Table};

/// The memory for gaps. With short keys, it holds about 15,000.
const BYTES_MAX: usize = 4 << 20;
/// Per-gap overhead of the map and the allocator.
const GAP_OVERHEAD_BYTES: usize = 128;
/// Further reports are dropped until the writer has taken these.
const REPORTS_MAX: usize = 16;
/// A report is dropped if more rows were added to the history since its revision, because reading them delays
/// the writer.
const HISTORY_ROWS_MAX: u64 = 16_384;

/// The `cas` keys `start..end`. Both bounds lie between records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Vec<u8>,
    /// The oldest revision at which the range is known to be empty.
    pub(crate) since: u64,
}

/// The gaps that one scan found at `revision`.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) namespace: NamespaceId,
    pub(crate) revision: u64,
    pub(crate) epoch: u64,
    pub(crate) gaps: Vec<Gap>,
}

/// The gaps of one region.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    ranges: Mutex<Ranges>,
    reports: Mutex<Vec<Report>>,
    epoch: AtomicU64,
}

/// Disjoint gaps, by their end.
#[derive(Debug, Default)]
struct Ranges {
    by_end: BTreeMap<Vec<u8>, Range>,
    bytes: usize,
}

#[derive(Debug)]
struct Range {
    start: Vec<u8>,
    since: u64,
    /// Whether a scan has added or used the gap since the last eviction.
    is_used: bool,
}

impl Gaps {
    /// A scan reads this before it takes its view of RocksDB.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Returns the first gap that ends after `position`.
    pub(crate) fn next(&self, epoch: u64, position: &[u8]) -> Option<Gap> {
        let mut ranges = lock(&self.ranges);
        let (end, range) = ranges.by_end.range_mut::<[u8], _>((Excluded(position), Unbounded)).next()?;
        range.is_used = true;
        (epoch == self.epoch()).then(|| Gap {
            start: range.start.clone(),
            end: end.clone(),
            since: range.since,
        })
    }

    /// Queues a report for [`Gaps::accept_reports`].
    pub(crate) fn report(&self, report: Report) {
        let mut reports = lock(&self.reports);
        if reports.len() < REPORTS_MAX {
            reports.push(report);
        }
    }

    /// Adds the reported gaps. The caller holds the writer lock, and `table` describes the stored state.
    pub(crate) fn accept_reports(&self, engine: &Engine, table: &Table) {
        let reports = std::mem::take(&mut *lock(&self.reports));
        for report in reports.into_iter().filter(|report| report.epoch == self.epoch()) {
            match later_puts(engine, table, &report) {
                Ok(Some(puts)) => self.add(report.gaps, &puts),
                Ok(None) => {}
                Err(error) => engine.report(&error),
            }
        }
    }

    /// Adds gaps, except for the records of the `cas` keys in `puts`. The caller holds the writer lock.
    pub(crate) fn add(&self, gaps: Vec<Gap>, puts: &[Vec<u8>]) {
        let mut ranges = lock(&self.ranges);
        gaps.into_iter().for_each(|gap| ranges.merge(gap));
        puts.iter().for_each(|row| ranges.cut_out(row));
        ranges.evict();
    }

    /// Removes the records of these `cas` keys from their gaps.
    pub(crate) fn cut_out<'a>(&self, puts: impl Iterator<Item = &'a Vec<u8>>) {
        let mut ranges = lock(&self.ranges);
        if !ranges.by_end.is_empty() {
            puts.for_each(|row| ranges.cut_out(row));
            ranges.evict();
        }
    }

    /// Call this after writing a change that has no events.
    pub(crate) fn start_epoch(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Call this after replacing the state.
    pub(crate) fn clear(&self) {
        *lock(&self.ranges) = Ranges::default();
        self.start_epoch();
    }
}

impl Ranges {
    /// Adds a gap, joined with those that it overlaps or touches.
    fn merge(&mut self, mut gap: Gap) {
        while let Some(known) = self.take_first(&gap.start, |start| start <= &gap.end[..]) {
            gap.start = gap.start.min(known.start);
            gap.end = gap.end.max(known.end);
            gap.since = gap.since.max(known.since);
        }
        self.insert(gap, true);
    }

    fn cut_out(&mut self, row: &[u8]) {
        // No bound equals a version's key, so a gap that ends at or after `row` ends after it.
        let Some(Gap { start, end, since }) = self.take_first(row, |start| start <= row) else { return };
        let prefix = keys::record_prefix(row);
        self.insert(Gap { start, end: keys::versions_first(prefix), since }, false);
        self.insert(Gap { start: keys::versions_end(prefix), end, since }, false);
    }

    /// Removes and returns the first gap that ends at or after `position`, if `accepts` its start.
    fn take_first(&mut self, position: &[u8], accepts: impl Fn(&[u8]) -> bool) -> Option<Gap> {
        let first = self.by_end.range::<[u8], _>((Included(position), Unbounded)).next();
        let end = first.filter(|(_, range)| accepts(&range.start))?.0.clone();
        let Range { start, since, .. } = self.by_end.remove(&end)?;
        self.bytes -= size(&start, &end);
        Some(Gap { start, end, since })
    }

    fn insert(&mut self, gap: Gap, is_used: bool) {
        let Gap { start, end, since } = gap;
        if start < end {
            self.bytes += size(&start, &end);
            self.by_end.insert(end, Range { start, since, is_used });
        }
    }

    /// When the cache is full, frees at least half of it, starting with the unused gaps.
    fn evict(&mut self) {
        if self.bytes <= BYTES_MAX {
            return;
        }
        let mut bytes = 0;
        self.by_end.retain(|end, range| {
            let is_retained = std::mem::take(&mut range.is_used) && bytes < BYTES_MAX / 2;
            bytes += if is_retained { size(&range.start, end) } else { 0 };
            is_retained
        });
        self.bytes = bytes;
    }
}

/// Returns a `cas` key for each put after the report's revision, or `None` if they are too many or compacted.
fn later_puts(engine: &Engine, table: &Table, report: &Report) -> Result<Option<Vec<Vec<u8>>>, EngineError> {
    let Some(info) = table.get(report.namespace) else { return Ok(None) };
    let first = report.revision + 1;
    if first < info.oldest_revision || info.revision.saturating_sub(report.revision) > HISTORY_ROWS_MAX {
        return Ok(None);
    }
    let mut puts = Vec::new();
    let options = Engine::total_order_before(keys::namespace_end(info.id));
    let mut rows = engine.db.raw_iterator_cf_opt(engine.family(HIST)?, options);
    rows.seek(keys::revision(info.id, first));
    for _ in 0..HISTORY_ROWS_MAX {
        let Some((key, row)) = rows.item() else {
            rows.status()?;
            return Ok(Some(puts));
        };
        if !keys::is_id(key) {
            let event = Event::decode(row)?;
            if event.put {
                puts.push(keys::version(info.id, &event.key, keys::revision_of(key)?, true));
            }
        }
        rows.next();
    }
    Ok(None)
}

fn size(start: &[u8], end: &[u8]) -> usize {
    start.len() + end.len() + GAP_OVERHEAD_BYTES
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMESPACE: NamespaceId = NamespaceId(1);

    fn bound(key: &str) -> Vec<u8> {
        keys::versions_start(NAMESPACE, key.as_bytes())
    }

    fn gap(start: &str, end: &str, since: u64) -> Gap {
        Gap { start: bound(start), end: bound(end), since }
    }

    #[test]
    fn touching_gaps_merge_with_the_later_revision() {
        let gaps = Gaps::default();

        gaps.add(vec![gap("a", "c", 7), gap("e", "g", 3), gap("x", "z", 9), gap("c", "f", 5)], &[]);

        assert_eq!(gaps.next(0, &bound("")), Some(gap("a", "g", 7)));
        assert_eq!(gaps.next(0, &bound("g")), Some(gap("x", "z", 9)));
    }

    #[test]
    fn scan_of_an_earlier_epoch_sees_no_gaps() {
        let gaps = Gaps::default();
        gaps.add(vec![gap("a", "c", 7)], &[]);

        gaps.start_epoch();

        assert_eq!(gaps.next(0, &bound("")), None);
    }

    #[test]
    fn puts_into_a_gap_use_bounded_memory_and_spare_used_gaps() {
        let gaps = Gaps::default();
        gaps.add(vec![gap("a", "b", 1), gap("x", "z", 1)], &[]);

        for number in 0..50_000 {
            let row = keys::version(NAMESPACE, format!("a{number:08}").as_bytes(), 2, true);
            gaps.cut_out([&row].into_iter());
            assert!(lock(&gaps.ranges).bytes <= BYTES_MAX);
        }

        assert_eq!(gaps.next(0, &bound("x")), Some(gap("x", "z", 1)));
    }
}
