//! Builds and parses keys. [`crate::layout`] declares their prefixes.
//!
//! Object keys are any text of up to 1,024 bytes. They are never split or normalized.

use lightningstor_extents::{DataId, DiskId};
use metadata_store::StoreError;
use uuid::Uuid;

pub use crate::layout::*;

pub fn disk(id: DiskId) -> String {
    format!("{DISKS}{id}")
}

/// Extracts the disk ID from a record key.
pub fn disk_id(key: &str) -> Result<DiskId, StoreError> {
    parse_disk(key.strip_prefix(DISKS).unwrap_or_default())
}

/// The record of a disk's directory.
pub fn folder(id: DiskId) -> String {
    format!("{FOLDERS}{id}")
}

pub fn parse_disk(text: &str) -> Result<DiskId, StoreError> {
    let id = Uuid::try_parse(text).map_err(|error| StoreError::corrupt(text, error))?;
    Ok(DiskId(id.into_bytes()))
}

pub fn access_key(id: &str) -> String {
    [ACCESS_KEYS, id].concat()
}

pub fn imported_key(id: &str) -> String {
    format!("{IMPORTED_KEYS}{id}")
}

/// The mark of a replaced key of the system project.
pub fn retired_key(id: &str) -> String {
    format!("{RETIRED_KEYS}{id}")
}

pub fn bucket(name: &str) -> String {
    [BUCKETS, name].concat()
}

pub fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

/// The record of the initial settings of a project's buckets.
pub fn bucket_defaults(project: &str) -> String {
    format!("{BUCKET_DEFAULTS}{project}")
}

pub fn project_budget(id: &str) -> String {
    format!("{PROJECT_BUDGETS}{id}")
}

pub fn project_quota(id: &str) -> String {
    format!("{PROJECT_QUOTAS}{id}")
}

/// The prefix of all objects of a bucket.
pub fn objects(bucket: Uuid) -> String {
    object(bucket, "")
}

pub fn object(bucket: Uuid, key: &str) -> String {
    let mut buffer = Uuid::encode_buffer();
    let id: &str = bucket.simple().encode_lower(&mut buffer);
    [OBJECTS, id, "/", key].concat()
}

/// The prefix of all noncurrent versions and delete markers of a bucket.
pub fn versions(bucket: Uuid) -> String {
    format!("{VERSIONS}{}/", bucket.simple())
}

/// The prefix of one key's noncurrent versions and delete markers.
pub fn versions_of(bucket: Uuid, key: &str) -> String {
    format!("{}{}\0\0", versions(bucket), escape(key))
}

/// The sequence number is inverted, so that a key's versions sort newest first.
pub fn version(bucket: Uuid, key: &str, sequence: u64) -> String {
    format!("{}{:016x}", versions_of(bucket, key), !sequence)
}

/// Extracts the object key from the part of a version's record key after the bucket ID.
pub fn key_of_version(path: &str) -> String {
    let key = path.rsplit_once("\0\0").map_or(path, |(key, _)| key);
    key.replace("\0\u{1}", "\0")
}

/// The record that points to a key's `null` version.
pub fn null_version(bucket: Uuid, key: &str) -> String {
    format!("{NULL_VERSIONS}{}/{key}", bucket.simple())
}

/// The record that stands in for a key's deleted first version.
pub fn version_gap(bucket: Uuid, key: &str) -> String {
    format!("{VERSION_GAPS}{}/{key}", bucket.simple())
}

/// The prefix of a bucket's multipart uploads in progress.
pub fn uploads(bucket: Uuid) -> String {
    format!("{UPLOADS}{}/", bucket.simple())
}

/// Uploads sort by object key, then by ID, which is creation order. The separator sorts before any
/// continuation of the key.
pub fn upload(bucket: Uuid, key: &str, id: Uuid) -> String {
    format!("{}{}\0\0{}", uploads(bucket), escape(key), id.simple())
}

/// Escapes NUL bytes, so that an object key cannot contain the `\0\0` separator.
pub fn escape(key: &str) -> String {
    key.replace('\0', "\0\u{1}")
}

/// Extracts the upload ID from an upload's record key.
pub fn upload_id(path: &str) -> Option<Uuid> {
    path.rsplit("\0\0").next()?.parse().ok()
}

/// The prefix of a bucket's usage rows.
pub fn usage(bucket: Uuid) -> String {
    format!("{USAGE}{}/", bucket.simple())
}

pub fn usage_row(bucket: Uuid, row: &str) -> String {
    format!("{}{row}", usage(bucket))
}

/// The quota is stored among the usage rows, so that one scan reads a consistent snapshot. No row has this
/// name.
pub fn quota(bucket: Uuid) -> String {
    usage_row(bucket, "quota")
}

pub fn parts(upload: Uuid) -> String {
    format!("{PARTS}{}/", upload.simple())
}

pub fn part(upload: Uuid, number: u16) -> String {
    format!("{}{number:05}", parts(upload))
}

/// The number of a part, from its key.
pub fn part_number(path: &str) -> Option<u16> {
    path.rsplit('/').next()?.parse().ok()
}

pub fn ended_upload(upload: Uuid) -> String {
    format!("{ENDED_UPLOADS}{}", upload.simple())
}

pub fn share(first: DataId) -> String {
    format!("{SHARES}{first}")
}

/// The marker for one dropped reference to shared data. `nonce` makes it unique.
pub fn released(first: DataId, nonce: u64) -> String {
    format!("{RELEASED}{first}/{nonce:016x}")
}

/// The key of a garbage record. The due time is zero-padded, so that keys sort by it.
pub fn garbage(due_unix_s: u64, data: DataId) -> String {
    format!("{GARBAGE}{due_unix_s:012}/{data}")
}

/// Extracts the due time from a garbage record's key.
pub fn due_unix_s(key: &str) -> Option<u64> {
    key.strip_prefix(GARBAGE)?.split('/').next()?.parse().ok()
}

pub fn replication(id: Uuid) -> String {
    format!("{REPLICATIONS}{}", id.simple())
}

pub fn replication_retained(id: Uuid) -> String {
    format!("{REPLICATION_RETAINED}{}/", id.simple())
}

pub fn replication_queue(id: Uuid) -> String {
    format!("{REPLICATION_QUEUES}{}/", id.simple())
}

/// The prefix of a project's webhooks.
pub fn webhooks(project: &str) -> String {
    format!("{WEBHOOKS}{project}/")
}

pub fn webhook(project: &str, name: &str) -> String {
    webhooks(project) + name
}

pub fn webhook_failure(webhook: Uuid) -> String {
    format!("{WEBHOOK_FAILURES}{}", webhook.simple())
}

/// The prefix of a webhook's pending events.
pub fn events(webhook: Uuid) -> String {
    format!("{EVENTS}{}/", webhook.simple())
}

/// Extracts the webhook's ID from an event's record key.
pub fn webhook_of_event(key: &str) -> Option<Uuid> {
    key.strip_prefix(EVENTS)?.split('/').next()?.parse().ok()
}
