//! Commands of Strong namespaces: compares, then writes under one new revision, then its history.

use std::ops::ControlFlow::Break;

use bytes::Bytes;
use flaredb_proto::{
    limits::CONFLICT_BYTES_MAX,
    prefix_end,
    v1::{
        CasCommit, CasDelete, CasPut, CompactHistory, Compare, Conflict, NamespaceMode, Write,
        flare_response::Outcome, refused::Reason, write::Op,
    },
};

use super::{Effect, Stop, idempotency::RequestId, inside_prefix, namespace, refused, within_quota};
use crate::{
    NamespaceId, NamespaceInfo, Revision, Span, batch::Batch, growth::Growth, recent::Current,
    transaction::Transaction,
};

/// One write of a batch with what it meets.
pub(super) struct Step {
    key: Bytes,
    /// The new value; `None` deletes.
    value: Option<Bytes>,
    before: Option<Current>,
}

pub(super) fn put(transaction: &mut Transaction<'_>, put: CasPut) -> Effect {
    let compare = Compare { key: put.key.clone(), version: put.expected_version, ..Compare::default() };
    let write = Write { key: put.key, op: Some(Op::Put(put.value)) };
    change(transaction, put.namespace_id, &[compare], vec![write], &put.idempotency_id)
}

pub(super) fn delete(transaction: &mut Transaction<'_>, delete: CasDelete) -> Effect {
    if delete.expected_version == 0 {
        return Err(refused(Reason::Invalid, "a delete of an absent record"));
    }
    let compare = Compare { key: delete.key.clone(), version: delete.expected_version, ..Compare::default() };
    let write = Write { key: delete.key, op: Some(Op::Delete(true)) };
    change(transaction, delete.namespace_id, &[compare], vec![write], &delete.idempotency_id)
}

pub(super) fn commit(transaction: &mut Transaction<'_>, commit: CasCommit) -> Effect {
    change(transaction, commit.namespace_id, &commit.compares, commit.writes, &commit.idempotency_id)
}

fn change(
    transaction: &mut Transaction<'_>,
    namespace_id: u32,
    compares: &[Compare],
    writes: Vec<Write>,
    idempotency_id: &Bytes,
) -> Effect {
    let format = transaction.format;
    let batch = &mut transaction.batch;
    let info = namespace(batch, namespace_id, NamespaceMode::Strong)?;
    let request_id = RequestId::new(format, idempotency_id, compares, &writes);
    // Also where the records have gone: who asks learns there whether it had happened here before.
    if let Some(request_id) = &request_id
        && let Some(revision) = request_id.find(batch, info.id)?
    {
        return Ok(Outcome::Done(revision));
    }
    if info.away().is_some() {
        return Err(refused(Reason::Moved, info.name.clone()));
    }
    check(batch, format, &info, compares)?;
    let steps = plan(batch, &info, writes)?;
    if steps.is_empty() {
        return Ok(Outcome::Done(info.revision));
    }
    let mut growth = Growth::default();
    for step in &steps {
        let size = |value_bytes: usize| step.key.len() + value_bytes;
        let before = step.before.map(|before| size(before.value_bytes));
        growth.add(before, step.value.as_ref().map(|value| size(value.len())));
    }
    within_quota(growth, &info)?;
    let revision = transaction.begin(&info);
    // The batch changes it in place, unless somebody else holds it.
    drop(info);
    let number = carry_out(transaction, revision, steps);
    if let Some(request_id) = request_id {
        request_id.store(&mut transaction.batch, NamespaceId(namespace_id), number);
    }
    Ok(Outcome::Done(number))
}

/// Writes a whole revision; returns its number.
pub(super) fn carry_out(transaction: &mut Transaction<'_>, mut revision: Revision, steps: Vec<Step>) -> u64 {
    for step in steps {
        transaction.write(&mut revision, &step.key, step.value, step.before);
    }
    transaction.finish(&revision);
    revision.number()
}

fn check(batch: &mut Batch<'_>, format: u32, info: &NamespaceInfo, compares: &[Compare]) -> Result<(), Stop> {
    let (mut conflicts, mut bytes) = (Vec::new(), 0);
    for compare in compares {
        // A program that knows only the first format takes every compare for one of a record.
        let conflict = match compare.nothing_under.is_empty() || format < 2 {
            true => compare_record(batch, info, compare)?,
            false => first_under(batch, info, &compare.nothing_under)?,
        };
        if let Some(mut conflict) = conflict {
            bytes += conflict.actual_value.len();
            if bytes > CONFLICT_BYTES_MAX {
                conflict.actual_value = Bytes::new();
            }
            conflicts.push(conflict);
        }
    }
    if conflicts.is_empty() { Ok(()) } else { Err(Stop::Conflicts(conflicts)) }
}

fn compare_record(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    compare: &Compare,
) -> Result<Option<Conflict>, Stop> {
    inside_prefix(info, &compare.key)?;
    let found = batch.current(info.id, &compare.key)?;
    let actual = found.map_or(0, |found| found.version);
    if actual == compare.version {
        return Ok(None);
    }
    let value = found.map(|found| batch.value(info.id, &compare.key, found)).transpose()?;
    let (key, expected) = (compare.key.clone(), compare.version);
    Ok(Some(Conflict { key, expected, actual, actual_value: value.unwrap_or_default() }))
}

/// The first record whose key begins with this.
fn first_under(batch: &Batch<'_>, info: &NamespaceInfo, beginning: &Bytes) -> Result<Option<Conflict>, Stop> {
    inside_prefix(info, beginning)?;
    let end = prefix_end(beginning).map(Bytes::from);
    let span = Span { start: beginning.clone(), end, revision: None };
    let mut first = None;
    batch.visit(info.id, &span, &mut |record| {
        let (key, actual_value) = (Bytes::copy_from_slice(record.key), Bytes::copy_from_slice(record.value));
        first = Some(Conflict { key, expected: 0, actual: record.version, actual_value });
        Break(())
    })?;
    Ok(first)
}

/// The writes that change something, with what they meet.
pub(super) fn plan(
    batch: &mut Batch<'_>,
    info: &NamespaceInfo,
    writes: Vec<Write>,
) -> Result<Vec<Step>, Stop> {
    let mut steps: Vec<Step> = Vec::with_capacity(writes.len());
    for write in writes {
        inside_prefix(info, &write.key)?;
        let value = match write.op {
            Some(Op::Put(value)) => Some(value),
            Some(Op::Delete(_)) => None,
            None => return Err(refused(Reason::Invalid, "a write that neither puts nor deletes")),
        };
        let before = batch.current(info.id, &write.key)?;
        if value.is_some() || before.is_some() {
            steps.push(Step { key: write.key, value, before });
        }
    }
    let mut seen: Vec<&Bytes> = steps.iter().map(|step| &step.key).collect();
    seen.sort_unstable();
    if seen.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(refused(Reason::Invalid, "a batch that writes one key twice"));
    }
    Ok(steps)
}

/// Forgets revisions up to and including the one named.
pub(super) fn compact(transaction: &mut Transaction<'_>, compact: &CompactHistory) -> Effect {
    let info = namespace(&transaction.batch, compact.namespace_id, NamespaceMode::Strong)?;
    let ids_revision = compact.ids_revision.unwrap_or(compact.revision);
    Ok(Outcome::Done(transaction.compact_with_ids(&info, compact.revision, Some(ids_revision))?))
}
