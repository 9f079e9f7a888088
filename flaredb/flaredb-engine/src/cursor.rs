//! Walks the stored records of a key range at one revision.
//!
//! Each key resolves to its newest version at or below that revision. Versions are stored newest first, and
//! long runs of unwanted versions are skipped with a seek. A walk that meets many deleted records in a row
//! consults the region's [`Gaps`]; other walks never touch them.

use std::ops::ControlFlow::{Break, Continue};

use rocksdb::{DBRawIterator, ErrorKind};

use crate::{
    Engine, EngineError, NamespaceId, RecordView, Span,
    engine::CAS,
    gaps::{Gap, Gaps},
    keys,
    visit::SeekingVisitor,
};

/// The number of `next` calls to try before a seek, which costs about as much.
const STEPS_MAX: usize = 8;
/// A walk looks for a gap after this many absent records in a row.
const ABSENT_RECORDS_MAX: usize = 32;
/// A walk also looks for a gap when RocksDB has to skip this many of its own entries in one step.
const SKIPPED_ENTRIES_MAX: u64 = 128;

/// A walk over one span.
pub(crate) struct RecordCursor<'a> {
    pub(crate) engine: &'a Engine,
    /// `None` for the writer, whose view cannot change.
    pub(crate) view: Option<&'a rocksdb::Snapshot<'a>>,
    /// The gaps to use, and their epoch before the view was taken.
    pub(crate) gaps: Option<(&'a Gaps, u64)>,
    pub(crate) namespace: NamespaceId,
    pub(crate) span: &'a Span,
    pub(crate) revision: u64,
    /// The namespace's oldest revision with events. Earlier deletions may have left no tombstone.
    pub(crate) oldest_revision: u64,
}

impl<'a> RecordCursor<'a> {
    /// Calls `visitor` for each record. Returns the gaps that were not known yet.
    pub(crate) fn visit(&self, visitor: &mut SeekingVisitor<'_>) -> Result<Vec<Gap>, EngineError> {
        let end = self.span.end.as_ref().map(|end| keys::versions_start(self.namespace, end));
        let end = end.unwrap_or_else(|| keys::namespace_end(self.namespace));
        let mut new_gaps = Vec::new();
        let mut rows = self.open(end.clone(), SKIPPED_ENTRIES_MAX)?;
        let mut position = keys::versions_start(self.namespace, &self.span.start);
        while position < end {
            let rows_after_gap;
            let item = match rows.find(&position, ABSENT_RECORDS_MAX)? {
                Found::Record => rows.iterator.item(),
                Found::End => None,
                Found::Stalled => {
                    rows_after_gap = self.cross_gap(&position, &end, &mut new_gaps)?;
                    rows_after_gap.as_ref().and_then(|rows| rows.iterator.item())
                }
            };
            let Some((row, value)) = item else { break };
            let key = keys::record_key(row)?;
            let (version, _) = keys::version_of(row)?;
            position = match visitor(RecordView { key: &key, value, version }) {
                Break(()) => break,
                Continue(None) => keys::versions_end(keys::record_prefix(row)),
                Continue(Some(key)) => keys::versions_start(self.namespace, &key),
            };
        }
        Ok(new_gaps)
    }

