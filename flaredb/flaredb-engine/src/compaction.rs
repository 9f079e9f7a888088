//! Compaction of history.
//!
//! Compacted revisions become unreadable immediately. Their rows are then deleted incrementally, so that no
//! command blocks others for long, however large a revision was. Each event names the version it superseded,
//! which no later revision can see.
//!
//! An idempotency id is stored after its revision's events and may outlive them, because a commit can be
//! retried for longer than a busy namespace retains history.
//!
//! Format 1 deletes only whole revisions in each command, together with their ids.

use bytes::Bytes;
use flaredb_proto::v1::Forgetting;

use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, ReadError, Region, Transaction,
    engine::{CAS, HIST, IDS},
    events::Event,
    keys,
    read::namespace_in,
};

/// Maximum history rows processed per command. The leader proposes another command for the rest.
const ROWS_MAX: usize = 4_096;
/// Fewer rows are deleted one by one, because every range tombstone slows down reads of the history.
const RANGE_DELETE_ROWS_MIN: usize = 1_024;

impl Transaction<'_> {
    /// Compacts history up to and including `revision`, deleting at most a few thousand rows per call.
    ///
    /// Returns the oldest revision that still has rows. Call again until that is greater than `revision`.
    pub fn compact(&mut self, info: &NamespaceInfo, revision: u64) -> Result<u64, EngineError> {
        self.compact_with_ids(info, revision, None)
    }

    /// Like [`Transaction::compact`], but also deletes idempotency ids up to and including `ids_revision`.
    /// Pass `None` if the namespace has no ids.
    pub(crate) fn compact_with_ids(
        &mut self,
        info: &NamespaceInfo,
        revision: u64,
        ids_revision: Option<u64>,
    ) -> Result<u64, EngineError> {
        if self.format < 2 {
            return self.compact_whole_revisions(info, revision);
        }
        self.batch.move_to_overlays();
        let oldest = info.oldest_revision.max(revision.min(info.revision) + 1);
        let mut cursor = info.compaction_cursor;
        if cursor.revision == 0 && oldest > info.oldest_revision {
            cursor.revision = info.oldest_revision;
        }
        let (rows_scanned, freed_bytes) = self.free_events(info.id, oldest, &mut cursor)?;
        let freed_to = if cursor.revision > 0 { cursor.revision } else { oldest };
        let ids_end = ids_revision.map_or(0, |revision| freed_to.min(revision.saturating_add(1)));
        self.free_ids(info.id, ids_end, ROWS_MAX - rows_scanned, &mut cursor)?;
        if cursor != info.compaction_cursor || oldest != info.oldest_revision {
            self.batch.change(info.id, |info| {
                info.oldest_revision = oldest;
                info.compaction_cursor = cursor;
                info.history_bytes = info.history_bytes.saturating_sub(freed_bytes);
            });
        }
        // Ids are deleted after events, so they determine the result only once the events are gone.
        let ids_remain = cursor.revision == 0 && cursor.ids_revision < ids_end;
        Ok(if ids_remain { cursor.ids_revision } else { freed_to })
    }

    /// Deletes events from `cursor` up to revision `end`, exclusive. Returns the rows scanned and the bytes
    /// freed.
    fn free_events(
        &mut self,
        namespace: NamespaceId,
        end: u64,
        cursor: &mut Forgetting,
    ) -> Result<(usize, u64), EngineError> {
        if cursor.revision == 0 {
            return Ok((0, 0));
        }
        let start = keys::event(namespace, cursor.revision, cursor.position);
        let rows = self.batch.rows(HIST, &start, &keys::revision(namespace, end), ROWS_MAX)?;
        let last = rows.last().filter(|_| rows.len() == ROWS_MAX);
        (cursor.revision, cursor.position) =
            last.map_or(Ok((0, 0)), |(row_key, _)| next_position(row_key))?;
        let rows_scanned = rows.len();
        if !rows.iter().any(|(row_key, _)| keys::is_id(row_key)) {
            self.mark_emptied(&rows);
        }
        let mut bytes = 0;
        for (row_key, row) in rows {
            if !keys::is_id(&row_key) {
                let event = Event::decode(&row)?;
                bytes += event.history_bytes();
                self.free_event(namespace, row_key, &event)?;
            }
        }
        Ok((rows_scanned, bytes))
    }

    fn free_event(
        &mut self,
        namespace: NamespaceId,
        row_key: Vec<u8>,
        event: &Event,
    ) -> Result<(), EngineError> {
        if event.previous_version > 0 {
            let superseded_key = keys::version(namespace, &event.key, event.previous_version, true);
            self.batch.delete(CAS, superseded_key);
        }
        if !event.put {
            let tombstone = keys::version(namespace, &event.key, keys::revision_of(&row_key)?, false);
            self.batch.delete(CAS, tombstone);
        }
        self.batch.delete(HIST, row_key);
        Ok(())
    }

    /// Deletes the ids of revisions before `end`, whose events must already be deleted.
    fn free_ids(
        &mut self,
        namespace: NamespaceId,
        end: u64,
        rows_max: usize,
        cursor: &mut Forgetting,
    ) -> Result<(), EngineError> {
        if rows_max == 0 || cursor.ids_revision >= end {
            return Ok(());
        }
        let start_key = keys::revision(namespace, cursor.ids_revision);
        let end_key = keys::revision(namespace, end);
        let rows = self.batch.rows(HIST, &start_key, &end_key, rows_max)?;
        let last = rows.last().filter(|_| rows.len() == rows_max);
        cursor.ids_revision =
            last.map_or(Ok(end), |(row_key, _)| keys::revision_of(row_key).map(|last| last + 1))?;
        if rows.iter().all(|(row_key, _)| keys::is_id(row_key)) {
            self.mark_emptied(&rows);
        }
        for (row_key, id) in rows.into_iter().filter(|(row_key, _)| keys::is_id(row_key)) {
            self.free_id(namespace, row_key, &id);
        }
        Ok(())
    }

    /// Prepares the deletion of all of these consecutive `hist` rows.
    fn mark_emptied(&mut self, rows: &[(Vec<u8>, Bytes)]) {
        if let [(first, _), .., (last, _)] = rows
            && rows.len() >= RANGE_DELETE_ROWS_MIN
        {
            self.batch.mark_history_emptied(first.clone()..[last, &[0][..]].concat());
        }
    }

    fn free_id(&mut self, namespace: NamespaceId, row_key: Vec<u8>, id: &[u8]) {
        self.batch.delete(IDS, keys::record(namespace, id));
        self.batch.delete(HIST, row_key);
    }

    fn compact_whole_revisions(&mut self, info: &NamespaceInfo, revision: u64) -> Result<u64, EngineError> {
        let last = revision.min(info.revision);
        if last < info.oldest_revision {
            return Ok(info.oldest_revision);
        }
        self.batch.move_to_overlays();
        let start = keys::revision(info.id, info.oldest_revision);
        let end = keys::revision(info.id, last + 1);
        let rows = self.batch.rows(HIST, &start, &end, ROWS_MAX)?;
        let is_complete = rows.len() < ROWS_MAX;
        let last_revision = match rows.last() {
            Some((key, _)) if !is_complete => keys::revision_of(key)? - 1,
            _ => last,
        };
        for (row_key, row) in rows {
            if keys::revision_of(&row_key)? > last_revision {
                break;
            }
            match keys::is_id(&row_key) {
                true => self.free_id(info.id, row_key, &row),
                false => self.free_event(info.id, row_key, &Event::decode(&row)?)?,
            }
        }
        let oldest = info.oldest_revision.max(last_revision + 1);
        self.batch.change(info.id, |info| info.oldest_revision = oldest);
        Ok(oldest)
    }
}

