//! Namespace metadata and its in-memory table.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use flaredb_proto::v1::{self, ExpiryState, Forgetting, Move, NamespaceMode, r#move::State};
use prost::Message as _;

use crate::EngineError;

/// Set in the ids of projects' namespaces, so that a restore can put another history's system namespaces
/// beside them.
pub(crate) const PROJECT_ID_FLAG: u32 = 1 << 31;

/// A namespace's id. Ids are never reused, even after deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamespaceId(pub u32);

/// A namespace's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceInfo {
    /// The namespace's name.
    pub name: String,
    /// The namespace's id.
    pub id: NamespaceId,
    /// The consistency mode, which determines the supported operations.
    pub mode: NamespaceMode,
    /// The prefix that every key must have. Empty allows any key.
    pub key_prefix: Bytes,
    /// The number of live records.
    pub keys: u64,
    /// The total size of live keys and values.
    pub bytes: u64,
    /// The record quota, or 0 for unlimited.
    pub keys_max: u64,
    /// The byte quota, or 0 for unlimited.
    pub bytes_max: u64,
    /// The last revision.
    pub revision: u64,
    /// The oldest revision whose events are retained.
    pub oldest_revision: u64,
    /// In an Eventual namespace, writes below this timestamp are rejected, because older tombstones may have
    /// been collected.
    pub oldest_ts: u64,
    /// The state of a migration from or to another store.
    pub moving: Option<Arc<Move>>,
    /// The size of the history, excluding live records. Tracked from format 2 on.
    pub history_bytes: u64,
    /// Progress of deleting the rows of compacted revisions.
    pub(crate) compaction_cursor: Forgetting,
    pub(crate) expiry: ExpiryState,
}

impl From<NamespaceInfo> for v1::Namespace {
    fn from(info: NamespaceInfo) -> Self {
        Self {
            name: info.name,
            id: info.id.0,
            mode: info.mode.into(),
            key_prefix: info.key_prefix,
            keys: info.keys,
            bytes: info.bytes,
            keys_max: info.keys_max,
            bytes_max: info.bytes_max,
            revision: info.revision,
            oldest_revision: info.oldest_revision,
            oldest_ts: info.oldest_ts,
            r#move: info.moving.map(Arc::unwrap_or_clone),
            history_bytes: info.history_bytes,
            forgetting: (info.compaction_cursor != Forgetting::default()).then_some(info.compaction_cursor),
        }
    }
}

impl NamespaceInfo {
    /// Returns the ID of the owning project, or `None` for a system namespace.
    pub fn project(&self) -> Option<&str> {
        flaredb_proto::split_project_namespace(&self.name).map(|(project, _)| project)
    }

    /// The number of records that have a time to live.
    pub fn expiring_records(&self) -> u64 {
        self.expiry.records
    }

    /// Returns the migration if another store currently serves the records, or `None` if this one does.
    pub fn blocking_move(&self) -> Option<&Move> {
        self.moving.as_deref().filter(|moving| moving.state() != State::Here)
    }

    /// The oldest revision that still has rows. It may already be compacted, because rows are deleted
    /// incrementally.
    pub fn oldest_stored_revision(&self) -> u64 {
        if self.is_compacting() { self.compaction_cursor.revision } else { self.oldest_revision }
    }

    /// Whether compacted revisions still have rows to delete.
    pub fn is_compacting(&self) -> bool {
        self.compaction_cursor.revision > 0
    }

    /// The number of revisions, up to and including `revision`, whose idempotency ids are ready to be
    /// deleted.
    pub fn ids_to_forget(&self, revision: u64) -> u64 {
        revision
            .saturating_add(1)
            .min(self.oldest_stored_revision())
            .saturating_sub(self.compaction_cursor.ids_revision)
    }

    /// Returns the revision at which the namespace opened here, if `revision` is in the gap between that and
    /// the source store's last revision. Such a revision dates from an earlier period in this store, and the
    /// changes since then are not in this history.
    pub(crate) fn migration_gap_end(&self, revision: u64) -> Option<u64> {
        let moving = self.moving.as_deref()?;
        (moving.left_at < revision && revision < moving.opened_at).then_some(moving.opened_at)
    }

    /// An empty Strong namespace with no id and no quotas.
    pub(crate) fn empty(name: String) -> Self {
        Self {
            name,
            id: NamespaceId(0),
            mode: NamespaceMode::Strong,
            key_prefix: Bytes::new(),
            keys: 0,
            bytes: 0,
            keys_max: 0,
            bytes_max: 0,
            revision: 0,
            oldest_revision: 1,
            oldest_ts: 0,
            moving: None,
            history_bytes: 0,
            compaction_cursor: Forgetting::default(),
            expiry: ExpiryState::default(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = v1::Namespace::from(self.clone()).encode_to_vec();
        row.extend(self.expiry.encode_to_vec());
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, EngineError> {
        const CORRUPT: EngineError = EngineError::Corrupt { what: "namespace row" };
        let expiry = ExpiryState::decode(row).map_err(|_error| CORRUPT)?;
        let row = v1::Namespace::decode(row).map_err(|_error| CORRUPT)?;
        if row.mode() == NamespaceMode::Unspecified {
            return Err(CORRUPT);
        }
        Ok(Self {
            mode: row.mode(),
            name: row.name,
            id: NamespaceId(row.id),
            key_prefix: row.key_prefix,
            keys: row.keys,
            bytes: row.bytes,
            keys_max: row.keys_max,
            bytes_max: row.bytes_max,
            revision: row.revision,
            oldest_revision: row.oldest_revision,
            oldest_ts: row.oldest_ts,
            moving: row.r#move.map(Arc::new),
            history_bytes: row.history_bytes,
            compaction_cursor: row.forgetting.unwrap_or_default(),
            expiry,
        })
    }
}

/// A region's namespaces, indexed by id and by name. Clones are copy-on-write.
#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_id: Arc<BTreeMap<NamespaceId, Arc<NamespaceInfo>>>,
    by_name: Arc<BTreeMap<String, NamespaceId>>,
}

impl Table {
    pub(crate) fn get(&self, id: NamespaceId) -> Option<&Arc<NamespaceInfo>> {
        self.by_id.get(&id)
    }

    pub(crate) fn get_by_name(&self, name: &str) -> Option<&Arc<NamespaceInfo>> {
        self.get(*self.by_name.get(name)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &NamespaceInfo> {
        self.by_id.values().map(|info| &**info)
    }

    pub(crate) fn insert(&mut self, info: NamespaceInfo) {
        if self.by_name.get(&info.name) != Some(&info.id) {
            Arc::make_mut(&mut self.by_name).insert(info.name.clone(), info.id);
        }
        Arc::make_mut(&mut self.by_id).insert(info.id, Arc::new(info));
    }

    /// Modifies a namespace's metadata. The closure must not change its name or id.
    pub(crate) fn change(&mut self, id: NamespaceId, change: impl FnOnce(&mut NamespaceInfo)) {
        if let Some(info) = Arc::make_mut(&mut self.by_id).get_mut(&id) {
            change(Arc::make_mut(info));
        }
    }

    pub(crate) fn remove(&mut self, id: NamespaceId) {
        if let Some(info) = Arc::make_mut(&mut self.by_id).remove(&id) {
            Arc::make_mut(&mut self.by_name).remove(&info.name);
        }
    }
}
