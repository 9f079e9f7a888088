//! Compaction of history.
//!
//! Revisions are forgotten at once: from then on nobody can ask for them. The rows that only they needed go behind that,
//! piece by piece, so that no command holds up others for long, however much one revision did. An event names the version
//! that it superseded, which nothing behind its revision can see.
//!
//! Idempotency ids stand among the events, each behind those of its revision, and may stay when these go: a commit can be
//! sent again for longer than a busy namespace keeps its history.
//!
//! A state of format 1 forgets whole revisions in one command, and each with its id.

use flaredb_proto::v1::Forgetting;

use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, ReadError, Region, Transaction,
    engine::{CAS, HIST, IDS},
    events::Event,
    keys,
    read::namespace_in,
};

/// Rows of history that one command looks at; a leader that wants more to go asks again.
const ROWS_MAX: usize = 4_096;

impl Transaction<'_> {
    /// Forgets revisions up to and including this one. At most some thousands of rows go at once; returns the oldest
    /// revision of which anything is left, so it has to be asked again while that is not behind `revision`.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn compact(&mut self, info: &NamespaceInfo, revision: u64) -> Result<u64, EngineError> {
        self.compact_with_ids(info, revision, None)
    }

    /// As [`Transaction::compact`], with the ids of revisions up to and including `ids_revision`; `None`: there are none.
    pub(crate) fn compact_with_ids(
        &mut self,
        info: &NamespaceInfo,
        revision: u64,
        ids_revision: Option<u64>,
    ) -> Result<u64, EngineError> {
        if self.format < 2 {
            return self.compact_whole_revisions(info, revision);
        }
        self.batch.settle();
        let oldest = info.oldest_revision.max(revision.min(info.revision) + 1);
        let mut left = info.forgetting;
        if left.revision == 0 && oldest > info.oldest_revision {
            left.revision = info.oldest_revision;
        }
        let (looked_at, freed_bytes) = self.free_events(info.id, oldest, &mut left)?;
        let freed_to = if left.revision > 0 { left.revision } else { oldest };
        let ids_end = ids_revision.map_or(0, |revision| freed_to.min(revision.saturating_add(1)));
        self.free_ids(info.id, ids_end, ROWS_MAX - looked_at, &mut left)?;
        if left != info.forgetting || oldest != info.oldest_revision {
            self.batch.change(info.id, |info| {
                info.oldest_revision = oldest;
                info.forgetting = left;
                info.history_bytes = info.history_bytes.saturating_sub(freed_bytes);
            });
        }
        // Ids go behind the events, so theirs is the oldest of what is left once no events are.
        let are_ids_left = left.revision == 0 && left.ids_revision < ids_end;
        Ok(if are_ids_left { left.ids_revision } else { freed_to })
    }

    /// Frees events before revision `end` from where it was left; how many rows it has looked at, and what they took.
    fn free_events(
        &mut self,
        namespace: NamespaceId,
        end: u64,
        left: &mut Forgetting,
    ) -> Result<(usize, u64), EngineError> {
        if left.revision == 0 {
            return Ok((0, 0));
        }
        let start = keys::event(namespace, left.revision, left.position);
        let rows = self.batch.rows(HIST, &start, &keys::revision(namespace, end), ROWS_MAX)?;
        let last = rows.last().filter(|_| rows.len() == ROWS_MAX);
        (left.revision, left.position) = last.map_or(Ok((0, 0)), |(at, _)| behind(at))?;
        let (looked_at, mut bytes) = (rows.len(), 0);
        for (at, row) in rows {
            if !keys::is_id(&at) {
                let event = Event::decode(&row)?;
                bytes += event.history_bytes();
                self.free_event(namespace, at, &event)?;
            }
        }
        Ok((looked_at, bytes))
    }

    fn free_event(&mut self, namespace: NamespaceId, at: Vec<u8>, event: &Event) -> Result<(), EngineError> {
        if event.previous_version > 0 {
            let before = keys::version(namespace, &event.key, event.previous_version, true);
            self.batch.delete(CAS, before);
        }
        if !event.put {
            let tombstone = keys::version(namespace, &event.key, keys::revision_of(&at)?, false);
            self.batch.delete(CAS, tombstone);
        }
        self.batch.delete(HIST, at);
        Ok(())
    }

    /// Frees the ids of revisions before `end`, of which no events are left.
    fn free_ids(
        &mut self,
        namespace: NamespaceId,
        end: u64,
        rows_max: usize,
        left: &mut Forgetting,
    ) -> Result<(), EngineError> {
        if rows_max == 0 || left.ids_revision >= end {
            return Ok(());
        }
        let (first, behind) = (keys::revision(namespace, left.ids_revision), keys::revision(namespace, end));
        let rows = self.batch.rows(HIST, &first, &behind, rows_max)?;
        let last = rows.last().filter(|_| rows.len() == rows_max);
        left.ids_revision = last.map_or(Ok(end), |(at, _)| keys::revision_of(at).map(|last| last + 1))?;
        for (at, id) in rows.into_iter().filter(|(at, _)| keys::is_id(at)) {
            self.free_id(namespace, at, &id);
        }
        Ok(())
    }

    fn free_id(&mut self, namespace: NamespaceId, at: Vec<u8>, id: &[u8]) {
        self.batch.delete(IDS, keys::record(namespace, id));
        self.batch.delete(HIST, at);
    }

    fn compact_whole_revisions(&mut self, info: &NamespaceInfo, revision: u64) -> Result<u64, EngineError> {
        let last = revision.min(info.revision);
        if last < info.oldest_revision {
            return Ok(info.oldest_revision);
        }
        self.batch.settle();
        let (start, end) = (keys::revision(info.id, info.oldest_revision), keys::revision(info.id, last + 1));
        let rows = self.batch.rows(HIST, &start, &end, ROWS_MAX)?;
        let all = rows.len() < ROWS_MAX;
        let reached =
            if all { last } else { rows.last().map_or(Ok(last), |(key, _)| keys::revision_of(key))? - 1 };
        for (at, row) in rows {
            if keys::revision_of(&at)? > reached {
                break;
            }
            match keys::is_id(&at) {
                true => self.free_id(info.id, at, &row),
                false => self.free_event(info.id, at, &Event::decode(&row)?)?,
            }
        }
        let oldest = info.oldest_revision.max(reached + 1);
        self.batch.change(info.id, |info| info.oldest_revision = oldest);
        Ok(oldest)
    }
}

