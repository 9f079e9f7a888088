//! Row format and reads for Eventual namespaces, which store only the winning write of each key.

use bytes::{BufMut as _, Bytes, BytesMut};
use flaredb_proto::limits::{SCAN_BYTES_MAX, SCAN_RECORDS_MAX};
use rocksdb::ReadOptions;

use crate::{
    Engine, EngineError, NamespaceId, ReadError, Region,
    cache_only::lookup_options,
    codec::{take_u8, take_u64},
    engine::RAW,
    keys,
};

const ROW_KIND: &str = "eventual record";

/// A live record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawRecord {
    /// The record's key.
    pub key: Bytes,
    /// The record's value.
    pub value: Bytes,
    /// The timestamp of the write that won.
    pub ts: u64,
}

/// A page of a key range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawPage {
    /// The records, in key order.
    pub records: Vec<RawRecord>,
    /// The start key of the next page, or `None` on the last page.
    pub next: Option<Bytes>,
}

/// A page of tombstones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TombstonePage {
    /// The tombstones' keys.
    pub keys: Vec<Bytes>,
    /// The start key of the next page, or `None` on the last page.
    pub next: Option<Bytes>,
}

/// Maximum rows scanned per page, including those that are skipped.
const SCANNED_ROWS_MAX: usize = 10_000;
/// Maximum tombstones returned per page.
const TOMBSTONES_MAX: usize = 1_000;

/// A row of `raw`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) ts: u64,
    pub(crate) origin: u64,
    /// `None` is a tombstone, which stops a delayed older write from resurrecting the record.
    pub(crate) value: Option<Bytes>,
}

impl Row {
    /// Whether this write takes precedence over `other`. Timestamp and origin tie only if an origin is
    /// misused. The greater value then wins, so the result is still independent of arrival order.
    pub(crate) fn wins_over(&self, other: &Self) -> bool {
        (self.ts, self.origin, &self.value) >= (other.ts, other.origin, &other.value)
    }

    pub(crate) fn is_tombstone_before(&self, ts: u64) -> bool {
        self.value.is_none() && self.ts < ts
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(17 + self.value.as_ref().map_or(0, Bytes::len));
        row.put_u64(self.ts);
        row.put_u64(self.origin);
        row.put_u8(u8::from(self.value.is_some()));
        row.put_slice(self.value.as_deref().unwrap_or_default());
        row.freeze()
    }

    /// Returns the value of an encoded row, or `None` for a tombstone.
    fn decode_live(row: &[u8]) -> Result<Option<&[u8]>, EngineError> {
        let (live, value) = take_u8(row.get(16..).unwrap_or_default(), ROW_KIND)?;
        Ok((live == 1).then_some(value))
    }

    pub(crate) fn decode(row: Bytes) -> Result<Self, EngineError> {
        let (ts, rest) = take_u64(&row, ROW_KIND)?;
        let (origin, rest) = take_u64(rest, ROW_KIND)?;
        let (live, _) = take_u8(rest, ROW_KIND)?;
        Ok(Self { ts, origin, value: (live == 1).then(|| row.slice(17..)) })
    }
}

impl Region {
    /// Reads a record from this replica's applied state.
    pub fn raw_get(&self, namespace: NamespaceId, key: &[u8]) -> Result<Option<RawRecord>, ReadError> {
        let engine = self.engine();
        let row_key = keys::record(namespace, key);
        let encoded = self.guarded_lookup(|| {
            Ok(engine.db.get_cf_opt(engine.family(RAW)?, row_key, &lookup_options())?)
        })?;
        let Some(row) = encoded.map(|row| Row::decode(row.into())).transpose()? else { return Ok(None) };
        let key = Bytes::copy_from_slice(key);
        Ok(row.value.map(|value| RawRecord { key, value, ts: row.ts }))
    }