/// Returns a lower bound for the keys of the remaining events.
fn history_start_key(info: &NamespaceInfo) -> Vec<u8> {
    let Forgetting { revision, position, .. } = info.compaction_cursor;
    if info.is_compacting() {
        keys::event(info.id, revision, position)
    } else {
        keys::revision(info.id, info.oldest_revision)
    }
}

/// Returns the revision and position that follow this event key.
fn next_position(row_key: &[u8]) -> Result<(u64, u32), EngineError> {
    let revision = keys::revision_of(row_key)?;
    let position = keys::position_of(row_key)?;
    Ok(position.checked_add(1).map_or((revision + 1, 0), |position| (revision, position)))
}

impl Region {
    /// Returns the revision to compact up to, inclusive, in order to free at least `bytes` of history. If the
    /// history is smaller, returns the revision before the newest. Rows that are compacted but not yet
    /// deleted count too, since they will be freed anyway.
    ///
    /// # Errors
    /// If the namespace does not exist or the state cannot be read.
    pub fn history_up_to(&self, namespace: NamespaceId, bytes: u64) -> Result<u64, ReadError> {
        self.guarded_read(|| {
            let view = self.engine().db.snapshot();
            let info = namespace_in(&view, self, namespace)?;
            let end = keys::revision(namespace, info.revision);
            let mut options = Engine::total_order_before(end);
            options.fill_cache(false);
            let mut rows = view.raw_iterator_cf_opt(self.engine().family(HIST)?, options);
            rows.seek(history_start_key(&info));
            let mut last_revision = 0;
            let mut total_bytes = 0;
            while let Some((row_key, row)) = rows.item() {
                let revision = keys::revision_of(row_key)?;
                if revision > last_revision && total_bytes >= bytes {
                    return Ok(last_revision);
                }
                last_revision = revision;
                total_bytes += if keys::is_id(row_key) { 0 } else { Event::decode(row)?.history_bytes() };
                rows.next();
            }
            rows.status()?;
            Ok(info.revision.saturating_sub(1))
        })
    }
}
