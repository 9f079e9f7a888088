//! Region-wide counters that outlive namespaces, and a new namespace's initial state.

use crate::{
    EngineError, NamespaceId, NamespaceInfo, ReadError, Region, RegionId,
    batch::Batch,
    codec::{take_u32, take_u64},
    engine::META,
    region,
    transaction::Transaction,
};

/// What outlives every namespace: numbers and revisions are never used again.
pub(crate) struct Counters {
    pub(crate) last_id: u32,
    /// No namespace has had a larger revision.
    pub(crate) revision: u64,
    /// The restore that is under way; empty: none is, or the state is of format 1, which does not tell one from another.
    pub(crate) restoring: Vec<u8>,
}

impl Counters {
    pub(crate) fn read(batch: &Batch<'_>, region: RegionId) -> Result<Self, EngineError> {
        let Some(row) = batch.get(META, &region::counters_key(region))? else {
            return Ok(Self { last_id: 0, revision: 0, restoring: Vec::new() });
        };
        Self::decode(&row)
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, EngineError> {
        let (last_id, rest) = take_u32(row, "counters")?;
        let (revision, restoring) = take_u64(rest, "counters")?;
        Ok(Self { last_id, revision, restoring: restoring.to_vec() })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = self.last_id.to_be_bytes().to_vec();
        row.extend_from_slice(&self.revision.to_be_bytes());
        row.extend_from_slice(&self.restoring);
        row
    }

    pub(crate) fn write(&self, batch: &mut Batch<'_>, region: RegionId) {
        batch.put(META, region::counters_key(region), self.encode());
    }
}

impl Region {
    /// No namespace has had a larger revision, and neither has one that is gone.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn last_revision(&self) -> Result<u64, ReadError> {
        let row = self.engine().db.get_cf(self.engine().family(META)?, region::counters_key(self.id()))?;
        let gone = row.map_or(Ok(0), |row| Counters::decode(&row).map(|counters| counters.revision))?;
        Ok(self.namespaces().iter().map(|info| info.revision).fold(gone, u64::max))
    }
}

/// Adds an empty namespace under the next number, at its revision or behind the last one of all.
pub(crate) fn add_namespace(
    transaction: &mut Transaction<'_>,
    info: NamespaceInfo,
) -> Result<NamespaceInfo, EngineError> {
    let (region, batch) = (transaction.region, &mut transaction.batch);
    // Versions of an earlier namespace of this name stay wrong in this one.
    let mut last = Counters::read(batch, region)?.revision;
    if transaction.format >= 2 && last > 0 {
        // One more is passed over: who has followed that namespace to its end must learn that this is another one.
        last += 1;
    }
    let revision = info.revision.max(last);
    add_namespace_at(batch, region, NamespaceInfo { revision, ..info })
}

/// As [`add_namespace`], at its revision whatever the others have had.
pub(crate) fn add_namespace_at(
    batch: &mut Batch<'_>,
    region: RegionId,
    info: NamespaceInfo,
) -> Result<NamespaceInfo, EngineError> {
    let mut counters = Counters::read(batch, region)?;
    counters.last_id += 1;
    counters.write(batch, region);
    let info =
        NamespaceInfo { id: NamespaceId(counters.last_id), oldest_revision: info.revision + 1, ..info };
    batch.update(info.clone());
    Ok(info)
}
