//! The bounds of what FlareDB takes, for every mode and backend.

/// Longest key.
pub const KEY_BYTES_MAX: usize = 4_096;
/// Largest value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Largest atomic batch: keys, values and compares together.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Most operations (compares and writes) in a batch.
pub const BATCH_OPS_MAX: usize = 1_024;
/// Most keys that one call reads.
pub const GET_KEYS_MAX: usize = 256;
/// Bytes of values after which such a call is answered, whatever else it asks for.
pub const GET_BYTES_ENOUGH: usize = 1 << 20;
/// Largest message that gRPC clients accept by default.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Most bytes of keys and values in a page of a scan. The encoded page stays below [`RESPONSE_BYTES_MAX`].
pub const SCAN_BYTES_MAX: usize = 3 << 20;
/// Most records in a page of a scan.
pub const SCAN_RECORDS_MAX: usize = 1_024;
/// Most bytes of values that the conflicts of one batch report.
pub const CONFLICT_BYTES_MAX: usize = 8 << 20;
/// Most namespaces of a cluster.
pub const NAMESPACES_MAX: usize = 4_096;
/// Longest idempotency id.
pub const IDEMPOTENCY_ID_BYTES_MAX: usize = 64;
/// Longest name of a namespace.
pub const NAMESPACE_BYTES_MAX: usize = 63;

/// How far above the revisions of the store that a namespace's records come from its own ones go on: more than that store
/// makes until nothing of it is needed any more. So a version that is as large was made here, and a client that still
/// knows it when the records have gone back can take no version of there for it.
pub const REVISION_GAP: u64 = 1 << 40;
