//! Applies lease commands. The proposer chooses the lease ID, and revocation deletes all attached keys at one
//! revision.
//!
//! The leader decides when a lease expires. An expiry command applies only if its term is still current and
//! the ID has not been granted again, so a paused or deposed leader cannot expire a lease.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse},
};
use flaredb_engine::EngineError;
use prost::Message as _;

use super::{ApplyContext, ApplyResult};
use crate::{
    StoreError,
    internal::{Caller, Freed, LeaseCheckpoint, LeaseExpire, LeaseRow, LeasesExpired, outcome::Outcome},
    number::{header, signed},
    refusal::{
        LEASE_EXISTS, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, NO_LEADER, NO_SPACE, REQUEST_TOO_LARGE,
        TOO_MANY_REQUESTS,
    },
    rows,
};

/// Maximum number of a lease's keys that one command deletes, so that it does not block other writes for
/// long. Larger leases are deleted over several revisions. The same limit applies to the keys that a range
/// deletion or a transaction covers.
pub const LEASE_KEYS_MAX: usize = 250_000;
/// Page size for scanning a lease's keys.
const PAGE: usize = 10_000;
pub(crate) const LEASES_MAX: u64 = 1_000_000;
/// Matches etcd at its default election timeout: a lease must outlast a leader election.
pub(crate) const TTL_MIN_S: i64 = 2;
/// Matches etcd, where a longer TTL would overflow when converted to nanoseconds.
pub(crate) const TTL_MAX_S: i64 = 9_000_000_000;

impl ApplyContext<'_, '_> {
    pub(super) fn grant(&mut self, grant: &LeaseGrantRequest) -> ApplyResult {
        if self.has_no_space() {
            return Err(NO_SPACE.into());
        }
        if grant.id == 0 {
            return Err(LEASE_NOT_FOUND.into());
        }
        if grant.ttl > TTL_MAX_S {
            return Err(LEASE_TTL_TOO_LARGE.into());
        }
        let has_leftovers = self.transaction.aux(self.keys, &rows::leftover(grant.id))?.is_some();
        if has_leftovers || self.lease(grant.id)?.is_some() {
            return Err(LEASE_EXISTS.into());
        }
        if self.settings.leases >= LEASES_MAX {
            return Err(TOO_MANY_REQUESTS.into());
        }
        let ttl_s = grant.ttl.max(TTL_MIN_S);
        self.add_lease(grant.id, &LeaseRow { ttl_s, epoch: self.index, keys: 0, left_ms: 0 });
        let header = header(self.revision());
        Ok(Outcome::LeaseGrant(LeaseGrantResponse { header, id: grant.id, ttl: ttl_s, error: String::new() }))
    }

    /// Inserts a lease, which must not exist yet.
    pub(crate) fn add_lease(&mut self, id: i64, row: &LeaseRow) {
        self.put_lease(id, row);
        self.transaction.put_aux(self.keys, &rows::grant(row.epoch), rows::lease(id));
        self.settings.leases += 1;
        self.save_settings();
    }

    pub(super) fn revoke(&mut self, caller: &Caller, id: i64) -> ApplyResult {
        let row = self.lease(id)?.ok_or(LEASE_NOT_FOUND)?;
        self.may_write_lease(caller, id)?;
        match self.delete_lease(id, row.epoch)? {
            true => Ok(self.done()),
            false => Ok(Outcome::Freed(Freed { all: false, revision: signed(self.revision()) })),
        }
    }

    pub(super) fn expire(&mut self, expire: &LeaseExpire) -> ApplyResult {
        let mut ids = Vec::new();
        let mut keys = 0;
        let is_current_term = expire.term == self.settings.term;
        for lease in expire.leases.iter().filter(|_| is_current_term) {
            let Some(row) = self.lease(lease.id)?.filter(|row| row.epoch == lease.epoch) else { continue };
            keys += usize::try_from(row.keys).unwrap_or(usize::MAX);
            // Bound the work per command. The leader proposes the rest again.
            if keys > self.key_limit && !ids.is_empty() {
                break;
            }
            self.delete_lease(lease.id, row.epoch)?;
            ids.push(lease.id);
        }
        Ok(Outcome::Expired(LeasesExpired { ids, revision: signed(self.revision()) }))
    }

    pub(super) fn begin_term(&mut self, term: u64) -> ApplyResult {
        if term > self.settings.term {
            self.settings.term = term;
            self.settings.checkpoint = 0;
            self.save_settings();
        }
        Ok(self.done())
    }

    /// Rejects the whole checkpoint if a later term or checkpoint has been applied, because a lease may have
    /// been renewed since.
    pub(super) fn checkpoint(&mut self, checkpoint: &LeaseCheckpoint) -> ApplyResult {
        if checkpoint.term != self.settings.term || checkpoint.number <= self.settings.checkpoint {
            return Err(NO_LEADER.into());
        }
        self.settings.checkpoint = checkpoint.number;
        self.save_settings();
        for entry in &checkpoint.leases {
            let Some(lease) = &entry.lease else { continue };
            if let Some(row) = self.lease(lease.id)?.filter(|row| row.epoch == lease.epoch) {
                self.put_lease(lease.id, &LeaseRow { left_ms: entry.left_ms, ..row });
            }
        }
        Ok(self.done())
    }

