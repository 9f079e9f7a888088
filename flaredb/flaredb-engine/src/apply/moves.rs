//! Commands that move the records of a namespace here from another store, and back.
//!
//! Records keep the versions, and changes the revisions, that they had there, so what clients know of both stays true.
//! Who moves them holds a lock in the other store, whose number is the epoch of every step: one that comes from somebody
//! who has lost the lock meanwhile is refused. Steps that are done already are passed over, so all may be repeated.

use std::sync::Arc;

use flaredb_proto::{
    limits::REVISION_GAP,
    v1::{
        BeginImportRequest, EndImportRequest, ImportRequest, ImportedRevision, LeaveRequest, Move,
        NamespaceMode, Record, flare_response::Outcome, r#move::State, refused::Reason,
    },
    validate,
};

use super::{Effect, Stop, admin, inside_prefix, refused, strong};
use crate::{
    NamespaceInfo,
    batch::Batch,
    counters::{Counters, add_namespace_at},
    transaction::Transaction,
};

pub(super) fn begin(transaction: &mut Transaction<'_>, request: BeginImportRequest) -> Effect {
    let (batch, region) = (&mut transaction.batch, transaction.region);
    let known = batch.table.named(&request.namespace).cloned();
    if let Some(info) = &known {
        check_epoch(info, request.epoch)?;
        if !request.anew && state(info) == Some(State::Arriving) {
            return Ok(take_over(batch, info, request));
        }
        may_forget(info, request.opened_at)?;
        admin::remove(batch, region, info)?;
    }
    admin::make_way(batch, region)?;
    let BeginImportRequest { namespace, key_prefix, epoch, endpoints, revision, .. } = request;
    let moving = Move { state: State::Arriving.into(), epoch, endpoints, ..Move::default() };
    let info = NamespaceInfo {
        key_prefix,
        revision,
        moving: Some(Arc::new(moving)),
        ..NamespaceInfo::empty(namespace)
    };
    Ok(Outcome::Namespace(add_namespace_at(batch, region, info)?.into()))
}

/// Refuses to forget records that may be nowhere else. Who asks may have looked before somebody opened the namespace, and
/// somebody had the records go back.
fn may_forget(info: &NamespaceInfo, returned: u64) -> Result<(), Stop> {
    let opened_at = info.moving.as_ref().map_or(0, |moving| moving.opened_at);
    let is_known = state(info) == Some(State::Arriving) || opened_at == returned;
    if is_known && (info.away().is_some() || info.keys == 0) {
        return Ok(());
    }
    let holds = format!("namespace {:?} holds {} records of its own", info.name, info.keys);
    Err(refused(Reason::NotEmpty, holds))
}

fn take_over(batch: &mut Batch<'_>, info: &NamespaceInfo, request: BeginImportRequest) -> Outcome {
    let BeginImportRequest { epoch, endpoints, .. } = request;
    change(batch, info, |_, moving| Move { epoch, endpoints, ..moving })
}

pub(super) fn import(transaction: &mut Transaction<'_>, request: ImportRequest) -> Effect {
    let info = named(&transaction.batch, &request.namespace, request.epoch)?;
    let moving = arriving(&info)?;
    check_import(&info, moving, &request)?;
    let is_new = |record: &Record| !moving.copied && record.key[..] > moving.copied_to[..];
    let last = request.records.last().filter(|last| is_new(last));
    let copied_to = last.map_or_else(|| moving.copied_to.clone(), |last| last.key.clone());
    for Record { key, value, version } in request.records.into_iter().filter(is_new) {
        transaction.take_in(info.id, &key, value, version);
    }
    for revision in request.revisions {
        import_revision(transaction, &info, revision)?;
    }
    let copied = moving.copied || request.copied;
    Ok(change(&mut transaction.batch, &info, |_, moving| Move { copied, copied_to, ..moving }))
}

