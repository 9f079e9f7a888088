//! Conversions between this crate's types and the backends' types.

use bytes::Bytes;
use flaredb_proto::v1::{self, write::Op};

use futures::{Stream, StreamExt as _};

use crate::{Compare, Conflict, Found, IdempotencyId, Record, Revision, StoreError, Version, Watch, Write};

/// Converts a key to its wire form.
pub(crate) fn key(key: String) -> Bytes {
    Bytes::from(key)
}

/// Decodes a key from the store. This crate writes only UTF-8 keys, so any other key is reported as corrupt.
pub(crate) fn decode_key(key: &[u8]) -> Result<String, StoreError> {
    let text = std::str::from_utf8(key);
    text.map(str::to_owned)
        .map_err(|error| StoreError::corrupt(format!("{:?}", String::from_utf8_lossy(key)), error))
}

pub(crate) fn record(key: &[u8], value: Bytes, version: u64) -> Result<Record, StoreError> {
    Ok(Record { key: decode_key(key)?, value, version: Version(version) })
}

pub(crate) fn compares(compares: Vec<Compare>, nothing_under: Vec<String>) -> Vec<v1::Compare> {
    let version_compare = |compare: Compare| v1::Compare {
        key: key(compare.key),
        version: compare.version.0,
        ..v1::Compare::default()
    };
    let prefix_compare = |prefix| v1::Compare { nothing_under: key(prefix), ..v1::Compare::default() };
    compares.into_iter().map(version_compare).chain(nothing_under.into_iter().map(prefix_compare)).collect()
}

pub(crate) fn writes(writes: Vec<Write>) -> Vec<v1::Write> {
    let convert = |write| match write {
        Write::Put { key: put, value } => v1::Write { key: key(put), op: Some(Op::Put(value)) },
        Write::Delete { key: deleted } => v1::Write { key: key(deleted), op: Some(Op::Delete(true)) },
    };
    writes.into_iter().map(convert).collect()
}

pub(crate) fn id(id: Option<&IdempotencyId>) -> Bytes {
    id.map(|id| id.as_bytes().clone()).unwrap_or_default()
}

/// Wraps a stream so that it ends after its first error.
pub(crate) fn watch(revisions: impl Stream<Item = Result<Revision, StoreError>> + Send + 'static) -> Watch {
    let until_error = revisions.scan(false, |has_failed, next| {
        let had_failed = std::mem::replace(has_failed, next.is_err());
        std::future::ready((!had_failed).then_some(next))
    });
    until_error.boxed()
}

/// Converts FlareDB's failed compares to a [`StoreError::Conflict`].
pub(crate) fn conflict(conflicts: Vec<v1::Conflict>) -> StoreError {
    let found = conflicts.into_iter().map(failed_compare).collect::<Result<_, _>>();
    found.map_or_else(|error| error, |found| StoreError::Conflict(Conflict { found }))
}

fn failed_compare(conflict: v1::Conflict) -> Result<Found, StoreError> {
    let v1::Conflict { key, expected, actual, actual_value } = conflict;
    let actual = (actual > 0).then(|| record(&key, actual_value, actual)).transpose()?;
    Ok(Found { key: decode_key(&key)?, expected: Version(expected), actual })
}
