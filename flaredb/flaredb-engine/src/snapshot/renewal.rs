//! Adapts a saved snapshot for the cluster that is restored from it.
//!
//! The cluster that it was saved from has gone on, and its clients know versions and positions that it gave out since. None
//! of those may ever mean something else. So each Strong namespace goes on at a revision that the old cluster cannot have
//! reached, and its history begins there: a version from the lost stretch equals no version any more, and whoever follows
//! the records from there, or from before, is told to read them anew.
//!
//! Restoring the same backup twice must not give out the same revisions either, so they are taken from the time. This is
//! done to the rows before they are proposed: no replica has a clock, and each takes the same rows.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use flaredb_proto::{
    limits::REVISION_GAP,
    v1::{Forgetting, NamespaceMode, r#move::State},
};

use super::{Row, put_row, rows};
use crate::{
    EngineError, NamespaceInfo, RegionId,
    counters::Counters,
    engine::{CAS, FAMILIES, HIST, META},
    format, keys,
    region::{counters_key, format_key, is_namespace, meta_of_snapshot},
};

/// More revisions than any namespace makes in a millisecond, for as long as a cluster lives.
const REVISIONS_PER_MS: u64 = 1 << 10;
/// Revisions stay within what JSON's numbers hold exactly, also if a clock is centuries ahead.
const NOW_MS_MAX: u64 = 1 << 43;

/// Renews the chunks of a saved snapshot, in order.
#[derive(Debug)]
pub struct Renewal {
    /// No namespace of the cluster has had a larger revision.
    known: u64,
    now_ms: u64,
    /// Of the cluster's state.
    format: u32,
    /// What the rows of the last record begin with.
    record: Vec<u8>,
}

impl Renewal {
    /// For a region that has had revisions up to `known` and whose state has this [`mod@format`], at a time in milliseconds
    /// since 1970.
    pub fn new(known: u64, format: u32, now_ms: u64) -> Self {
        Self { known, now_ms: now_ms.min(NOW_MS_MAX), format, record: Vec::new() }
    }

    /// The rows of the next chunk, as they go into the cluster.
    ///
    /// # Errors
    /// When the chunk is damaged, or its rows are written as the cluster does not know them yet.
    pub fn rows(&mut self, chunk: &[u8]) -> Result<Bytes, EngineError> {
        let mut renewed = BytesMut::with_capacity(chunk.len());
        for row in rows(chunk) {
            let row = row?;
            if let Some(value) = self.renew(&row)? {
                let family = FAMILIES.iter().position(|name| *name == row.family);
                let family = family.and_then(|family| u8::try_from(family).ok()).unwrap_or(u8::MAX);
                put_row(&mut renewed, family, row.key, &value)?;
            }
        }
        Ok(renewed.freeze())
    }

    /// A row's value; `None`: the row stays behind.
    fn renew<'a>(&mut self, row: &Row<'a>) -> Result<Option<Cow<'a, [u8]>>, EngineError> {
        Ok(match row.family {
            META => self.renew_meta(row)?,
            CAS => self.is_a_record(row.key)?.then_some(row.value.into()),
            // Whoever does not know what became of a commit may send it again.
            HIST => keys::is_id(row.key).then_some(row.value.into()),
            _ => Some(row.value.into()),
        })
    }

    fn renew_meta<'a>(&self, row: &Row<'a>) -> Result<Option<Cow<'a, [u8]>>, EngineError> {
        const ANY: RegionId = RegionId(0);
        let key = meta_of_snapshot(ANY, row.key)?;
        if key == format_key(ANY) {
            // The cluster has one of its own, and a replica of the first version does not know such rows.
            return format::takes(self.format, row.value).map(|()| None);
        }
        if key == counters_key(ANY) {
            let Counters { last_id, revision, .. } = Counters::decode(row.value)?;
            let renewed = Counters { last_id, revision: self.next(revision), restoring: Vec::new() };
            return Ok(Some(renewed.encode().into()));
        }
        if !is_namespace(ANY, &key) {
            return Ok(Some(row.value.into()));
        }
        let mut info = NamespaceInfo::decode(row.value)?;
        // What is on its way keeps the revisions of the store that it comes from, and what has gone makes none.
        let is_here = info.moving.as_ref().is_none_or(|moving| moving.state() == State::Here);
        if info.mode == NamespaceMode::Strong && is_here {
            info.revision = self.next(info.revision);
        }
        info.oldest_revision = info.revision.saturating_add(1);
        info.history_bytes = 0;
        info.forgetting = Forgetting::default();
        Ok(Some(info.encode().into()))
    }

    /// Whether a row is the newest version of a record that is there. Newer versions come first.
    fn is_a_record(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let record = keys::record_part(key);
        if record == self.record {
            return Ok(false);
        }
        record.clone_into(&mut self.record);
        Ok(keys::version_of(key)?.1)
    }

    /// Where to go on behind `revision`. A clock that is behind the backup's does not tell how far that is, but still tells
    /// one restore from another.
    fn next(&self, revision: u64) -> u64 {
        let known = self.known.max(revision);
        let by_clock = self.now_ms * REVISIONS_PER_MS;
        if by_clock > known { by_clock } else { known.saturating_add(REVISION_GAP + by_clock % REVISION_GAP) }
    }
}
