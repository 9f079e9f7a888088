//! Bit-preserving conversions between etcd's signed integers and the engine's unsigned ones.

use chainfire_proto::etcdserverpb::ResponseHeader;

/// Converts a revision or lease ID to etcd's representation.
pub(crate) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// Converts a revision or lease ID to the engine's representation.
pub(crate) fn unsigned(number: i64) -> u64 {
    number.cast_unsigned()
}

/// Converts a count to `i64`, saturating.
pub(crate) fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A response header with only the revision. The server fills in the other fields.
pub(crate) fn header(revision: u64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: signed(revision), ..ResponseHeader::default() })
}
