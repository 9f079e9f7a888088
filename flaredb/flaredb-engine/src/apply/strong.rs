//! Commands for Strong namespaces: evaluate the compares, apply the writes at one new revision, and record
//! its history.

use std::{collections::BTreeMap, ops::ControlFlow::Break};

use bytes::Bytes;
use flaredb_proto::{
    limits::CONFLICT_BYTES_MAX,
    prefix_end,
    v1::{
        CasCommit, CasDelete, CasPut, CompactHistory, Compare, Conflict, NamespaceMode, Write,
        flare_response::Outcome, refused::Reason, write::Op,
    },
};

use super::{
    CommandError, CommandResult, check_key_prefix, check_quota, expiry::Lifetimes, idempotency::RequestId,
    rejection, require_namespace,
};
use crate::{
    EngineError, NamespaceId, NamespaceInfo, Revision, Span, batch::Batch, growth::Growth, recent::Current,
    transaction::Transaction,
};

/// The other store would make such a record permanent.
pub(super) const MIGRATION_WITH_TTL: &str =
    "a namespace that migrates from or to another store cannot have records with a time to live";

/// The records that a command's compares have read, so that its writes need not read them again.
pub(super) type ComparedRecords<'a> = BTreeMap<&'a [u8], Option<Current>>;

/// One write of a batch, with the record's current state.
pub(super) struct PlannedWrite {
    key: Bytes,
    /// The new value; `None` deletes.
    value: Option<Bytes>,
    /// 0 for a permanent record.
    ttl_ms: u64,
    previous: Option<Current>,
}

pub(super) fn put(transaction: &mut Transaction<'_>, put: CasPut) -> CommandResult {
    let compare = Compare { key: put.key.clone(), version: put.expected_version, ..Compare::default() };
    let write = Write { key: put.key, op: Some(Op::Put(put.value)) };
    compare_and_write(transaction, put.namespace_id, &[compare], vec![write], &[], &put.idempotency_id)
}

pub(super) fn delete(transaction: &mut Transaction<'_>, delete: CasDelete) -> CommandResult {
    if delete.expected_version == 0 {
        return Err(rejection(Reason::Invalid, "a delete of an absent record"));
    }
    let compare = Compare { key: delete.key.clone(), version: delete.expected_version, ..Compare::default() };
    let write = Write { key: delete.key, op: Some(Op::Delete(true)) };
    compare_and_write(transaction, delete.namespace_id, &[compare], vec![write], &[], &delete.idempotency_id)
}

/// `ttls_ms` has the time to live of each write, or is empty.
pub(super) fn commit(transaction: &mut Transaction<'_>, commit: CasCommit, ttls_ms: &[u64]) -> CommandResult {
    compare_and_write(
        transaction,
        commit.namespace_id,
        &commit.compares,
        commit.writes,
        ttls_ms,
        &commit.idempotency_id,
    )
}

fn compare_and_write(
    transaction: &mut Transaction<'_>,
    namespace_id: u32,
    compares: &[Compare],
    writes: Vec<Write>,
    ttls_ms: &[u64],
    idempotency_id: &Bytes,
) -> CommandResult {
    let format = transaction.format;
    let batch = &mut transaction.batch;
    let info = require_namespace(batch, namespace_id, NamespaceMode::Strong)?;
    let request_id = RequestId::new(format, idempotency_id, compares, &writes, ttls_ms);
    // Check the id even if the records have moved, so that a retry learns that it was already applied here.
    if let Some(request_id) = &request_id
        && let Some(revision) = request_id.find(batch, info.id)?
    {
        return Ok(Outcome::Done(revision));
    }
    if info.blocking_move().is_some() {
        return Err(rejection(Reason::Moved, info.name.clone()));
    }
    let has_ttl = ttls_ms.iter().any(|ttl_ms| *ttl_ms > 0);
    if has_ttl && info.moving.is_some() {
        return Err(rejection(Reason::Fenced, MIGRATION_WITH_TTL));
    }
    let compared = check_compares(batch, format, &info, compares)?;
    let steps = plan_writes(batch, &info, writes, ttls_ms, &compared)?;
    if steps.is_empty() {
        return Ok(Outcome::Done(info.revision));
    }
    let mut growth = Growth::default();
    for step in &steps {
        let size = |value_bytes: usize| step.key.len() + value_bytes;
        let previous = step.previous.map(|previous| size(previous.value_bytes));
        growth.add(previous, step.value.as_ref().map(|value| size(value.len())));
    }
    check_quota(growth, &info)?;
    let revision = transaction.begin(&info);
    if has_ttl || info.expiring_records() > 0 {
        replace_lifetimes(transaction, &info, &steps, revision.number())?;
    }
    // Release the `Arc` so that the batch can update it without cloning.
    drop(info);
    let number = write_revision(transaction, revision, steps);
    if let Some(request_id) = request_id {
        request_id.store(&mut transaction.batch, NamespaceId(namespace_id), number);
    }
    Ok(Outcome::Done(number))
}

