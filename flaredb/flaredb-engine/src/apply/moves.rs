//! Commands that migrate a namespace's records from another store, and back.
//!
//! Versions and revisions are preserved, so those that clients hold stay valid. The migrator holds a lock in
//! the other store and sends its fencing token as the epoch of each step. Steps with a stale epoch are
//! rejected. Completed steps are skipped, so every step is idempotent.

use std::sync::Arc;

use flaredb_proto::{
    limits::REVISION_GAP,
    v1::{
        BeginImportRequest, EndImportRequest, ImportRequest, ImportedRevision, LeaveRequest, Move,
        NamespaceMode, Record, flare_response::Outcome, r#move::State, refused::Reason,
    },
    validate,
};

use super::{CommandError, CommandResult, admin, check_key_prefix, rejection, strong};
use crate::{
    NamespaceInfo,
    batch::Batch,
    counters::{Counters, add_namespace_at},
    transaction::Transaction,
};

pub(super) fn begin(transaction: &mut Transaction<'_>, request: BeginImportRequest) -> CommandResult {
    let batch = &mut transaction.batch;
    let region = transaction.region;
    let existing = batch.table.get_by_name(&request.namespace).cloned();
    if let Some(info) = &existing {
        check_epoch(info, request.epoch)?;
        if !request.anew && migration_state(info) == Some(State::Arriving) {
            return Ok(take_over(batch, info, request));
        }
        check_can_discard(info, request.opened_at)?;
        admin::remove(batch, region, info)?;
    }
    admin::prepare_new_namespace(batch, region)?;
    let BeginImportRequest { namespace, key_prefix, epoch, endpoints, revision, .. } = request;
    let migration = Move { state: State::Arriving.into(), epoch, endpoints, ..Move::default() };
    let info = NamespaceInfo {
        key_prefix,
        revision,
        moving: Some(Arc::new(migration)),
        ..NamespaceInfo::empty(namespace)
    };
    Ok(Outcome::Namespace(add_namespace_at(batch, region, info)?.into()))
}

/// Refuses to discard records that may have no other copy. The caller's view may be stale: since it was read,
/// another migrator may have opened the namespace and started migrating it back.
fn check_can_discard(info: &NamespaceInfo, expected_opened_at: u64) -> Result<(), CommandError> {
    let opened_at = info.moving.as_ref().map_or(0, |migration| migration.opened_at);
    let view_is_current = migration_state(info) == Some(State::Arriving) || opened_at == expected_opened_at;
    if view_is_current && (info.blocking_move().is_some() || info.keys == 0) {
        return Ok(());
    }
    let message = format!("namespace {:?} holds {} records of its own", info.name, info.keys);
    Err(rejection(Reason::NotEmpty, message))
}

fn take_over(batch: &mut Batch<'_>, info: &NamespaceInfo, request: BeginImportRequest) -> Outcome {
    let BeginImportRequest { epoch, endpoints, .. } = request;
    update_migration(batch, info, |_, migration| Move { epoch, endpoints, ..migration })
}

pub(super) fn import(transaction: &mut Transaction<'_>, request: ImportRequest) -> CommandResult {
    let info = namespace_at_epoch(&transaction.batch, &request.namespace, request.epoch)?;
    let migration = active_import(&info)?;
    check_import(&info, migration, &request)?;
    let is_new = |record: &Record| !migration.copied && record.key[..] > migration.copied_to[..];
    let last = request.records.last().filter(|last| is_new(last));
    let copied_to = last.map_or_else(|| migration.copied_to.clone(), |last| last.key.clone());
    for Record { key, value, version } in request.records.into_iter().filter(is_new) {
        transaction.import_record(info.id, &key, value, version);
    }
    for revision in request.revisions {
        import_revision(transaction, &info, revision)?;
    }
    let copied = migration.copied || request.copied;
    Ok(update_migration(&mut transaction.batch, &info, |_, migration| Move {
        copied,
        copied_to,
        ..migration
    }))
}

/// Runs all checks that can reject the import, before anything is written.
fn check_import(info: &NamespaceInfo, migration: &Move, request: &ImportRequest) -> Result<(), CommandError> {
    validate::import(request).map_err(|invalid| rejection(Reason::Invalid, invalid.to_string()))?;
    if !request.revisions.is_empty() && !migration.copied {
        return Err(rejection(Reason::Invalid, "revisions sent before the initial copy is complete"));
    }
    if request
        .records
        .iter()
        .any(|record| !migration.copied && !(1..=info.revision).contains(&record.version))
    {
        return Err(rejection(Reason::Invalid, "a record's version is outside the copied revision range"));
    }
    let write_keys = request.revisions.iter().flat_map(|revision| &revision.writes).map(|write| &write.key);
    let mut keys = request.records.iter().map(|record| &record.key).chain(write_keys);
    keys.try_for_each(|key| check_key_prefix(info, key))
}

