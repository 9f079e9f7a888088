//! Exports the store as etcd's rows, in etcd's order. Repeated passes yield identical rows.
//!
//! The key bucket starts with the records as of just before the oldest readable revision, followed by all
//! later changes.

use std::{io, ops::ControlFlow};

use bytes::Bytes;
use chainfire_proto::{
    authpb::{Role, User, UserAddOptions},
    leasepb,
    mvccpb::KeyValue,
};
use flaredb_engine::{EngineError, EventLimits, NamespaceInfo, ReadError, Snapshot, Span};
use prost::Message as _;

use super::{
    APPLIED, AUTH_REVISION, Bucket, ENABLED, FINISHED, RevisionKey, SCHEDULED, Scratch, TERM, lease_row_key,
    sorted::{Sorted, Sorter},
};
use crate::{
    StoreError,
    apply::{ROLES_MAX, USERS_MAX},
    internal::{LeaseRow, RoleRow, Settings, UserRow},
    number::{signed, unsigned},
    record, rows,
    store::{FIRST_REVISION, KEYS},
};

const LEASE_PAGE_SIZE: usize = 1_000;
/// Limits for one history read.
const EVENTS: EventLimits = EventLimits { revisions_max: 1_000, bytes_max: 4 << 20 };

/// An error from exporting a store.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// Reading the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Writing the output or a temporary sort file failed.
    #[error("the snapshot cannot be written")]
    Write(#[from] io::Error),
}

impl From<ReadError> for ExportError {
    fn from(error: ReadError) -> Self {
        Self::Store(error.into())
    }
}

impl From<EngineError> for ExportError {
    fn from(error: EngineError) -> Self {
        Self::Store(error.into())
    }
}

/// A callback that receives each row's key and value.
type RowVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), ExportError> + 'a;

/// A point-in-time export of a store.
#[derive(Debug)]
pub struct Export {
    snapshot: Snapshot,
    /// `None` if the store has never been written.
    keys: Option<NamespaceInfo>,
    settings: Settings,
    /// The first revision whose events are exported in full.
    history_start: u64,
    /// The records as of just before `history_start`, sorted by revision.
    older: Sorted,
}

impl Export {
    /// Prepares an export. Reads and sorts all records once, because etcd orders them by revision and the
    /// engine does not.
    ///
    /// # Errors
    /// If the store cannot be read or the scratch space is too small.
    pub fn new(snapshot: Snapshot, scratch: Scratch) -> Result<Self, ExportError> {
        let keys = snapshot.namespace(KEYS).cloned();
        let older = Sorter::new(scratch.clone()).finish()?;
        let mut export = Self { snapshot, keys, settings: Settings::default(), history_start: 0, older };
        if let Some(keys) = export.keys.clone() {
            let settings = (rows::SETTINGS.to_vec(), [rows::SETTINGS, &[0]].concat());
            let settings = export.read_aux_rows(settings, 1)?.pop();
            export.settings = rows::decode(settings.map(|(_, row)| row))?;
            export.history_start = keys.oldest_revision.max(unsigned(export.settings.compacted));
            export.older = export.sort_older(&keys, scratch)?;
        }
        Ok(export)
    }

    /// The revision of the exported state.
    pub fn revision(&self) -> i64 {
        signed(self.keys.as_ref().map_or(FIRST_REVISION, |keys| keys.revision))
    }