    /// Deletes a lease and up to [`LEASE_KEYS_MAX`] of its keys at one revision. Returns false if keys remain
    /// for garbage collection.
    fn delete_lease(&mut self, id: i64, epoch: u64) -> Result<bool, EngineError> {
        let all_deleted = self.delete_lease_keys(id)?;
        if !all_deleted {
            self.transaction.put_aux(self.keys, &rows::leftover(id), Bytes::new());
        }
        self.transaction.delete_aux(self.keys, &rows::lease(id));
        self.transaction.delete_aux(self.keys, &rows::grant(epoch));
        self.settings.leases = self.settings.leases.saturating_sub(1);
        self.save_settings();
        Ok(all_deleted)
    }

    /// Deletes one batch of a revoked lease's remaining keys. Returns false if there were none.
    pub(super) fn sweep(&mut self) -> Result<bool, EngineError> {
        let (start, end) = rows::leftovers();
        let Some((row, _)) = self.transaction.aux_rows(self.keys, &start, &end, 1)?.pop() else {
            return Ok(false);
        };
        if self.delete_lease_keys(rows::lease_id(&row)?)? {
            self.transaction.delete_aux(self.keys, &row);
        }
        Ok(true)
    }

    /// Deletes up to [`LEASE_KEYS_MAX`] of a lease's keys at one revision. Returns whether that was all of
    /// them.
    fn delete_lease_keys(&mut self, id: i64) -> Result<bool, EngineError> {
        let (start, end) = rows::lease_keys(id);
        let rows = self.transaction.aux_rows(self.keys, &start, &end, self.key_limit + 1)?;
        let all_deleted = rows.len() <= self.key_limit;
        let mut revision = self.begin_revision()?;
        for (row, _) in rows.iter().take(self.key_limit) {
            let key = rows::key_of_lease(row);
            let existing = self.transaction.current(self.keys, &key)?;
            if existing.is_some() {
                self.transaction.write(&mut revision, &key, None, existing);
                self.update_gates(&key, false);
            }
            self.transaction.delete_aux(self.keys, row);
        }
        self.transaction.finish(&revision);
        Ok(all_deleted)
    }

    pub(crate) fn lease(&self, id: i64) -> Result<Option<LeaseRow>, EngineError> {
        let row = self.transaction.aux(self.keys, &rows::lease(id))?;
        row.map(|row| rows::decode(Some(row))).transpose()
    }

    fn put_lease(&mut self, id: i64, row: &LeaseRow) {
        self.transaction.put_aux(self.keys, &rows::lease(id), row.encode_to_vec());
    }

    /// Rejects attaching keys to a missing lease. Format 1 also rejects more keys than one command can
    /// delete.
    pub(super) fn validate_attach(&self, id: i64, keys: usize) -> Result<(), StoreError> {
        if id == 0 {
            return Ok(());
        }
        let row = self.lease(id)?.ok_or(LEASE_NOT_FOUND)?;
        let total_keys = usize::try_from(row.keys).unwrap_or(usize::MAX).saturating_add(keys);
        let is_too_many = total_keys > self.key_limit && self.transaction.format() < 2;
        if is_too_many { Err(REQUEST_TOO_LARGE.into()) } else { Ok(()) }
    }

    /// Moves a key from one lease to another. 0 means no lease.
    pub(crate) fn reattach(&mut self, key: &[u8], from: i64, to: i64) -> Result<(), EngineError> {
        if from == to {
            return Ok(());
        }
        if from != 0 {
            // Also detach from a revoked lease, so that garbage collection does not delete the rewritten key.
            self.transaction.delete_aux(self.keys, &rows::lease_key(from, key));
        }
        if let Some(row) = if from == 0 { None } else { self.lease(from)? } {
            self.put_lease(from, &LeaseRow { keys: row.keys.saturating_sub(1), ..row });
        }
        if let Some(row) = if to == 0 { None } else { self.lease(to)? } {
            self.transaction.put_aux(self.keys, &rows::lease_key(to, key), Bytes::new());
            self.put_lease(to, &LeaseRow { keys: row.keys + 1, ..row });
        }
        Ok(())
    }

    /// Attaching keys to a lease or revoking it requires write permission on all of its keys, because they
    /// are deleted with it.
    pub(super) fn may_write_lease(&self, caller: &Caller, id: i64) -> Result<(), StoreError> {
        if id == 0 || self.auth.has_full_access(caller)? {
            return Ok(());
        }
        let (mut start, end) = rows::lease_keys(id);
        loop {
            let page = self.transaction.aux_rows(self.keys, &start, &end, PAGE)?;
            for (row, _) in &page {
                self.auth.may_write(caller, &KeyRange::One(rows::key_of_lease(row)))?;
            }
            match page.last().filter(|_| page.len() == PAGE) {
                Some((last, _)) => start = [&last[..], &[0]].concat(),
                None => return Ok(()),
            }
        }
    }
}
