//! Adapts a saved snapshot for the cluster that is restored from it.
//!
//! The source cluster kept running after the backup, and its clients hold versions and revisions that it
//! issued since. Those must never be reused. So each Strong namespace resumes at a revision that the source
//! cluster cannot have reached, and its history starts there. A version from the lost period then matches no
//! record, and watchers at older revisions must reload.
//!
//! Restoring one backup twice must not reuse revisions either, so they are derived from the time. The rows
//! are rewritten before they are proposed, because `apply` cannot read a clock and all replicas must get the
//! same rows.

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
    region::{counters_key, format_key, is_namespace, remap_meta_key},
};

/// Exceeds any namespace's average write rate over the lifetime of a cluster.
const REVISIONS_PER_MS: u64 = 1 << 10;
/// Keeps revisions exactly representable as JSON numbers, even if the clock is centuries ahead.
const NOW_MS_MAX: u64 = 1 << 43;

/// Rewrites a saved snapshot for restoring: advances revisions and drops history. Chunks must be passed in
/// order.
#[derive(Debug)]
pub struct Renewal {
    /// The highest revision that the target cluster has used.
    last_revision: u64,
    now_ms: u64,
    /// The target cluster's state format.
    format: u32,
    /// The key prefix of the last record seen.
    last_record: Vec<u8>,
}

impl Renewal {
    /// Takes the target region's highest revision and [`mod@format`], and the current Unix time in
    /// milliseconds.
    pub fn new(last_revision: u64, format: u32, now_ms: u64) -> Self {
        Self { last_revision, now_ms: now_ms.min(NOW_MS_MAX), format, last_record: Vec::new() }
    }

    /// Rewrites the next chunk.
    ///
    /// # Errors
    /// If the chunk is corrupt, or its format is too new for the cluster.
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

    /// Returns the row's new value, or `None` to drop the row.
    fn renew<'a>(&mut self, row: &Row<'a>) -> Result<Option<Cow<'a, [u8]>>, EngineError> {
        Ok(match row.family {
            META => self.renew_meta(row)?,
            CAS => self.is_live_version(row.key)?.then_some(row.value.into()),
            // Keep idempotency ids, because clients may retry commits with an unknown outcome.
            HIST => keys::is_id(row.key).then_some(row.value.into()),
            _ => Some(row.value.into()),
        })
    }

    fn renew_meta<'a>(&self, row: &Row<'a>) -> Result<Option<Cow<'a, [u8]>>, EngineError> {
        const ANY_REGION: RegionId = RegionId(0);
        let key = remap_meta_key(ANY_REGION, row.key)?;
        if key == format_key(ANY_REGION) {
            // Drop the row: the cluster has its own format, and format 1 releases reject it.
            return format::check_restorable(self.format, row.value).map(|()| None);
        }
        if key == counters_key(ANY_REGION) {
            let Counters { last_id, revision, .. } = Counters::decode(row.value)?;
            let renewed =
                Counters { last_id, revision: self.resume_revision(revision), restore_id: Vec::new() };
            return Ok(Some(renewed.encode().into()));
        }
        if !is_namespace(ANY_REGION, &key) {
            return Ok(Some(row.value.into()));
        }
        let mut info = NamespaceInfo::decode(row.value)?;
        if info.expiring_records() > 0 && self.format < format::EXPIRY {
            return Err(EngineError::NewerSnapshot { saved: format::EXPIRY, own: self.format });
        }
        // The expiry clock resumes where it stood. A timer that has kept running must not advance it.
        info.expiry.timer = 0;
        // A namespace that is migrating in keeps its source's revisions, and one that migrated out creates
        // none.
        let is_here = info.moving.as_ref().is_none_or(|migration| migration.state() == State::Here);
        if info.mode == NamespaceMode::Strong && is_here {
            info.revision = self.resume_revision(info.revision);
        }
        info.oldest_revision = info.revision.saturating_add(1);
        info.history_bytes = 0;
        info.compaction_cursor = Forgetting::default();
        Ok(Some(info.encode().into()))
    }

    /// Whether `key` is the newest version of a live record. Relies on newer versions sorting first.
    fn is_live_version(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let record = keys::record_prefix(key);
        if record == self.last_record {
            return Ok(false);
        }
        record.clone_into(&mut self.last_record);
        Ok(keys::version_of(key)?.1)
    }

    /// Returns the revision to resume at, above `revision`. If the clock is behind the backup, it cannot
    /// provide the revision, but still makes each restore's revision distinct.
    fn resume_revision(&self, revision: u64) -> u64 {
        let last_revision = self.last_revision.max(revision);
        let clock_revision = self.now_ms * REVISIONS_PER_MS;
        if clock_revision > last_revision {
            clock_revision
        } else {
            last_revision.saturating_add(REVISION_GAP + clock_revision % REVISION_GAP)
        }
    }
}
