//! Makes the copy of a damaged database consistent, and translates its holes into ranges of users' keys.
//!
//! Only the newest version of each record is kept. Events may name lost versions, and compacting with some
//! events missing would bring deleted records back.

use std::collections::BTreeMap;

use bytes::Bytes;
use flaredb_proto::v1::{Forgetting, NamespaceMode};
use rocksdb::{DBRawIterator, WriteBatch};

use super::{Damage, KeyRange, Source, Tables, expiry, rows::Hole};
use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, RegionId,
    codec::take_u64,
    counters::Counters,
    engine::{CAS, HIST, IDS, META, RAW},
    format, keys,
    namespace::PROJECT_ID_FLAG,
    raw, region,
};

const BATCH_ROWS: usize = 10_000;

type Namespaces = BTreeMap<NamespaceId, NamespaceInfo>;

pub(super) fn mend(
    source: &Source,
    engine: &Engine,
    holes: &[Hole],
    tables: Tables,
) -> Result<Damage, EngineError> {
    let catalog = tables == Tables::All || holes.iter().any(|hole| hole.family == META);
    let mut namespaces = read_namespaces(engine, source.region)?;
    if catalog {
        add_lost_namespaces(source, engine, &mut namespaces)?;
        mend_catalog(engine, source.region, &namespaces)?;
    }
    let mut damage = Damage { catalog, history: true, ..Damage::default() };
    for hole in holes.iter().filter(|hole| hole.family != META) {
        describe(engine, hole, &namespaces, &mut damage)?;
    }
    damage.records = merge(damage.records);
    for mut info in namespaces.into_values() {
        recount(engine, &mut info)?;
        drop_history(engine, &mut info)?;
        if info.mode == NamespaceMode::Strong {
            expiry::mend(engine, &mut info)?;
        }
        let mut batch = WriteBatch::default();
        batch.put_cf(engine.family(META)?, region::namespace_key(source.region, info.id), info.encode());
        engine.write(batch)?;
    }
    Ok(damage)
}

fn iterator<'a>(engine: &'a Engine, family: &'static str) -> Result<DBRawIterator<'a>, EngineError> {
    Ok(engine.db.raw_iterator_cf_opt(engine.family(family)?, Engine::total_order()))
}

fn first_row_from(
    engine: &Engine,
    family: &'static str,
    start: &[u8],
) -> Result<Option<Vec<u8>>, EngineError> {
    let mut rows = iterator(engine, family)?;
    rows.seek(start);
    rows.status()?;
    Ok(rows.key().map(<[u8]>::to_vec))
}

fn last_row_before(
    engine: &Engine,
    family: &'static str,
    end: &[u8],
) -> Result<Option<Vec<u8>>, EngineError> {
    let mut rows = iterator(engine, family)?;
    rows.seek_for_prev(end);
    if rows.key() == Some(end) {
        rows.prev();
    }
    rows.status()?;
    Ok(rows.key().map(<[u8]>::to_vec))
}

/// Calls `visit` for each row under `prefix`, and writes the changes that it adds to the batch.
pub(super) fn edit(
    engine: &Engine,
    family: &'static str,
    prefix: &[u8],
    mut visit: impl FnMut(&[u8], &[u8], &mut WriteBatch) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let mut batch = WriteBatch::default();
    let mut rows = iterator(engine, family)?;
    rows.seek(prefix);
    while let Some((key, value)) = rows.item().filter(|(key, _)| key.starts_with(prefix)) {
        visit(key, value, &mut batch)?;
        if batch.len() >= BATCH_ROWS {
            engine.write(std::mem::take(&mut batch))?;
        }
        rows.next();
    }
    rows.status()?;
    engine.write(batch)
}

fn read_namespaces(engine: &Engine, region: RegionId) -> Result<Namespaces, EngineError> {
    let mut namespaces = Namespaces::new();
    edit(engine, META, &[], |key, value, _| {
        if region::is_namespace(region, key) {
            let info = NamespaceInfo::decode(value)?;
            // The others belong to an unfinished restore.
            if key == region::namespace_key(region, info.id) {
                namespaces.insert(info.id, info);
            }
        }
        Ok(())
    })?;
    Ok(namespaces)
}

/// Describes each namespace that has records but no row in `meta`.
fn add_lost_namespaces(
    source: &Source,
    engine: &Engine,
    namespaces: &mut Namespaces,
) -> Result<(), EngineError> {
    for (family, mode) in [(CAS, NamespaceMode::Strong), (RAW, NamespaceMode::Eventual)] {
        let mut start = Vec::new();
        while let Some(first) = first_row_from(engine, family, &start)? {
            let id = namespace_of(&first);
            start = keys::namespace_end(id);
            if namespaces.contains_key(&id) {
                continue;
            }
            let last = last_row_before(engine, family, &start)?.unwrap_or_default();
            let key = |row| user_key(family, id, row).unwrap_or_default();
            let is_unused = |name: &str| namespaces.values().all(|info| info.name != name);
            let naming = (source.naming)(&key(&first), &key(&last)).filter(|(name, _)| is_unused(name));
            // A project chooses its keys, so they must not give it the name of a system namespace.
            let naming = naming.filter(|_| id.0 < PROJECT_ID_FLAG);
            let (name, key_prefix) = naming.unwrap_or_else(|| (format!("recovered-{}", id.0), Bytes::new()));
            namespaces.insert(id, NamespaceInfo { id, mode, key_prefix, ..NamespaceInfo::empty(name) });
        }
    }
    Ok(())
}

