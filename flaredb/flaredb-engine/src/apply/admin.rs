//! Commands that create and delete namespaces and restore snapshots.

use std::collections::BTreeMap;

use bytes::Bytes;
use flaredb_proto::limits::NAMESPACES_MAX;
use flaredb_proto::v1::{
    CreateNamespaceRequest, NamespaceMode, RestoreRecords, flare_response::Outcome, refused::Reason,
};

use super::{CommandError, CommandResult, rejection};
use crate::{
    EngineError, NamespaceId, NamespaceInfo, RegionId,
    batch::Batch,
    counters::{Counters, add_namespace},
    engine::META,
    format,
    namespace::PROJECT_ID_FLAG,
    region,
    snapshot::{self, Row},
    transaction::Transaction,
};

pub(super) fn create(transaction: &mut Transaction<'_>, request: CreateNamespaceRequest) -> CommandResult {
    if request.mode() == NamespaceMode::Unspecified {
        return Err(rejection(Reason::Invalid, "a namespace without a mode"));
    }
    if transaction.batch.table.get_by_name(&request.name).is_some() {
        return Err(rejection(Reason::NamespaceExists, request.name));
    }
    prepare_new_namespace(&mut transaction.batch, transaction.region)?;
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

/// Enforces the namespace limit and discards any unfinished restore.
pub(super) fn prepare_new_namespace(batch: &mut Batch<'_>, region: RegionId) -> Result<(), CommandError> {
    if batch.table.len() >= NAMESPACES_MAX {
        let message = format!("the limit of {NAMESPACES_MAX} namespaces is reached");
        return Err(rejection(Reason::QuotaExceeded, message));
    }
    // An unfinished restore has lost the race. Its rows must not end up in the new namespace.
    discard_staged(batch, region)?;
    Ok(())
}

pub(super) fn delete(batch: &mut Batch<'_>, region: RegionId, name: &str) -> CommandResult {
    let info = batch.table.get_by_name(name).cloned();
    let info = info.ok_or_else(|| rejection(Reason::NoSuchNamespace, name))?;
    remove(batch, region, &info)?;
    Ok(Outcome::Done(info.revision))
}

/// Deletes a namespace and its data. Its revisions are never reused.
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

/// Writes rows of a saved snapshot, which passed through [`crate::Renewal`] before being proposed. The
/// namespaces are staged and become visible with the last chunk. Among concurrent restores, only the most
/// recently started one continues. The namespaces of projects may stay if the snapshot has none.
pub(super) fn restore(transaction: &mut Transaction<'_>, restore: &RestoreRecords) -> CommandResult {
    let region = transaction.region;
    let tracks_owner = transaction.format() >= 2;
    let keeps_projects = transaction.format() >= format::PROJECTS;
    let batch = &mut transaction.batch;
    if batch.table.iter().any(|info| !keeps_projects || info.project().is_none()) {
        return Err(rejection(Reason::NotEmpty, "the cluster already has namespaces"));
    }
    if tracks_owner && !restore.first {
        let owner = Counters::read(batch, region)?.restore_id;
        // The restore may have started before format 2, when no owner was recorded.
        let owner_is_known = !owner.is_empty() || staged_namespaces(batch, region)?.is_empty();
        if owner_is_known && owner != restore.restore_id {
            return Err(rejection(Reason::Fenced, "superseded by a newer restore"));
        }
    }
    // Validate before writing, because a rejected command must change nothing.
    let rows: Vec<Row<'_>> =
        snapshot::rows(&restore.rows).collect::<Result<_, _>>().map_err(malformed_snapshot)?;
    let already_staged = if restore.first { BTreeMap::new() } else { staged_namespaces(batch, region)? };
    let declared = declared_namespaces(region, &rows)?;
    if batch.table.len() > 0 && declared.keys().any(|id| id.0 >= PROJECT_ID_FLAG) {
        return Err(rejection(
            Reason::NotEmpty,
            "the cluster and the snapshot both have namespaces of projects",
        ));
    }
    let is_declared = |id: &NamespaceId| already_staged.contains_key(id) || declared.contains_key(id);
    let mut data_rows = rows.iter().filter(|row| row.family != META);
    if !data_rows.all(|row| row_namespace(row).as_ref().is_some_and(is_declared)) {
        return Err(rejection(Reason::Invalid, "rows of a namespace that the snapshot does not name"));
    }
    if restore.first {
        discard_staged(batch, region)?;
    }
    if tracks_owner {
        let restore_id = if restore.last { Vec::new() } else { restore.restore_id.to_vec() };
        Counters { restore_id, ..Counters::read(batch, region)? }.write(batch, region);
    }
    let mut records = 0;
    for row in rows {
        records += restore_row(batch, region, &row)?;
    }
    if restore.last {
        publish_staged(batch, region)?;
    }
    Ok(Outcome::Done(records))
}

fn malformed_snapshot(_error: EngineError) -> CommandError {
    rejection(Reason::Invalid, "malformed snapshot rows")
}

type NamespaceMap = BTreeMap<NamespaceId, NamespaceInfo>;

/// Returns the namespaces of an unfinished restore.
fn staged_namespaces(batch: &Batch<'_>, region: RegionId) -> Result<NamespaceMap, EngineError> {
    let (start, end) = region::staged_range(region);
    let rows = batch.rows(META, &start, &end, usize::MAX)?;
    let info = |(_, row): (_, Bytes)| NamespaceInfo::decode(&row).map(|info| (info.id, info));
    rows.into_iter().map(info).collect()
}

/// Returns the namespaces declared in `rows`, validating all metadata rows.
fn declared_namespaces(region: RegionId, rows: &[Row<'_>]) -> Result<NamespaceMap, CommandError> {
    let mut declared = NamespaceMap::new();
    for row in rows.iter().filter(|row| row.family == META) {
        let meta_key = region::remap_meta_key(region, row.key).map_err(malformed_snapshot)?;
        if region::is_namespace(region, &meta_key) {
            let info = NamespaceInfo::decode(row.value).map_err(malformed_snapshot)?;
            declared.insert(info.id, info);
        } else if meta_key == region::counters_key(region) {
            Counters::decode(row.value).map_err(malformed_snapshot)?;
        } else {
            // This is the format row. Format 1 releases reject it, and all replicas must behave the same.
            return Err(rejection(Reason::Invalid, "a metadata row that cannot be restored"));
        }
    }
    Ok(declared)
}

fn row_namespace(row: &Row<'_>) -> Option<NamespaceId> {
    row.key.first_chunk().map(|id| NamespaceId(u32::from_be_bytes(*id)))
}

fn discard_staged(batch: &mut Batch<'_>, region: RegionId) -> Result<(), EngineError> {
    for id in staged_namespaces(batch, region)?.into_keys() {
        batch.remove(id);
        batch.delete(META, region::staged_key(region, id));
    }
    Ok(())
}

fn publish_staged(batch: &mut Batch<'_>, region: RegionId) -> Result<(), EngineError> {
    for (id, info) in staged_namespaces(batch, region)? {
        batch.delete(META, region::staged_key(region, id));
        batch.update(info);
    }
    Ok(())
}

/// Writes one row. Returns the record count of a namespace descriptor, and 0 for other rows.
fn restore_row(batch: &mut Batch<'_>, region: RegionId, row: &Row<'_>) -> Result<u64, EngineError> {
    if row.family != META {
        batch.put(row.family, row.key.to_vec(), Bytes::copy_from_slice(row.value));
        return Ok(0);
    }
    if region::remap_meta_key(region, row.key)? != region::counters_key(region) {
        let info = NamespaceInfo::decode(row.value)?;
        batch.put(META, region::staged_key(region, info.id), Bytes::copy_from_slice(row.value));
        return Ok(info.keys);
    }
    let saved = Counters::decode(row.value)?;
    let current = Counters::read(batch, region)?;
    let merged = Counters {
        last_id: saved.last_id.max(current.last_id),
        revision: saved.revision.max(current.revision),
        restore_id: current.restore_id,
    };
    merged.write(batch, region);
    Ok(0)
}
