//! Commands on whole namespaces, and the rows of a restored snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use flaredb_proto::limits::NAMESPACES_MAX;
use flaredb_proto::v1::{
    CreateNamespaceRequest, NamespaceMode, RestoreRecords, flare_response::Outcome, refused::Reason,
};

use super::{Effect, Stop, refused};
use crate::{
    EngineError, NamespaceId, NamespaceInfo, RegionId,
    batch::Batch,
    counters::{Counters, add_namespace},
    engine::META,
    region,
    snapshot::{self, Row},
    transaction::Transaction,
};

pub(super) fn create(transaction: &mut Transaction<'_>, request: CreateNamespaceRequest) -> Effect {
    if request.mode() == NamespaceMode::Unspecified {
        return Err(refused(Reason::Invalid, "a namespace without a mode"));
    }
    if transaction.batch.table.named(&request.name).is_some() {
        return Err(refused(Reason::NamespaceExists, request.name));
    }
    make_way(&mut transaction.batch, transaction.region)?;
    let info = NamespaceInfo {
        mode: request.mode(),
        key_prefix: request.key_prefix,
        keys_max: request.keys_max,
        bytes_max: request.bytes_max,
        ..NamespaceInfo::empty(request.name)
    };
    let info = add_namespace(transaction, info)?;
    Ok(Outcome::Namespace(info.into()))
}

/// Refuses one namespace more than there may be.
pub(super) fn make_way(batch: &mut Batch<'_>, region: RegionId) -> Result<(), Stop> {
    if batch.table.len() >= NAMESPACES_MAX {
        let most = format!("the limit of {NAMESPACES_MAX} namespaces is reached");
        return Err(refused(Reason::QuotaExceeded, most));
    }
    // A restore that has not finished has lost the race, and its rows must not be this namespace's.
    forget_staged(batch, region)?;
    Ok(())
}

pub(super) fn delete(batch: &mut Batch<'_>, region: RegionId, name: &str) -> Effect {
    let info = batch.table.named(name).cloned();
    let info = info.ok_or_else(|| refused(Reason::NoSuchNamespace, name))?;
    remove(batch, region, &info)?;
    Ok(Outcome::Done(info.revision))
}

/// Takes a namespace away with all it holds; its revisions are never used again.
pub(super) fn remove(
    batch: &mut Batch<'_>,
    region: RegionId,
    info: &NamespaceInfo,
) -> Result<(), EngineError> {
    let mut counters = Counters::read(batch, region)?;
    counters.revision = counters.revision.max(info.revision);
    counters.write(batch, region);
    batch.remove(info.id);
    Ok(())
}

/// Writes rows of a saved snapshot, which were renewed before they were proposed. Its namespaces are staged, and appear
/// with the last rows. Of several restores at once, the one that began last goes on alone.
pub(super) fn restore(transaction: &mut Transaction<'_>, restore: &RestoreRecords) -> Effect {
    let (region, tells_apart) = (transaction.region, transaction.format() >= 2);
    let batch = &mut transaction.batch;
    if batch.table.len() > 0 {
        return Err(refused(Reason::NotEmpty, "there are namespaces"));
    }
    if tells_apart && !restore.first {
        let owner = Counters::read(batch, region)?.restoring;
        // The first rows may have come before the format in which it is noted whose they are.
        let is_noted = !owner.is_empty() || staged(batch, region)?.is_empty();
        if is_noted && owner != restore.restore_id {
            return Err(refused(Reason::Fenced, "another restore has begun since this one"));
        }
    }
    // Read before anything is written: a refusal changes nothing.
    let rows: Vec<Row<'_>> = snapshot::rows(&restore.rows).collect::<Result<_, _>>().map_err(no_snapshot)?;
    let before = if restore.first { BTreeMap::new() } else { staged(batch, region)? };
    let named = named(region, &rows)?;
    let known = |id: &NamespaceId| before.contains_key(id) || named.contains_key(id);
    if !rows.iter().filter(|row| row.family != META).all(|row| namespace_of(row).as_ref().is_some_and(known))
    {
        return Err(refused(Reason::Invalid, "rows of a namespace that the snapshot does not name"));
    }
    if restore.first {
        forget_staged(batch, region)?;
    }
    if tells_apart {
        let restoring = if restore.last { Vec::new() } else { restore.restore_id.to_vec() };
        Counters { restoring, ..Counters::read(batch, region)? }.write(batch, region);
    }
    let mut records = 0;
    for row in rows {
        records += restore_row(batch, region, &row)?;
    }
    if restore.last {
        show_staged(batch, region)?;
    }
    Ok(Outcome::Done(records))
}

fn no_snapshot(_damaged: EngineError) -> Stop {
    refused(Reason::Invalid, "rows that no snapshot holds")
}

type Staged = BTreeMap<NamespaceId, NamespaceInfo>;

/// The namespaces of a restore that has not finished.
fn staged(batch: &Batch<'_>, region: RegionId) -> Result<Staged, EngineError> {
    let (start, end) = region::staged_range(region);
    let rows = batch.rows(META, &start, &end, usize::MAX)?;
    let info = |(_, row): (_, Bytes)| NamespaceInfo::decode(&row).map(|info| (info.id, info));
    rows.into_iter().map(info).collect()
}

/// The namespaces that rows of a snapshot name.
fn named(region: RegionId, rows: &[Row<'_>]) -> Result<Staged, Stop> {
    let mut named = Staged::new();
    for row in rows.iter().filter(|row| row.family == META) {
        let own = region::meta_of_snapshot(region, row.key).map_err(no_snapshot)?;
        if region::is_namespace(region, &own) {
            let info = NamespaceInfo::decode(row.value).map_err(no_snapshot)?;
            named.insert(info.id, info);
        } else if own == region::counters_key(region) {
            Counters::decode(row.value).map_err(no_snapshot)?;
        } else {
            // The format's row, which the first version refuses as well: replicas of both must do the same.
            return Err(refused(Reason::Invalid, "a row that stays behind when a snapshot is renewed"));
        }
    }
    Ok(named)
}

fn namespace_of(row: &Row<'_>) -> Option<NamespaceId> {
    row.key.first_chunk().map(|id| NamespaceId(u32::from_be_bytes(*id)))
}

fn forget_staged(batch: &mut Batch<'_>, region: RegionId) -> Result<(), EngineError> {
    for id in staged(batch, region)?.into_keys() {
        batch.remove(id);
        batch.delete(META, region::staged_key(region, id));
    }
    Ok(())
}

fn show_staged(batch: &mut Batch<'_>, region: RegionId) -> Result<(), EngineError> {
    for (id, info) in staged(batch, region)? {
        batch.delete(META, region::staged_key(region, id));
        batch.update(info);
    }
    Ok(())
}

/// Returns how many records the row says that there will be.
fn restore_row(batch: &mut Batch<'_>, region: RegionId, row: &Row<'_>) -> Result<u64, EngineError> {
    if row.family != META {
        batch.put(row.family, row.key.to_vec(), Bytes::copy_from_slice(row.value));
        return Ok(0);
    }
    if region::meta_of_snapshot(region, row.key)? != region::counters_key(region) {
        let info = NamespaceInfo::decode(row.value)?;
        batch.put(META, region::staged_key(region, info.id), Bytes::copy_from_slice(row.value));
        return Ok(info.keys);
    }
    let (saved, own) = (Counters::decode(row.value)?, Counters::read(batch, region)?);
    let larger = Counters {
        last_id: saved.last_id.max(own.last_id),
        revision: saved.revision.max(own.revision),
        restoring: own.restoring,
    };
    larger.write(batch, region);
    Ok(0)
}
