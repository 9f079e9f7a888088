//! Region-wide counters that outlive namespaces, and a new namespace's initial state.

use crate::{
    EngineError, NamespaceId, NamespaceInfo, ReadError, Region, RegionId,
    batch::Batch,
    cache_only::{lookup_options, require_disk},
    codec::{take_u32, take_u64},
    engine::META,
    namespace::PROJECT_ID_FLAG,
    region,
    transaction::Transaction,
};

/// High-water marks that prevent the reuse of namespace ids and revisions.
pub(crate) struct Counters {
    pub(crate) last_id: u32,
    /// An upper bound on the revisions of deleted namespaces.
    pub(crate) revision: u64,
    /// The id of the restore in progress. Empty if no restore is running, and in format 1, which does not
    /// track restores.
    pub(crate) restore_id: Vec<u8>,
}

impl Counters {
    pub(crate) fn read(batch: &Batch<'_>, region: RegionId) -> Result<Self, EngineError> {
        let Some(row) = batch.get(META, &region::counters_key(region))? else {
            return Ok(Self { last_id: 0, revision: 0, restore_id: Vec::new() });
        };
        Self::decode(&row)
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, EngineError> {
        let (last_id, rest) = take_u32(row, "counters")?;
        let (revision, restore_id) = take_u64(rest, "counters")?;
        Ok(Self { last_id, revision, restore_id: restore_id.to_vec() })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = self.last_id.to_be_bytes().to_vec();
        row.extend_from_slice(&self.revision.to_be_bytes());
        row.extend_from_slice(&self.restore_id);
        row
    }

    /// The revision of a new namespace. Versions of a deleted namespace with the same name never match in it.
    fn initial_revision(&self, format: u32) -> u64 {
        // Skip one, so that a watcher at the end of the deleted namespace detects the change.
        self.revision + u64::from(format >= 2 && self.revision > 0)
    }

    pub(crate) fn write(&self, batch: &mut Batch<'_>, region: RegionId) {
        batch.put(META, region::counters_key(region), self.encode());
    }
}

impl Region {
    /// Returns an upper bound on the revisions of all namespaces, including deleted ones.
    pub fn last_revision(&self) -> Result<u64, ReadError> {
        require_disk()?;
        let row = self.engine().db.get_cf(self.engine().family(META)?, region::counters_key(self.id()))?;
        let deleted_max =
            row.map_or(Ok(0), |row| Counters::decode(&row).map(|counters| counters.revision))?;
        Ok(self.namespaces().iter().map(|info| info.revision).fold(deleted_max, u64::max))
    }

    /// Describes an empty Strong namespace as if it were created now, without storing it. Its id is 0, which
    /// no stored namespace has.
    ///
    /// # Errors
    /// When the state cannot be read, or is being replaced by a snapshot.
    pub fn placeholder_namespace(&self, name: &str) -> Result<NamespaceInfo, ReadError> {
        let key = region::counters_key(self.id());
        let meta = self.engine().family(META)?;
        let row = self.guarded_lookup(|| Ok(self.engine().db.get_cf_opt(meta, key, &lookup_options())?))?;
        let counters = row.map(|row| Counters::decode(&row)).transpose()?;
        // During a restore, the counter is a revision that the restored namespaces will use.
        let counters = counters.filter(|counters| counters.restore_id.is_empty());
        let revision = counters.map_or(0, |counters| counters.initial_revision(self.format()));
        Ok(NamespaceInfo { revision, oldest_revision: revision + 1, ..NamespaceInfo::empty(name.to_owned()) })
    }
}

/// Adds an empty namespace with the next id. Its revision is raised to the region's initial revision if it is
/// lower.
pub(crate) fn add_namespace(
    transaction: &mut Transaction<'_>,
    info: NamespaceInfo,
) -> Result<NamespaceInfo, EngineError> {
    let region = transaction.region;
    let batch = &mut transaction.batch;
    let initial = Counters::read(batch, region)?.initial_revision(transaction.format);
    let revision = info.revision.max(initial);
    add_namespace_at(batch, region, NamespaceInfo { revision, ..info })
}

/// Like [`add_namespace`], but keeps `info.revision` unchanged.
pub(crate) fn add_namespace_at(
    batch: &mut Batch<'_>,
    region: RegionId,
    info: NamespaceInfo,
) -> Result<NamespaceInfo, EngineError> {
    let mut counters = Counters::read(batch, region)?;
    counters.last_id += 1;
    counters.write(batch, region);
    let flag = if info.project().is_some() { PROJECT_ID_FLAG } else { 0 };
    let id = NamespaceId(counters.last_id | flag);
    let info = NamespaceInfo { id, oldest_revision: info.revision + 1, ..info };
    batch.update(info.clone());
    Ok(info)
}