    /// Finds the first record in `start..end`, reading only what lies between the known gaps.
    fn cross_gap(
        &self,
        start: &[u8],
        end: &[u8],
        new_gaps: &mut Vec<Gap>,
    ) -> Result<Option<Rows<'a>>, EngineError> {
        let mut position = start.to_vec();
        let mut since = self.oldest_revision.saturating_sub(1);
        let mut known_end = position.clone();
        let mut found = None;
        let mut first_later_write = None;
        while found.is_none() && position[..] < *end {
            let limit = match self.gaps.and_then(|(gaps, epoch)| gaps.next(epoch, &position)) {
                Some(gap) if gap.since > self.revision => gap.end,
                Some(gap) if gap.start > position => gap.start,
                Some(gap) => {
                    if position == start {
                        known_end.clone_from(&gap.end);
                    }
                    since = since.max(gap.since);
                    position = gap.end;
                    continue;
                }
                None => end.to_vec(),
            };
            // The bound keeps RocksDB from running into the tombstones of the next gap.
            let limit = limit.min(end.to_vec());
            let mut rows = self.open(limit.clone(), 0)?;
            let has_record = rows.find(&position, usize::MAX)? == Found::Record;
            since = since.max(rows.newest_deletion);
            first_later_write = first_later_write.or_else(|| rows.first_later_write.take());
            let row = rows.iterator.key().filter(|_| has_record);
            position = row.map_or(limit, |row| keys::versions_first(keys::record_prefix(row)));
            found = has_record.then_some(rows);
        }
        // An import may have stored a later version without an event, so a gap never includes one.
        let gap_end = first_later_write.unwrap_or(position);
        if gap_end > known_end {
            new_gaps.push(Gap { start: start.to_vec(), end: gap_end, since });
        }
        Ok(found)
    }

    /// Opens the rows before `end`. A `skipped_max` of 0 means no limit.
    fn open(&self, end: Vec<u8>, skipped_max: u64) -> Result<Rows<'a>, EngineError> {
        let mut options = Engine::total_order_before(end);
        options.set_max_skippable_internal_keys(skipped_max);
        // An explicit revision suggests a later page of a long scan, which would evict hot blocks.
        options.fill_cache(self.span.revision.is_none());
        let family = self.engine.family(CAS)?;
        let iterator = match self.view {
            Some(view) => view.raw_iterator_cf_opt(family, options),
            None => self.engine.db.raw_iterator_cf_opt(family, options),
        };
        Ok(Rows {
            iterator,
            revision: self.revision,
            needs_seek: true,
            newest_deletion: 0,
            first_later_write: None,
        })
    }
}

/// The result of [`Rows::find`].
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// The iterator is at the record's visible version.
    Record,
    End,
    /// A limit on skipped records or entries was reached.
    Stalled,
}

/// An iterator over `cas` rows.
struct Rows<'a> {
    iterator: DBRawIterator<'a>,
    revision: u64,
    needs_seek: bool,
    /// The highest version of the tombstones that were skipped.
    newest_deletion: u64,
    /// The start of the first record that was seen to have a version after the revision.
    first_later_write: Option<Vec<u8>>,
}

impl Rows<'_> {
    /// Moves to the first record at or after `start` that exists at the revision.
    fn find(&mut self, start: &[u8], absent_max: usize) -> Result<Found, EngineError> {
        match std::mem::take(&mut self.needs_seek) {
            true => self.iterator.seek(start),
            false => self.advance_to(start),
        }
        for _ in 0..absent_max {
            let Some(row) = self.iterator.key() else {
                if self.has_skipped_too_much() {
                    break;
                }
                self.iterator.status()?;
                return Ok(Found::End);
            };
            let prefix = keys::record_prefix(row);
            let target = match keys::version_of(row)? {
                (version, _) if version > self.revision => {
                    self.first_later_write.get_or_insert_with(|| keys::versions_first(prefix));
                    keys::versions_from(prefix, self.revision)
                }
                (_, true) => return Ok(Found::Record),
                (version, false) => {
                    self.newest_deletion = self.newest_deletion.max(version);
                    keys::versions_end(prefix)
                }
            };
            self.advance_to(&target);
        }
        self.needs_seek = true;
        Ok(Found::Stalled)
    }

    /// Advances to the first row at or after `target`.
    fn advance_to(&mut self, target: &[u8]) {
        for _ in 0..STEPS_MAX {
            match self.iterator.key() {
                Some(row) if row < target => self.iterator.next(),
                // The skipped entries may be compacted versions of one record, which a seek avoids.
                None if self.has_skipped_too_much() => break,
                _ => return,
            }
        }
        self.iterator.seek(target);
    }

    fn has_skipped_too_much(&self) -> bool {
        self.iterator.status().is_err_and(|error| error.kind() == ErrorKind::Incomplete)
    }
}
