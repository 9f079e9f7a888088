//! Puts, deletions and compactions.

use std::ops::ControlFlow;

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        AlarmType, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse,
    },
    mvccpb::KeyValue,
};
use flaredb_engine::{Current, EngineError, RecordView, Revision};

use super::{ApplyContext, ApplyResult};
use crate::{
    StoreError,
    check::{check_delete, check_put},
    internal::{Caller, Freed, outcome::Outcome},
    number::{self, count, header, signed, unsigned},
    record::{self, ExistingRecord, Header},
    refusal::{COMPACTED, FUTURE_REVISION, KEY_NOT_FOUND, NO_SPACE, REQUEST_TOO_LARGE},
    select,
    view::{self, View as _},
};

/// Limit on the data that one command deletes (including `prev_kv` values) or one transaction reads.
pub(super) const COMMAND_BYTES_MAX: usize = 64 << 20;

struct PendingDelete {
    key: Bytes,
    current: Current,
    lease: i64,
    /// The full record, if `prev_kv` was requested.
    kv: Option<KeyValue>,
}

impl PendingDelete {
    fn from_row(row: RecordView<'_>, with_kv: bool) -> Result<Self, EngineError> {
        let current = Current::new(row.version, row.value);
        let lease = Header::decode(row.value)?.0.lease;
        let kv = if with_kv { Some(record::from_view(row)?) } else { None };
        Ok(Self { key: Bytes::copy_from_slice(row.key), current, lease, kv })
    }
}

impl ApplyContext<'_, '_> {
    pub(super) fn put(&mut self, caller: &Caller, put: &PutRequest) -> ApplyResult {
        check_put(put)?;
        self.may_put(caller, put)?;
        self.check_gates(&KeyRange::One(put.key.clone()), &[])?;
        if self.has_no_space() {
            return Err(NO_SPACE.into());
        }
        self.validate_put(put, 1)?;
        let mut revision = self.begin_revision()?;
        let response = self.do_put(&mut revision, put)?;
        self.transaction.finish(&revision);
        Ok(Outcome::Put(response))
    }

    pub(super) fn delete_range(&mut self, caller: &Caller, delete: &DeleteRangeRequest) -> ApplyResult {
        check_delete(delete)?;
        self.may_delete(caller, delete)?;
        self.check_gates(&view::range_of(&delete.key, &delete.range_end), &[])?;
        let mut revision = self.begin_revision()?;
        let response = self.do_delete(&mut revision, delete)?;
        self.transaction.finish(&revision);
        Ok(Outcome::DeleteRange(response))
    }

