//! Commands for Eventual namespaces. The highest `(ts, origin)` wins, regardless of arrival order.

use bytes::Bytes;
use flaredb_proto::v1::{
    CollectTombstones, KvDelete, KvPut, NamespaceMode, flare_response::Outcome, refused::Reason,
};

use super::{CommandResult, check_key_prefix, check_quota, rejection, require_namespace};
use crate::{
    batch::Batch,
    engine::RAW,
    growth::Growth,
    keys,
    planted::{self, Bug},
    raw::Row,
    transaction::Transaction,
};

pub(super) fn put(batch: &mut Batch<'_>, put: KvPut) -> CommandResult {
    let row = Row { ts: put.ts, origin: put.origin, value: Some(put.value) };
    write(batch, put.namespace_id, put.key, row)
}

pub(super) fn delete(batch: &mut Batch<'_>, delete: KvDelete) -> CommandResult {
    let row = Row { ts: delete.ts, origin: delete.origin, value: None };
    write(batch, delete.namespace_id, delete.key, row)
}

fn write(batch: &mut Batch<'_>, namespace_id: u32, key: Bytes, row: Row) -> CommandResult {
    let info = require_namespace(batch, namespace_id, NamespaceMode::Eventual)?;
    check_key_prefix(&info, &key)?;
    if row.ts < info.oldest_ts {
        return Err(rejection(Reason::StaleTs, format!("{} is below {}", row.ts, info.oldest_ts)));
    }
    let row_key = keys::record(info.id, &key);
    let previous = batch.get(RAW, &row_key)?.map(Row::decode).transpose()?;
    let ts = row.ts;
    if previous.as_ref().is_some_and(|previous| previous.wins_over(&row)) {
        return Ok(Outcome::Done(ts));
    }
    let size = |row: &Row| row.value.as_ref().map(|value| key.len() + value.len());
    let mut growth = Growth::default();
    growth.add(previous.as_ref().and_then(size), size(&row));
    let id = info.id;
    let size = check_quota(growth, &info)?;
    // Release the `Arc` so that the batch can update it without cloning.
    drop(info);
    match row.value.is_none() && planted::has(Bug::NoTombstone) {
        true => batch.delete(RAW, row_key),
        false => batch.put(RAW, row_key, row.encode()),
    }
    batch.change(id, |info| size.store_in(info));
    Ok(Outcome::Done(ts))
}

/// Removes tombstones. A write older than a removed tombstone could resurrect its record, so such writes are
/// rejected from now on. From format 2 on, that bound is not raised to `before_ts`, which comes from the
/// leader's clock and may be wrong.
pub(super) fn collect_tombstones(
    transaction: &mut Transaction<'_>,
    collect: &CollectTombstones,
) -> CommandResult {
    let format = transaction.format();
    let batch = &mut transaction.batch;
    let mut info = require_namespace(batch, collect.namespace_id, NamespaceMode::Eventual)?.as_ref().clone();
    let mut collected = 0;
    let mut ts_floor = 0;
    for key in &collect.keys {
        let row_key = keys::record(info.id, key);
        let row = batch.get(RAW, &row_key)?.map(Row::decode).transpose()?;
        if let Some(tombstone) = row.filter(|row| row.is_tombstone_before(collect.before_ts)) {
            batch.delete(RAW, row_key);
            collected += 1;
            ts_floor = tombstone.ts.saturating_add(1).max(ts_floor);
        }
    }
    info.oldest_ts = info.oldest_ts.max(if format >= 2 { ts_floor } else { collect.before_ts });
    batch.update(info);
    Ok(Outcome::Done(collected))
}
