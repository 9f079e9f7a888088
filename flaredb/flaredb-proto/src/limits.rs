//! FlareDB's size limits, which apply to every mode and backend.

/// Longest key.
pub const KEY_BYTES_MAX: usize = 4_096;
/// Largest value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Largest atomic batch: keys, values and compares together.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// The maximum number of operations (compares and writes) in a batch.
pub const BATCH_OPS_MAX: usize = 1_024;
/// The maximum number of keys in a `GetMany` request.
pub const GET_KEYS_MAX: usize = 256;
/// A `GetMany` response stops once its values reach this size, even if requested keys remain.
pub const GET_BYTES_ENOUGH: usize = 1 << 20;
/// Largest message that gRPC clients accept by default.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The maximum size of the keys and values in a scan page. The encoded page stays below
/// [`RESPONSE_BYTES_MAX`].
pub const SCAN_BYTES_MAX: usize = 3 << 20;
/// The maximum number of records in a scan page.
pub const SCAN_RECORDS_MAX: usize = 1_024;
/// The maximum total size of the values reported in one batch's conflicts.
pub const CONFLICT_BYTES_MAX: usize = 8 << 20;
/// The maximum number of namespaces in a cluster.
pub const NAMESPACES_MAX: usize = 4_096;
/// The maximum number of namespaces of all projects together. The rest is kept for system namespaces.
pub const PROJECT_NAMESPACES_MAX: usize = 3_840;
/// Longest time to live: ten years.
pub const TTL_MS_MAX: u64 = 3_653 * 86_400_000;
/// Longest idempotency id.
pub const IDEMPOTENCY_ID_BYTES_MAX: usize = 64;
/// Longest name of a namespace.
pub const NAMESPACE_BYTES_MAX: usize = 63;

/// How far an imported namespace's revisions start above those of the source store.
///
/// The gap exceeds the number of revisions that the source creates while it is still needed. A version this
/// large was therefore issued here, and a client that still holds it after the records have moved back cannot
/// confuse it with a version from the source.
pub const REVISION_GAP: u64 = 1 << 40;