    pub(super) fn has_no_space(&self) -> bool {
        self.settings.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace)
    }

    /// Validates a put against the current state. `puts` bounds the number of keys that the command attaches
    /// to the lease.
    pub(super) fn validate_put(&mut self, put: &PutRequest, puts: usize) -> Result<(), StoreError> {
        if (put.ignore_value || put.ignore_lease) && self.transaction.current(self.keys, &put.key)?.is_none()
        {
            return Err(KEY_NOT_FOUND.into());
        }
        self.check_gate_limit(&put.key)?;
        self.validate_attach(put.lease, puts)
    }

    pub(super) fn do_put(
        &mut self,
        revision: &mut Revision,
        put: &PutRequest,
    ) -> Result<PutResponse, StoreError> {
        let existing = self.existing_record(put)?;
        let old = existing.as_ref().map(|existing| existing.header);
        let old_lease = old.map_or(0, |old| old.lease);
        let lease = if put.ignore_lease { old_lease } else { put.lease };
        let create_revision = old.map_or_else(|| revision.number(), |old| old.create_revision);
        let header = Header { create_revision, version: old.map_or(1, |old| old.version + 1), lease };
        let old_kv = existing.as_ref().and_then(|existing| existing.kv.as_ref());
        let value = if put.ignore_value { old_kv.map(|kv| &kv.value) } else { Some(&put.value) };
        let row = header.encode(value.map_or(&[], |value| value));
        self.transaction.write(
            revision,
            &put.key,
            Some(row),
            existing.as_ref().map(|existing| existing.current),
        );
        self.update_gates(&put.key, true);
        self.reattach(&put.key, old_lease, lease)?;
        let prev_kv = existing.and_then(|existing| existing.kv).filter(|_| put.prev_kv);
        Ok(PutResponse { header: number::header(revision.number()), prev_kv })
    }

    /// The record that a put overwrites. Its value is loaded only if the put needs it.
    fn existing_record(&mut self, put: &PutRequest) -> Result<Option<ExistingRecord>, EngineError> {
        let Some(current) = self.transaction.current(self.keys, &put.key)? else { return Ok(None) };
        if !put.prev_kv
            && !put.ignore_value
            && let Ok((header, _)) = Header::decode(current.head())
        {
            return Ok(Some(ExistingRecord { header, current, kv: None }));
        }
        let stored = self.transaction.get(self.keys, &put.key)?;
        stored.map(|stored| ExistingRecord::decode(put.key.clone(), &stored)).transpose()
    }

    /// Collects the records in a delete request's range.
    fn records_to_delete(&mut self, delete: &DeleteRangeRequest) -> Result<Vec<PendingDelete>, StoreError> {
        let range = view::range_of(&delete.key, &delete.range_end);
        let mut pending = Vec::new();
        let mut bytes = 0;
        let mut failure = None;
        let key_limit = self.key_limit;
        self.view(None).visit(&view::span(&range, 0), &mut |row| {
            bytes += row.key.len() + if delete.prev_kv { row.value.len() } else { 0 };
            let entry = PendingDelete::from_row(row, delete.prev_kv).map_err(StoreError::from);
            match entry {
                Ok(_) if pending.len() == key_limit || bytes > COMMAND_BYTES_MAX => {
                    failure = Some(REQUEST_TOO_LARGE.into());
                }
                Ok(entry) => pending.push(entry),
                Err(error) => failure = Some(error),
            }
            if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failure.map_or(Ok(pending), Err)
    }

    pub(super) fn do_delete(
        &mut self,
        revision: &mut Revision,
        delete: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, StoreError> {
        let pending = self.records_to_delete(delete)?;
        let deleted = count(pending.len());
        let mut prev_kvs = Vec::new();
        for entry in pending {
            self.transaction.write(revision, &entry.key, None, Some(entry.current));
            self.update_gates(&entry.key, false);
            self.reattach(&entry.key, entry.lease, 0)?;
            prev_kvs.extend(entry.kv);
        }
        let current_revision = if revision.is_empty() { self.revision() } else { revision.number() };
        Ok(DeleteRangeResponse { header: header(current_revision), deleted, prev_kvs })
    }

    /// Executes a range operation inside a transaction.
    pub(super) fn range_in(
        &mut self,
        revision: &Revision,
        range: &RangeRequest,
    ) -> Result<RangeResponse, StoreError> {
        let unfinished = (!revision.is_empty()).then(|| revision.number());
        Ok(select::range(&mut self.view(unfinished), range, None)?.0)
    }

    /// Rejects a compacted or future revision. 0 means the current one.
    pub(super) fn check_readable(&self, revision: i64) -> Result<(), StoreError> {
        if self.settings.is_in_gap(revision) {
            return Err(COMPACTED.into());
        }
        if revision > signed(self.revision()) {
            return Err(FUTURE_REVISION.into());
        }
        if revision > 0 && revision < self.settings.compacted { Err(COMPACTED.into()) } else { Ok(()) }
    }

    pub(super) fn compact(&mut self, revision: i64) -> ApplyResult {
        if revision <= self.settings.compacted {
            return Err(COMPACTED.into());
        }
        if revision > signed(self.revision()) {
            return Err(FUTURE_REVISION.into());
        }
        self.settings.compacted = revision;
        if revision >= self.settings.goes_on_at.saturating_sub(1) {
            self.settings.left_at = 0;
            self.settings.goes_on_at = 0;
        }
        self.save_settings();
        self.free()?;
        Ok(self.done())
    }

    /// Raises the revision of the first change after a restore. Has no effect once that change has been made.
    pub(super) fn bump_revision(&mut self, next_revision: i64) -> ApplyResult {
        let is_at_the_gap = signed(self.revision()) <= self.settings.left_at;
        if is_at_the_gap && next_revision > self.settings.goes_on_at {
            self.settings.goes_on_at = next_revision;
            self.save_settings();
        }
        Ok(self.done())
    }

    /// Runs one garbage collection step: deletes leftover keys of revoked leases first, then compacted
    /// history. The compacted revision's own events are kept for watches that start there.
    pub(crate) fn free(&mut self) -> ApplyResult {
        if self.sweep()? {
            return Ok(Outcome::Freed(Freed { all: false, revision: signed(self.revision()) }));
        }
        let revision = signed(self.revision());
        let Some(info) = self.transaction.namespace(self.keys).cloned() else {
            return Ok(Outcome::Freed(Freed { all: true, revision }));
        };
        let compacted = unsigned(self.settings.compacted);
        let oldest = self.transaction.compact(&info, compacted.saturating_sub(1))?;
        Ok(Outcome::Freed(Freed { all: oldest >= compacted, revision }))
    }
}