    fn sort_older(&self, keys: &NamespaceInfo, scratch: Scratch) -> Result<Sorted, ExportError> {
        let mut sorter = Sorter::new(scratch);
        let mut failure = None;
        let span = Span { revision: Some(self.history_start.saturating_sub(1)), ..Span::default() };
        self.snapshot.visit(keys, &span, |row| {
            let result = record::from_view(row).map_err(ExportError::from);
            let result = result.and_then(|kv| Ok(sorter.push(row.version, kv.encode_to_vec())?));
            failure = result.err();
            if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failure.map_or_else(|| Ok(sorter.finish()?), Err)
    }

    /// Calls `visit` for each row of a bucket, in key order.
    ///
    /// # Errors
    /// If the store cannot be read or `visit` fails.
    pub fn rows(
        &self,
        bucket: Bucket,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), ExportError>,
    ) -> Result<(), ExportError> {
        let visit: &mut RowVisitor<'_> = &mut visit;
        match bucket {
            Bucket::Alarm | Bucket::Cluster | Bucket::Members | Bucket::MembersRemoved => Ok(()),
            Bucket::Auth => self.auth(visit),
            Bucket::AuthRoles => self.roles(visit),
            Bucket::AuthUsers => self.users(visit),
            Bucket::Key => self.keys(visit),
            Bucket::Lease => self.leases(visit),
            Bucket::Meta => self.meta(visit),
        }
    }

    fn auth(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        visit(ENABLED, &[u8::from(self.settings.auth_enabled)])?;
        // etcd counts from 1.
        visit(AUTH_REVISION, &self.settings.auth_revision.max(1).to_be_bytes())
    }

    fn roles(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        for (key, row) in self.read_aux_rows(rows::roles(), ROLES_MAX)? {
            let name = key.slice(1..);
            let RoleRow { permissions } = rows::decode(Some(row))?;
            visit(&name.clone(), &Role { name, key_permission: permissions }.encode_to_vec())?;
        }
        Ok(())
    }

    fn users(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        for (key, row) in self.read_aux_rows(rows::users(), USERS_MAX)? {
            let name = key.slice(1..);
            let UserRow { password_hash, no_password, roles } = rows::decode(Some(row))?;
            let options = Some(UserAddOptions { no_password });
            let user = User { name: name.clone(), password: password_hash.into(), roles, options };
            visit(&name, &user.encode_to_vec())?;
        }
        Ok(())
    }

    fn keys(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        let Some(keys) = &self.keys else { return Ok(()) };
        let mut last = RevisionKey { revision: 0, position: 0, is_tombstone: false };
        self.older.visit(|revision, row| {
            let position = if revision == last.revision { last.position + 1 } else { 0 };
            last = RevisionKey { revision, position, is_tombstone: false };
            visit(&last.encode(), row)
        })?;
        let mut next = self.history_start;
        while next <= keys.revision {
            let batch = self.snapshot.events(keys, next, EVENTS)?;
            for entry in batch.revisions {
                for (position, event) in (0..).zip(entry.events) {
                    let revision_key = RevisionKey {
                        revision: entry.revision,
                        position,
                        is_tombstone: event.value.is_none(),
                    };
                    let kv = match &event.value {
                        Some(row) => record::from_row(event.key, row, entry.revision)?,
                        None => KeyValue { key: event.key, ..KeyValue::default() },
                    };
                    visit(&revision_key.encode(), &kv.encode_to_vec())?;
                }
            }
            next = batch.next;
        }
        Ok(())
    }

    /// etcd sorts negative lease IDs after the positive ones.
    fn leases(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        self.leases_between(Some(-1), i64::MAX, visit)?;
        self.leases_between(None, -1, visit)
    }

    fn leases_between(
        &self,
        mut after: Option<i64>,
        last: i64,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), ExportError> {
        loop {
            let page = self.read_aux_rows(rows::leases(after), LEASE_PAGE_SIZE)?;
            let is_last_page = page.len() < LEASE_PAGE_SIZE;
            for (key, row) in page {
                let id = rows::lease_id(&key)?;
                if id > last {
                    return Ok(());
                }
                let LeaseRow { ttl_s, left_ms, .. } = rows::decode(Some(row))?;
                let remaining_ttl = signed(left_ms.div_ceil(1_000));
                visit(&lease_row_key(id), &leasepb::Lease { id, ttl: ttl_s, remaining_ttl }.encode_to_vec())?;
                after = Some(id);
            }
            if is_last_page {
                return Ok(());
            }
        }
    }

    fn meta(&self, visit: &mut RowVisitor<'_>) -> Result<(), ExportError> {
        visit(APPLIED, &self.snapshot.applied().index.to_be_bytes())?;
        if self.settings.compacted > 0 {
            let revision = unsigned(self.settings.compacted);
            let compacted = RevisionKey { revision, position: 0, is_tombstone: false }.encode();
            visit(FINISHED, &compacted)?;
            visit(SCHEDULED, &compacted)?;
        }
        visit(TERM, &self.settings.term.to_be_bytes())
    }

    fn read_aux_rows(
        &self,
        range: (Vec<u8>, Vec<u8>),
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, ExportError> {
        let Some(keys) = &self.keys else { return Ok(Vec::new()) };
        Ok(self.snapshot.aux_rows(keys, &range.0, &range.1, limit)?)
    }
}
