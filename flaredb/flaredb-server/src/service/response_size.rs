//! Keeps conflicts and watch events within the message size that gRPC clients accept by default.

use std::mem;

use flaredb_proto::{
    limits::RESPONSE_BYTES_MAX,
    v1::{Conflict, WatchResponse},
};
use prost::Message as _;

/// The maximum encoded size of the repeated field. The remainder is reserved for the response's other fields.
const ITEMS_BYTES_MAX: usize = RESPONSE_BYTES_MAX - 64;
/// The tag and length of a field that is smaller than 2 MiB.
const FIELD_OVERHEAD_BYTES: usize = 4;

/// Omits the values that do not fit. Drops the last conflicts only if the keys alone are too large.
pub(super) fn trim_conflicts(conflicts: &mut Vec<Conflict>) {
    let values: Vec<_> = conflicts.iter_mut().map(|conflict| mem::take(&mut conflict.actual_value)).collect();
    let mut total_bytes = 0;
    conflicts.retain(|conflict| {
        total_bytes += conflict.encoded_len() + FIELD_OVERHEAD_BYTES;
        total_bytes <= ITEMS_BYTES_MAX
    });
    for (conflict, value) in conflicts.iter_mut().zip(values) {
        total_bytes += value.len() + FIELD_OVERHEAD_BYTES;
        if total_bytes > ITEMS_BYTES_MAX {
            break;
        }
        conflict.actual_value = value;
    }
}

/// Moves the events that do not fit into a second response, which may need splitting again.
pub(super) fn split_revision(response: &mut WatchResponse) -> Option<WatchResponse> {
    let mut total_bytes = 0;
    // A single event always fits, because keys and values are limited.
    let count = response.events.iter().position(|event| {
        total_bytes += event.encoded_len() + FIELD_OVERHEAD_BYTES;
        total_bytes > ITEMS_BYTES_MAX
    })?;
    response.fragment = true;
    let events = response.events.split_off(count);
    Some(WatchResponse { revision: response.revision, events, fragment: false })
}

#[cfg(test)]
mod tests {
    use flaredb_proto::{
        limits::{BATCH_OPS_MAX, KEY_BYTES_MAX},
        v1::CommitResponse,
    };

    use super::*;

    #[test]
    fn conflicts_with_longest_keys_are_truncated() {
        let key = vec![b'k'; KEY_BYTES_MAX].into();
        let conflict = Conflict { key, expected: u64::MAX, actual: u64::MAX, actual_value: "v".into() };
        let mut response =
            CommitResponse { conflicts: vec![conflict; BATCH_OPS_MAX], ..CommitResponse::default() };

        trim_conflicts(&mut response.conflicts);

        assert!(response.encoded_len() < RESPONSE_BYTES_MAX);
        assert!(response.conflicts.len() > 1_000);
    }
}
