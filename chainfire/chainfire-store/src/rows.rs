//! Key layout of the auxiliary rows: a one-letter kind, followed by the row's name or ID.

use bytes::Bytes;
use flaredb_engine::EngineError;
use prost::Message;

use crate::number::unsigned;

/// Key of the singleton settings row.
pub(crate) const SETTINGS: &[u8] = b"s";
const LEASE: u8 = b'l';
const GRANT: u8 = b'g';
const LEFTOVER: u8 = b'e';
const LEASE_KEY: u8 = b'k';
const MEMBER: u8 = b'm';
const ROLE: u8 = b'r';
const USER: u8 = b'u';

fn row(kind: u8, name: &[u8]) -> Vec<u8> {
    [&[kind], name].concat()
}

/// Encodes a signed ID so that byte order matches numeric order.
fn ordered(id: i64) -> [u8; 8] {
    (unsigned(id) ^ (1 << 63)).to_be_bytes()
}

pub(crate) fn lease(id: i64) -> Vec<u8> {
    row(LEASE, &ordered(id))
}

/// Key of the index row that maps a grant's log index to its lease, for scanning leases in grant order.
pub(crate) fn grant(epoch: u64) -> Vec<u8> {
    row(GRANT, &epoch.to_be_bytes())
}

/// The key range of grants after log index `after`.
pub(crate) fn grants(after: u64) -> (Vec<u8>, Vec<u8>) {
    (grant(after.saturating_add(1)), vec![GRANT + 1])
}

/// Key of the marker for a revoked lease that still has keys.
pub(crate) fn leftover(id: i64) -> Vec<u8> {
    row(LEFTOVER, &ordered(id))
}

/// The key range of all leftover markers.
pub(crate) fn leftovers() -> (Vec<u8>, Vec<u8>) {
    (vec![LEFTOVER], vec![LEFTOVER + 1])
}

/// The key range of leases with an ID above `after`, or of all leases if it is `None`.
pub(crate) fn leases(after: Option<i64>) -> (Vec<u8>, Vec<u8>) {
    let mut start = after.map_or_else(|| vec![LEASE], lease);
    if after.is_some() {
        start.push(0);
    }
    (start, vec![LEASE + 1])
}

pub(crate) fn lease_id(row: &[u8]) -> Result<i64, EngineError> {
    let id = row.get(1..).and_then(|id| id.try_into().ok());
    let id = id.ok_or(EngineError::Corrupt { what: "lease" })?;
    Ok((u64::from_be_bytes(id) ^ (1 << 63)).cast_signed())
}

/// Key of the row that attaches `key` to a lease.
pub(crate) fn lease_key(id: i64, key: &[u8]) -> Vec<u8> {
    [&[LEASE_KEY], &ordered(id)[..], key].concat()
}

/// The key range of a lease's attachment rows.
pub(crate) fn lease_keys(id: i64) -> (Vec<u8>, Vec<u8>) {
    let end = id.checked_add(1).map_or_else(|| vec![LEASE_KEY + 1], |next| lease_key(next, &[]));
    (lease_key(id, &[]), end)
}

pub(crate) fn key_of_lease(row: &Bytes) -> Bytes {
    row.slice(row.len().min(9)..)
}

pub(crate) fn member(id: u64) -> Vec<u8> {
    row(MEMBER, &id.to_be_bytes())
}

pub(crate) fn members() -> (Vec<u8>, Vec<u8>) {
    (vec![MEMBER], vec![MEMBER + 1])
}

pub(crate) fn role(name: &str) -> Vec<u8> {
    row(ROLE, name.as_bytes())
}

pub(crate) fn roles() -> (Vec<u8>, Vec<u8>) {
    (vec![ROLE], vec![ROLE + 1])
}

pub(crate) fn user(name: &str) -> Vec<u8> {
    row(USER, name.as_bytes())
}

pub(crate) fn users() -> (Vec<u8>, Vec<u8>) {
    (vec![USER], vec![USER + 1])
}

/// Extracts the name from a user or role row key.
pub(crate) fn name(row: &[u8]) -> Result<String, EngineError> {
    let name = String::from_utf8(row.get(1..).unwrap_or_default().to_vec());
    name.map_err(|_damaged| EngineError::Corrupt { what: "name" })
}

/// Decodes a row. A missing row yields the default value.
pub(crate) fn decode<T: Message + Default>(row: Option<Bytes>) -> Result<T, EngineError> {
    let row = row.unwrap_or_default();
    T::decode(row).map_err(|_damaged| EngineError::Corrupt { what: "small row" })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lease_rows_sort_by_id_and_key_ranges_are_disjoint(one: i64, two: i64, key: Vec<u8>) {
            prop_assert_eq!(lease(one).cmp(&lease(two)), one.cmp(&two));
            prop_assert_eq!(lease_id(&lease(one)).unwrap(), one);
            let row = lease_key(one, &key);
            let (start, end) = lease_keys(two);
            prop_assert_eq!(start <= row && row < end, one == two);
            prop_assert_eq!(&key_of_lease(&Bytes::from(row)), &Bytes::from(key));
        }
    }
}