    /// Returns the timestamp of the winning put or delete of `key`, or 0 if no row is stored.
    pub fn raw_ts(&self, namespace: NamespaceId, key: &[u8]) -> Result<u64, ReadError> {
        let engine = self.engine();
        self.guarded_lookup(|| {
            let row_key = keys::record(namespace, key);
            let row = engine.db.get_pinned_cf_opt(engine.family(RAW)?, row_key, &lookup_options())?;
            let Some(row) = row else { return Ok(0) };
            let (ts, _) = take_u64(&row, ROW_KIND)?;
            Ok(ts)
        })
    }

    /// Reads a page of up to `limit` records in `start..end`. An `end` of `None` means the end of the
    /// namespace. In a range with many tombstones, a page can be empty without being the last.
    pub fn raw_scan(
        &self,
        namespace: NamespaceId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<RawPage, ReadError> {
        self.guarded_read(|| {
            let limit = if limit == 0 { SCAN_RECORDS_MAX } else { limit.min(SCAN_RECORDS_MAX) };
            let mut page = RawPage { records: Vec::new(), next: None };
            let mut bytes = 0;
            let end = end.map_or_else(|| keys::namespace_end(namespace), |end| keys::record(namespace, end));
            page.next =
                self.visit_raw_rows(namespace, start, Engine::total_order_before(end), |key, row| {
                    let Some(value) = Row::decode_live(row)? else { return Ok(Step::Next) };
                    bytes += key.len() + value.len();
                    if !page.records.is_empty() && (page.records.len() >= limit || bytes > SCAN_BYTES_MAX) {
                        return Ok(Step::Full);
                    }
                    let (ts, _) = take_u64(row, ROW_KIND)?;
                    let key = Bytes::copy_from_slice(key);
                    let value = Bytes::copy_from_slice(value);
                    page.records.push(RawRecord { key, value, ts });
                    Ok(Step::Next)
                })?;
            Ok(page)
        })
    }

    /// Lists tombstones older than `before_ts`, starting at key `start`, for
    /// [`CollectTombstones`](flaredb_proto::v1::CollectTombstones).
    pub fn old_tombstones(
        &self,
        namespace: NamespaceId,
        before_ts: u64,
        start: &[u8],
    ) -> Result<TombstonePage, ReadError> {
        self.guarded_read(|| {
            let mut keys = Vec::new();
            // This scan covers all data repeatedly and would evict hot blocks.
            let mut options = Engine::total_order_before(keys::namespace_end(namespace));
            options.fill_cache(false);
            let next = self.visit_raw_rows(namespace, start, options, |key, row| {
                let (ts, _) = take_u64(row, ROW_KIND)?;
                if ts < before_ts && Row::decode_live(row)?.is_none() {
                    keys.push(Bytes::copy_from_slice(key));
                }
                Ok(if keys.len() > TOMBSTONES_MAX { Step::Full } else { Step::Next })
            })?;
            keys.truncate(TOMBSTONES_MAX);
            Ok(TombstonePage { keys, next })
        })
    }

    /// Calls `visit` with the user key and content of each row. Returns the key to resume from, or `None` at
    /// the end.
    fn visit_raw_rows(
        &self,
        namespace: NamespaceId,
        start: &[u8],
        options: ReadOptions,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<Step, EngineError>,
    ) -> Result<Option<Bytes>, EngineError> {
        let view = self.engine().db.snapshot();
        let mut rows = view.raw_iterator_cf_opt(self.engine().family(RAW)?, options);
        rows.seek(keys::record(namespace, start));
        let mut rows_scanned = 0;
        while let Some((key, row)) = rows.item() {
            let key = keys::user_key(key)?;
            let step = if rows_scanned >= SCANNED_ROWS_MAX { Step::Full } else { visit(key, row)? };
            match step {
                Step::Next => {}
                Step::Full => return Ok(Some(Bytes::copy_from_slice(key))),
            }
            rows_scanned += 1;
            rows.next();
        }
        rows.status()?;
        Ok(None)
    }
}

/// A row visitor's decision.
enum Step {
    /// Continue with the next row.
    Next,
    /// The page is full. The next page starts with this row.
    Full,
}