/// Everything that could be refused is, before anything is written.
fn check_import(info: &NamespaceInfo, moving: &Move, request: &ImportRequest) -> Result<(), Stop> {
    validate::import(request).map_err(|invalid| refused(Reason::Invalid, invalid.to_string()))?;
    if !request.revisions.is_empty() && !moving.copied {
        return Err(refused(Reason::Invalid, "revisions before all records are here"));
    }
    if request.records.iter().any(|record| !moving.copied && !(1..=info.revision).contains(&record.version)) {
        return Err(refused(Reason::Invalid, "a record from after the revision that is copied"));
    }
    let written = request.revisions.iter().flat_map(|revision| &revision.writes).map(|write| &write.key);
    let mut keys = request.records.iter().map(|record| &record.key).chain(written);
    keys.try_for_each(|key| inside_prefix(info, key))
}

fn import_revision(
    transaction: &mut Transaction<'_>,
    info: &NamespaceInfo,
    revision: ImportedRevision,
) -> Result<(), Stop> {
    let ImportedRevision { revision: number, writes } = revision;
    if transaction.namespace(info.id).is_none_or(|info| number <= info.revision) {
        return Ok(());
    }
    let steps = strong::plan(&mut transaction.batch, info, writes)?;
    let begun = transaction.begin_at(info, number);
    strong::carry_out(transaction, begun, steps);
    transaction.batch.change(info.id, |info| info.revision = number);
    Ok(())
}

pub(super) fn end(transaction: &mut Transaction<'_>, request: &EndImportRequest) -> Effect {
    let (batch, region) = (&mut transaction.batch, transaction.region);
    let info = named(batch, &request.namespace, request.epoch)?;
    if state(&info) == Some(State::Here) {
        return Ok(Outcome::Namespace((*info).clone().into()));
    }
    if !arriving(&info)?.copied {
        return Err(refused(Reason::Invalid, "not all records are here"));
    }
    let left_at = info.revision.max(request.revision);
    let opened_at = left_at.max(Counters::read(batch, region)?.revision) + REVISION_GAP;
    Ok(change(batch, &info, |info, moving| {
        info.revision = opened_at;
        Move { state: State::Here.into(), left_at, opened_at, ..moving }
    }))
}

pub(super) fn leave(transaction: &mut Transaction<'_>, request: LeaveRequest) -> Effect {
    let batch = &mut transaction.batch;
    let info = named(batch, &request.namespace, request.epoch)?;
    if info.mode != NamespaceMode::Strong {
        return Err(refused(Reason::WrongMode, info.name.clone()));
    }
    if state(&info) == Some(State::Arriving) {
        return Err(refused(Reason::Moved, info.name.clone()));
    }
    let LeaveRequest { epoch, endpoints, .. } = request;
    Ok(change(batch, &info, |_, moving| Move { state: State::Gone.into(), epoch, endpoints, ..moving }))
}

fn state(info: &NamespaceInfo) -> Option<State> {
    info.moving.as_ref().map(|moving| moving.state())
}

fn named(batch: &Batch<'_>, name: &str, epoch: u64) -> Result<Arc<NamespaceInfo>, Stop> {
    let info = batch.table.named(name).cloned();
    let info = info.ok_or_else(|| refused(Reason::NoSuchNamespace, name))?;
    check_epoch(&info, epoch)?;
    Ok(info)
}

fn check_epoch(info: &NamespaceInfo, epoch: u64) -> Result<(), Stop> {
    match &info.moving {
        Some(moving) if moving.epoch > epoch => {
            let newer = format!("another migrator now owns {:?}, under epoch {}", info.name, moving.epoch);
            Err(refused(Reason::Fenced, newer))
        }
        _ => Ok(()),
    }
}

fn arriving(info: &NamespaceInfo) -> Result<&Move, Stop> {
    let moving = info.moving.as_deref().filter(|moving| moving.state() == State::Arriving);
    moving.ok_or_else(|| refused(Reason::Invalid, format!("no migration to {:?} is in progress", info.name)))
}

/// Changes what is known of a move, and returns the namespace as it is then.
fn change(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    change: impl FnOnce(&mut NamespaceInfo, Move) -> Move,
) -> Outcome {
    let mut now = batch.table.get(info.id).map_or_else(|| info.clone(), |info| NamespaceInfo::clone(info));
    let moving = now.moving.take().map(Arc::unwrap_or_clone).unwrap_or_default();
    now.moving = Some(Arc::new(change(&mut now, moving)));
    batch.update(now.clone());
    Outcome::Namespace(now.into())
}