fn import_revision(
    transaction: &mut Transaction<'_>,
    info: &NamespaceInfo,
    revision: ImportedRevision,
) -> Result<(), CommandError> {
    let ImportedRevision { revision: number, writes } = revision;
    if transaction.namespace(info.id).is_none_or(|info| number <= info.revision) {
        return Ok(());
    }
    let steps =
        strong::plan_writes(&mut transaction.batch, info, writes, &[], &strong::ComparedRecords::new())?;
    let open_revision = transaction.begin_at(info, number);
    strong::write_revision(transaction, open_revision, steps);
    transaction.batch.change(info.id, |info| info.revision = number);
    Ok(())
}

pub(super) fn end(transaction: &mut Transaction<'_>, request: &EndImportRequest) -> CommandResult {
    let batch = &mut transaction.batch;
    let region = transaction.region;
    let info = namespace_at_epoch(batch, &request.namespace, request.epoch)?;
    if migration_state(&info) == Some(State::Here) {
        return Ok(Outcome::Namespace((*info).clone().into()));
    }
    if !active_import(&info)?.copied {
        return Err(rejection(Reason::Invalid, "the initial copy is not complete"));
    }
    let left_at = info.revision.max(request.revision);
    let opened_at = left_at.max(Counters::read(batch, region)?.revision) + REVISION_GAP;
    Ok(update_migration(batch, &info, |info, migration| {
        info.revision = opened_at;
        Move { state: State::Here.into(), left_at, opened_at, ..migration }
    }))
}

pub(super) fn leave(transaction: &mut Transaction<'_>, request: LeaveRequest) -> CommandResult {
    let batch = &mut transaction.batch;
    let info = namespace_at_epoch(batch, &request.namespace, request.epoch)?;
    if info.mode != NamespaceMode::Strong {
        return Err(rejection(Reason::WrongMode, info.name.clone()));
    }
    if migration_state(&info) == Some(State::Arriving) {
        return Err(rejection(Reason::Moved, info.name.clone()));
    }
    if info.expiring_records() > 0 {
        return Err(rejection(Reason::NotEmpty, strong::MIGRATION_WITH_TTL));
    }
    let LeaveRequest { epoch, endpoints, .. } = request;
    Ok(update_migration(batch, &info, |_, migration| Move {
        state: State::Gone.into(),
        epoch,
        endpoints,
        ..migration
    }))
}

fn migration_state(info: &NamespaceInfo) -> Option<State> {
    info.moving.as_ref().map(|migration| migration.state())
}

fn namespace_at_epoch(batch: &Batch<'_>, name: &str, epoch: u64) -> Result<Arc<NamespaceInfo>, CommandError> {
    let info = batch.table.get_by_name(name).cloned();
    let info = info.ok_or_else(|| rejection(Reason::NoSuchNamespace, name))?;
    check_epoch(&info, epoch)?;
    Ok(info)
}

fn check_epoch(info: &NamespaceInfo, epoch: u64) -> Result<(), CommandError> {
    match &info.moving {
        Some(migration) if migration.epoch > epoch => {
            let message =
                format!("another migrator now owns {:?}, under epoch {}", info.name, migration.epoch);
            Err(rejection(Reason::Fenced, message))
        }
        _ => Ok(()),
    }
}

fn active_import(info: &NamespaceInfo) -> Result<&Move, CommandError> {
    let migration = info.moving.as_deref().filter(|migration| migration.state() == State::Arriving);
    migration
        .ok_or_else(|| rejection(Reason::Invalid, format!("no migration to {:?} is in progress", info.name)))
}

/// Updates the migration state and returns the updated namespace.
fn update_migration(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    update: impl FnOnce(&mut NamespaceInfo, Move) -> Move,
) -> Outcome {
    let mut updated =
        batch.table.get(info.id).map_or_else(|| info.clone(), |info| NamespaceInfo::clone(info));
    let migration = updated.moving.take().map(Arc::unwrap_or_clone).unwrap_or_default();
    updated.moving = Some(Arc::new(update(&mut updated, migration)));
    batch.update(updated.clone());
    Outcome::Namespace(updated.into())
}