/// Corrects the other rows of `meta`, which may be missing or outdated.
fn mend_catalog(engine: &Engine, region: RegionId, namespaces: &Namespaces) -> Result<(), EngineError> {
    let meta = engine.family(META)?;
    let mut batch = WriteBatch::default();
    // An outdated marker would wipe the copy.
    batch.delete_cf(meta, region::installing_key(region));
    for id in namespaces.keys() {
        batch.delete_cf(meta, region::staged_key(region, *id));
    }
    if engine.db.get_cf(meta, region::format_key(region))?.is_none() {
        batch.put_cf(meta, region::format_key(region), format::NEWEST.to_be_bytes());
    }
    let stored = engine.db.get_cf(meta, region::counters_key(region))?;
    let stored = stored.map(|row| Counters::decode(&row)).transpose()?;
    let mut counters = stored.unwrap_or_else(|| Counters { last_id: 0, revision: 0, restore_id: Vec::new() });
    counters.last_id = namespaces.keys().map(|id| id.0 & !PROJECT_ID_FLAG).fold(counters.last_id, u32::max);
    batch.put_cf(meta, region::counters_key(region), counters.encode());
    engine.write(batch)
}

/// The namespace of a row. A shorter bound is padded with zeros.
fn namespace_of(row: &[u8]) -> NamespaceId {
    NamespaceId(u32::from_be_bytes(std::array::from_fn(|index| row.get(index).copied().unwrap_or(0))))
}

/// The record's key, if `row` is a complete row of `namespace`.
fn user_key(family: &str, namespace: NamespaceId, row: &[u8]) -> Option<Bytes> {
    let rest = row.strip_prefix(&namespace.0.to_be_bytes()).filter(|rest| !rest.is_empty())?;
    if family == CAS {
        keys::record_key(row).ok().map(Bytes::from)
    } else {
        Some(Bytes::copy_from_slice(rest))
    }
}

/// Adds a hole to `damage`. Its bounds are widened to the nearest rows, because they need not be real keys.
fn describe(
    engine: &Engine,
    hole: &Hole,
    namespaces: &Namespaces,
    damage: &mut Damage,
) -> Result<(), EngineError> {
    let (table_first, table_last) = hole.table_rows.clone();
    let first = last_row_before(engine, hole.family, &hole.start)?.unwrap_or_default().max(table_first);
    let next = first_row_from(engine, hole.family, &hole.end)?;
    let last = next.filter(|next| *next < table_last).unwrap_or(table_last);
    let ids = namespace_of(&first)..=namespace_of(&last).min(namespace_of(&hole.end));
    for info in namespaces.values().filter(|info| ids.contains(&info.id)) {
        match (hole.family, info.mode) {
            (CAS, NamespaceMode::Strong) | (RAW, NamespaceMode::Eventual) => {
                let key = |row| user_key(hole.family, info.id, row);
                damage.records.push(KeyRange::new(info.id, key(&first), key(&last)));
            }
            (RAW, _) => damage.aux_rows.extend([info.id]),
            (IDS, _) => damage.ids.extend([info.id]),
            _ => {}
        }
    }
    Ok(())
}

fn merge(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort();
    ranges.dedup_by(|later, earlier| {
        let overlaps = earlier.overlaps(later);
        if overlaps {
            earlier.last = earlier.last.take().zip(later.last.take()).map(|(one, other)| one.max(other));
        }
        overlaps
    });
    ranges
}

/// Counts the live records, and deletes the other versions of Strong records.
fn recount(engine: &Engine, info: &mut NamespaceInfo) -> Result<(), EngineError> {
    let prefix = info.id.0.to_be_bytes();
    info.keys = 0;
    info.bytes = 0;
    let mut count = |key: &[u8], value: &[u8]| {
        info.keys += 1;
        info.bytes += (key.len() + value.len()) as u64;
    };
    if info.mode == NamespaceMode::Eventual {
        return edit(engine, RAW, &prefix, |key, row, _| {
            if let Some(value) = raw::Row::decode(Bytes::copy_from_slice(row))?.value {
                count(keys::user_key(key)?, &value);
            }
            Ok(())
        });
    }
    let mut last_record = Vec::new();
    edit(engine, CAS, &prefix, |key, value, batch| {
        let (version, is_put) = keys::version_of(key)?;
        info.revision = info.revision.max(version);
        if is_put && keys::record_prefix(key) != last_record {
            count(&keys::record_key(key)?, value);
        } else {
            batch.delete_cf(engine.family(CAS)?, key);
        }
        keys::record_prefix(key).clone_into(&mut last_record);
        Ok(())
    })
}

/// Deletes all events, and recreates the rows through which compaction finds the idempotency ids.
fn drop_history(engine: &Engine, info: &mut NamespaceInfo) -> Result<(), EngineError> {
    let history = engine.family(HIST)?;
    let prefix = info.id.0.to_be_bytes();
    let mut batch = WriteBatch::default();
    batch.delete_range_cf(history, &prefix[..], &keys::namespace_end(info.id)[..]);
    engine.write(batch)?;
    edit(engine, IDS, &prefix, |key, row, batch| {
        let (revision, _) = take_u64(row, "idempotency id")?;
        batch.put_cf(history, keys::event(info.id, revision, keys::ID_POSITION), keys::user_key(key)?);
        Ok(())
    })?;
    info.oldest_revision = info.revision + 1;
    info.history_bytes = 0;
    info.compaction_cursor = Forgetting::default();
    Ok(())
}
