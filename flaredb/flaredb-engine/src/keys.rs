//! Key encoding of the column families.
//!
//! User keys vary in length, so a key that has a suffix uses an order-preserving, prefix-free encoding: `00`
//! becomes `00 ff`, and `00 01` terminates the key.

use crate::{
    EngineError, NamespaceId,
    codec::{take_u32, take_u64},
};

/// The position of a revision's idempotency id, after all its events.
pub(crate) const ID_POSITION: u32 = u32::MAX;

/// Encodes a `raw` or `ids` key: namespace id, then user key.
pub(crate) fn record(namespace: NamespaceId, key: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(4 + key.len());
    row.extend_from_slice(&namespace.0.to_be_bytes());
    row.extend_from_slice(key);
    row
}

/// Extracts the user key from a `raw` or `ids` key.
pub(crate) fn user_key(row: &[u8]) -> Result<&[u8], EngineError> {
    Ok(take_u32(row, "record key")?.1)
}

/// The exclusive upper bound of a namespace's keys.
pub(crate) fn namespace_end(namespace: NamespaceId) -> Vec<u8> {
    // Ids start at 1 and never reach `u32::MAX`.
    namespace.0.saturating_add(1).to_be_bytes().to_vec()
}

/// The length of a `cas` key's suffix: the version, inverted so that newer ones sort first, and a put/delete
/// flag.
const VERSION_BYTES: usize = 9;
/// The shortest `cas` key: namespace id, terminator and version suffix.
const VERSION_ROW_BYTES_MIN: usize = 4 + 2 + VERSION_BYTES;

/// A lower bound for all `cas` keys of one record.
pub(crate) fn versions_start(namespace: NamespaceId, key: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(VERSION_ROW_BYTES_MIN + key.len());
    row.extend_from_slice(&namespace.0.to_be_bytes());
    escape(key, &mut row);
    row.extend_from_slice(&[0, 1]);
    row.extend_from_slice(&[0; VERSION_BYTES]);
    row
}

fn escape(key: &[u8], row: &mut Vec<u8>) {
    // Unlike `split`, this searches a word at a time.
    if !key.contains(&0) {
        return row.extend_from_slice(key);
    }
    for (index, piece) in key.split(|byte| *byte == 0).enumerate() {
        if index > 0 {
            row.extend_from_slice(&[0, 0xff]);
        }
        row.extend_from_slice(piece);
    }
}

/// Encodes the `cas` key of one version of a record.
pub(crate) fn version(namespace: NamespaceId, key: &[u8], version: u64, put: bool) -> Vec<u8> {
    let mut row = versions_start(namespace, key);
    row.truncate(row.len() - VERSION_BYTES);
    row.extend_from_slice(&(!version).to_be_bytes());
    row.push(u8::from(put));
    row
}

/// Whether `row` is long enough to be a `cas` key.
pub(crate) fn is_version(row: &[u8]) -> bool {
    row.len() >= VERSION_ROW_BYTES_MIN
}

/// Strips the version suffix, leaving the prefix shared by all `cas` keys of a record.
pub(crate) fn record_prefix(row: &[u8]) -> &[u8] {
    row.get(..row.len().saturating_sub(VERSION_BYTES)).unwrap_or_default()
}

/// The seek key for a record's versions at or below `version`.
pub(crate) fn versions_from(prefix: &[u8], version: u64) -> Vec<u8> {
    [prefix, &(!version).to_be_bytes()].concat()
}

/// Like [`versions_start`], for a record's key prefix.
pub(crate) fn versions_first(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[0; VERSION_BYTES]].concat()
}

/// A key that sorts after all versions of a record and before the next record.
pub(crate) fn versions_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = 2;
    }
    end
}

/// Whether a `cas` key belongs to a put rather than a tombstone.
pub(crate) fn is_put(row: &[u8]) -> bool {
    row.last() == Some(&1)
}

/// Decodes the version and the put flag of a `cas` key.
pub(crate) fn version_of(row: &[u8]) -> Result<(u64, bool), EngineError> {
    let (version, put) = take_u64(&row[record_prefix(row).len()..], "record version")?;
    Ok((!version, put == [1]))
}

/// Extracts and unescapes the user key from a `cas` key.
pub(crate) fn record_key(row: &[u8]) -> Result<Vec<u8>, EngineError> {
    const CORRUPT: EngineError = EngineError::Corrupt { what: "record key" };
    let escaped = record_prefix(row).get(4..).and_then(|key| key.strip_suffix(&[0, 1])).ok_or(CORRUPT)?;
    let mut key = Vec::with_capacity(escaped.len());
    for (index, piece) in escaped.split(|byte| *byte == 0).enumerate() {
        if index == 0 {
            key.extend_from_slice(piece);
        } else {
            key.push(0);
            key.extend_from_slice(piece.strip_prefix(&[0xff]).ok_or(CORRUPT)?);
        }
    }
    Ok(key)
}

/// The prefix of all `hist` keys of one revision.
pub(crate) fn revision(namespace: NamespaceId, revision: u64) -> Vec<u8> {
    let mut row = Vec::with_capacity(16);
    row.extend_from_slice(&namespace.0.to_be_bytes());
    row.extend_from_slice(&revision.to_be_bytes());
    row
}

/// Decodes the revision of a `hist` key.
pub(crate) fn revision_of(row: &[u8]) -> Result<u64, EngineError> {
    Ok(take_u64(row.get(4..).unwrap_or_default(), "history key")?.0)
}

/// Whether a `hist` key belongs to an idempotency id rather than an event.
pub(crate) fn is_id(row: &[u8]) -> bool {
    row.ends_with(&ID_POSITION.to_be_bytes())
}

/// Decodes a `hist` key's position within its revision.
pub(crate) fn position_of(row: &[u8]) -> Result<u32, EngineError> {
    Ok(take_u32(row.get(12..).unwrap_or_default(), "history key")?.0)
}

/// Encodes a `hist` key.
pub(crate) fn event(namespace: NamespaceId, number: u64, position: u32) -> Vec<u8> {
    let mut row = revision(namespace, number);
    row.extend_from_slice(&position.to_be_bytes());
    row
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop_oneof![Just(0_u8), Just(1), Just(2), Just(0xff), any::<u8>()], 0..6)
    }

    proptest! {
        #[test]
        fn version_keys_preserve_order_and_round_trip(
            one in bytes(),
            two in bytes(),
            number: u64,
            other: u64,
            put: bool,
        ) {
            let namespace = NamespaceId(7);
            let row = version(namespace, &one, number, put);
            prop_assert_eq!((record_key(&row).unwrap(), version_of(&row).unwrap()), (one.clone(), (number, put)));
            prop_assert!(is_version(&row) && versions_start(namespace, &one) <= row);
            let end = versions_end(record_prefix(&row));
            prop_assert!(row < end);
            let neighbour = version(namespace, &two, other, put);
            if one < two {
                prop_assert!(end <= neighbour);
            } else if one > two {
                prop_assert!(neighbour < row);
            } else {
                prop_assert_eq!(neighbour.cmp(&row), number.cmp(&other));
                prop_assert_eq!(versions_from(record_prefix(&row), other) <= row, number <= other);
            }
        }
    }
}