/// Gives each written record the time to live of its write, or none.
fn replace_lifetimes(
    transaction: &mut Transaction<'_>,
    info: &NamespaceInfo,
    steps: &[PlannedWrite],
    version: u64,
) -> Result<(), EngineError> {
    let mut lifetimes = Lifetimes::open(transaction, info);
    for step in steps {
        if step.previous.is_some() {
            lifetimes.remove(&step.key)?;
        }
        if step.value.is_some() && step.ttl_ms > 0 {
            lifetimes.add(&step.key, version, step.ttl_ms);
        }
    }
    lifetimes.close();
    Ok(())
}

/// Applies `steps` as one revision and returns its number.
pub(super) fn write_revision(
    transaction: &mut Transaction<'_>,
    mut revision: Revision,
    steps: Vec<PlannedWrite>,
) -> u64 {
    for step in steps {
        transaction.write(&mut revision, &step.key, step.value, step.previous);
    }
    transaction.finish(&revision);
    revision.number()
}

fn check_compares<'a>(
    batch: &mut Batch<'_>,
    format: u32,
    info: &NamespaceInfo,
    compares: &'a [Compare],
) -> Result<ComparedRecords<'a>, CommandError> {
    let mut compared = ComparedRecords::new();
    let mut conflicts = Vec::new();
    let mut bytes = 0;
    for compare in compares {
        // Format 1 has no prefix compares and treats them as record compares.
        let conflict = match compare.nothing_under.is_empty() || format < 2 {
            true => compare_record(batch, info, compare, &mut compared, bytes <= CONFLICT_BYTES_MAX)?,
            false => compare_prefix(batch, info, &compare.nothing_under)?,
        };
        if let Some(mut conflict) = conflict {
            bytes += conflict.actual_value.len();
            if bytes > CONFLICT_BYTES_MAX {
                conflict.actual_value = Bytes::new();
            }
            conflicts.push(conflict);
        }
    }
    if conflicts.is_empty() { Ok(compared) } else { Err(CommandError::Conflicts(conflicts)) }
}

fn compare_record<'a>(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    compare: &'a Compare,
    compared: &mut ComparedRecords<'a>,
    reports_value: bool,
) -> Result<Option<Conflict>, CommandError> {
    check_key_prefix(info, &compare.key)?;
    let current = batch.current(info.id, &compare.key)?;
    let actual = current.map_or(0, |current| current.version);
    if actual == compare.version {
        compared.insert(&compare.key, current);
        return Ok(None);
    }
    let reported = current.filter(|_| reports_value);
    let value = reported.map(|current| batch.value(info.id, &compare.key, current)).transpose()?;
    let key = compare.key.clone();
    let expected = compare.version;
    Ok(Some(Conflict { key, expected, actual, actual_value: value.unwrap_or_default() }))
}

/// Returns the first record under `prefix` as a conflict.
fn compare_prefix(
    batch: &Batch<'_>,
    info: &NamespaceInfo,
    prefix: &Bytes,
) -> Result<Option<Conflict>, CommandError> {
    check_key_prefix(info, prefix)?;
    let end = prefix_end(prefix).map(Bytes::from);
    let span = Span { start: prefix.clone(), end, revision: None };
    let mut first = None;
    batch.visit(info.id, &span, &mut |record| {
        let key = Bytes::copy_from_slice(record.key);
        let actual_value = Bytes::copy_from_slice(record.value);
        first = Some(Conflict { key, expected: 0, actual: record.version, actual_value });
        Break(())
    })?;
    Ok(first)
}

/// Validates the writes and looks up their current records. Deletes of absent records are dropped.
pub(super) fn plan_writes(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    writes: Vec<Write>,
    ttls_ms: &[u64],
    compared: &ComparedRecords<'_>,
) -> Result<Vec<PlannedWrite>, CommandError> {
    let mut steps: Vec<PlannedWrite> = Vec::with_capacity(writes.len());
    for (position, write) in writes.into_iter().enumerate() {
        check_key_prefix(info, &write.key)?;
        let value = match write.op {
            Some(Op::Put(value)) => Some(value),
            Some(Op::Delete(_)) => None,
            None => return Err(rejection(Reason::Invalid, "a write that neither puts nor deletes")),
        };
        let previous = match compared.get(&write.key[..]) {
            Some(current) => *current,
            None => batch.current(info.id, &write.key)?,
        };
        if value.is_some() || previous.is_some() {
            let ttl_ms = ttls_ms.get(position).copied().unwrap_or(0);
            steps.push(PlannedWrite { key: write.key, value, ttl_ms, previous });
        }
    }
    let mut keys: Vec<&Bytes> = steps.iter().map(|step| &step.key).collect();
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(rejection(Reason::Invalid, "a batch that writes one key twice"));
    }
    Ok(steps)
}

/// Compacts history up to and including the given revision.
pub(super) fn compact(transaction: &mut Transaction<'_>, compact: &CompactHistory) -> CommandResult {
    let info = require_namespace(&transaction.batch, compact.namespace_id, NamespaceMode::Strong)?;
    let ids_revision = compact.ids_revision.unwrap_or(compact.revision);
    Ok(Outcome::Done(transaction.compact_with_ids(&info, compact.revision, Some(ids_revision))?))
}
