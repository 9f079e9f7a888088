//! Reads aux rows: small unversioned rows that commands store alongside records
//! ([`Transaction::put_aux`](crate::Transaction::put_aux)).

use bytes::Bytes;
use rocksdb::DBRawIterator;

use crate::{EngineError, NamespaceId, ReadError, Region, cache_only::lookup_options, engine::RAW, keys};

impl Region {
    /// Reads one aux row.
    pub fn aux(&self, namespace: NamespaceId, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.guarded_lookup(|| {
            let row_key = keys::record(namespace, key);
            let row = self.engine().db.get_cf_opt(self.engine().family(RAW)?, row_key, &lookup_options())?;
            Ok(row.map(Bytes::from))
        })
    }

    /// Reads up to `limit` aux rows in `start..end`, in key order, from a consistent view.
    pub fn aux_rows(
        &self,
        namespace: NamespaceId,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        self.guarded_lookup(|| {
            let engine = self.engine();
            let mut options = lookup_options();
            options.set_iterate_upper_bound(keys::record(namespace, end));
            let rows = engine.db.raw_iterator_cf_opt(engine.family(RAW)?, options);
            Ok(read(rows, &keys::record(namespace, start), limit)?)
        })
    }
}

/// Reads up to `limit` aux rows from `start` to the iterator's upper bound.
pub(crate) fn read(
    mut rows: DBRawIterator<'_>,
    start: &[u8],
    limit: usize,
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let mut entries = Vec::new();
    rows.seek(start);
    while let Some((key, row)) = rows.item().filter(|_| entries.len() < limit) {
        entries.push((Bytes::copy_from_slice(keys::user_key(key)?), Bytes::copy_from_slice(row)));
        rows.next();
    }
    rows.status()?;
    Ok(entries)
}