/// Stands before all that is left of history.
fn first_left(info: &NamespaceInfo) -> Vec<u8> {
    let Forgetting { revision, position, .. } = info.forgetting;
    if info.is_forgetting() {
        keys::event(info.id, revision, position)
    } else {
        keys::revision(info.id, info.oldest_revision)
    }
}

/// Revision and position of the first row that may stand behind this one.
fn behind(at: &[u8]) -> Result<(u64, u32), EngineError> {
    let (revision, position) = (keys::revision_of(at)?, keys::position_of(at)?);
    Ok(position.checked_add(1).map_or((revision + 1, 0), |position| (revision, position)))
}

impl Region {
    /// The revision up to which (inclusive) the oldest history takes `bytes` or more; the one before the newest, if it
    /// takes less. What is forgotten already and still there counts as well: its bytes will go by themselves.
    ///
    /// # Errors
    /// When the namespace is gone or the state cannot be read.
    pub fn history_up_to(&self, namespace: NamespaceId, bytes: u64) -> Result<u64, ReadError> {
        self.whole(|| {
            let view = self.engine().db.snapshot();
            let info = namespace_in(&view, self, namespace)?;
            let end = keys::revision(namespace, info.revision);
            let mut options = Engine::in_order_before(end);
            options.fill_cache(false);
            let mut rows = view.raw_iterator_cf_opt(self.engine().family(HIST)?, options);
            rows.seek(first_left(&info));
            let (mut reached, mut found) = (0, 0);
            while let Some((at, row)) = rows.item() {
                let revision = keys::revision_of(at)?;
                if revision > reached && found >= bytes {
                    return Ok(reached);
                }
                reached = revision;
                found += if keys::is_id(at) { 0 } else { Event::decode(row)?.history_bytes() };
                rows.next();
            }
            rows.status()?;
            Ok(info.revision.saturating_sub(1))
        })
    }
}
