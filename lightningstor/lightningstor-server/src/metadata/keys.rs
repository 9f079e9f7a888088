//! Key layout in the metadata store.
//!
//! ```text
//! /lightningstor/cluster/disks/<id>          a disk of the cluster
//! /lightningstor/cluster/placement           the map from placement groups to disks
//! /lightningstor/access-keys/<id>            an access key
//! /lightningstor/imported-keys/<id>          the project for which an imported key's ID is reserved
//! /lightningstor/buckets/<name>              a bucket; names are unique in the cloud
//! /lightningstor/projects/<id>               a project's counts and limits of access keys and buckets
//! /lightningstor/objects/<bucket id>/<key>   heads of current objects only
//! /lightningstor/versions/<bucket id>/<key>… noncurrent versions and delete markers
//! /lightningstor/null-versions/<bucket id>/<key> a pointer to the `null` version among those
//! /lightningstor/version-gaps/<bucket id>/<key> the key has versions, but not the one numbered 1
//! /lightningstor/uploads/<bucket id>/<key>…  multipart uploads in progress
//! /lightningstor/parts/<upload id>/<number>  their parts, each with a head like an object's
//! /lightningstor/ended-uploads/<upload id>   uploads whose parts are to be cleaned up
//! /lightningstor/usage/<bucket id>/<row>     a bucket's usage, in per-process counter rows
//! /lightningstor/usage/<bucket id>/quota     a bucket's quota
//! /lightningstor/shares/<first data id>       the reference count of shared data
//! /lightningstor/released/<first data id>/…   a pending decrement of that count
//! /lightningstor/dead/<when>/<first data id> garbage, and write intents of running uploads
//! /lightningstor/retained/<revision>/…       data deleted at that revision that a backup still needs
//! /lightningstor/missed/…                    deleted data that an absent disk may still have
//! /lightningstor/backups/<name>              a backup's hold on deleted data
//! /lightningstor/orphans                     written with each orphan that is recovered or discarded
//! /lightningstor/project-quotas/<id>         the combined quota of a project's buckets
//! /lightningstor/project-budgets/<id>        a project's limits on metadata, retention and requests
//! /lightningstor/budgets-active              all nodes were upgraded, so the default limits apply
//! /lightningstor/replications/<id>           the target and progress of a bucket's replication
//! /lightningstor/replication-queues/<id>/<key> an object whose last change has not reached the target
//! /lightningstor/replication-retained/<id>/<key> a deleted object whose last copy is at the target
//! /lightningstor/notifications/webhooks/<project>/<name> a webhook
//! /lightningstor/notifications/events/<webhook id>/<id>  an event that its receiver has not acknowledged
//! /lightningstor/webhook-failures/<webhook id>           why deliveries fail
//! /lightningstor/usage/<webhook id>/…                    the length and limit of a webhook's queue
//! ```
//! Object keys are any text of up to 1,024 bytes. They are never split or normalized.

use lightningstor_extents::{DataId, DiskId};
use metadata_store::StoreError;
use uuid::Uuid;

pub(crate) const PREFIX: &str = "/lightningstor/";
pub(crate) const CLUSTER: &str = "/lightningstor/cluster/";
pub(crate) const DISKS: &str = "/lightningstor/cluster/disks/";
pub(crate) const PLACEMENT: &str = "/lightningstor/cluster/placement";
pub(crate) const ACCESS_KEYS: &str = "/lightningstor/access-keys/";
pub(crate) const BUCKETS: &str = "/lightningstor/buckets/";
pub(crate) const OBJECTS: &str = "/lightningstor/objects/";
pub(crate) const VERSIONS: &str = "/lightningstor/versions/";
pub(crate) const PARTS: &str = "/lightningstor/parts/";
pub(crate) const USAGE: &str = "/lightningstor/usage/";
pub(crate) const RELEASED: &str = "/lightningstor/released/";
pub(crate) const GARBAGE: &str = "/lightningstor/dead/";
pub(crate) const RETAINED: &str = "/lightningstor/retained/";
pub(crate) const MISSED: &str = "/lightningstor/missed/";
pub(crate) const REPLICATIONS: &str = "/lightningstor/replications/";
pub(crate) const BUDGETS_ACTIVE: &str = "/lightningstor/budgets-active";
pub(crate) const ORPHANS: &str = "/lightningstor/orphans";
pub(crate) const ENDED_UPLOADS: &str = "/lightningstor/ended-uploads/";
pub(crate) const NOTIFICATIONS: &str = "/lightningstor/notifications/";
pub(crate) const WEBHOOKS: &str = "/lightningstor/notifications/webhooks/";
pub(crate) const EVENTS: &str = "/lightningstor/notifications/events/";

pub(crate) fn disk(id: DiskId) -> String {
    format!("{DISKS}{id}")
}

/// Extracts the disk ID from a record key.
pub(crate) fn disk_id(key: &str) -> Result<DiskId, StoreError> {
    parse_disk(key.strip_prefix(DISKS).unwrap_or_default())
}

pub(crate) fn parse_disk(text: &str) -> Result<DiskId, StoreError> {
    let id = Uuid::try_parse(text).map_err(|error| StoreError::corrupt(text, error))?;
    Ok(DiskId(id.into_bytes()))
}

pub(crate) fn access_key(id: &str) -> String {
    [ACCESS_KEYS, id].concat()
}

pub(crate) fn imported_key(id: &str) -> String {
    format!("{PREFIX}imported-keys/{id}")
}

pub(crate) fn bucket(name: &str) -> String {
    [BUCKETS, name].concat()
}

pub(crate) fn project(id: &str) -> String {
    format!("{PREFIX}projects/{id}")
}

pub(crate) fn project_budget(id: &str) -> String {
    format!("{PREFIX}project-budgets/{id}")
}

pub(crate) fn project_quota(id: &str) -> String {
    format!("{PREFIX}project-quotas/{id}")
}

/// The prefix of all objects of a bucket.
pub(crate) fn objects(bucket: Uuid) -> String {
    object(bucket, "")
}

pub(crate) fn object(bucket: Uuid, key: &str) -> String {
    let mut buffer = Uuid::encode_buffer();
    let id: &str = bucket.simple().encode_lower(&mut buffer);
    [OBJECTS, id, "/", key].concat()
}

/// The prefix of all noncurrent versions and delete markers of a bucket.
pub(crate) fn versions(bucket: Uuid) -> String {
    format!("{VERSIONS}{}/", bucket.simple())
}

/// The prefix of one key's noncurrent versions and delete markers.
pub(crate) fn versions_of(bucket: Uuid, key: &str) -> String {
    format!("{}{}\0\0", versions(bucket), escape(key))
}

/// The sequence number is inverted, so that a key's versions sort newest first.
pub(crate) fn version(bucket: Uuid, key: &str, sequence: u64) -> String {
    format!("{}{:016x}", versions_of(bucket, key), !sequence)
}

/// Extracts the object key from the part of a version's record key after the bucket ID.
pub(crate) fn key_of_version(path: &str) -> String {
    let key = path.rsplit_once("\0\0").map_or(path, |(key, _)| key);
    key.replace("\0\u{1}", "\0")
}

/// The record that points to a key's `null` version.
pub(crate) fn null_version(bucket: Uuid, key: &str) -> String {
    format!("{PREFIX}null-versions/{}/{key}", bucket.simple())
}

/// The record that stands in for a key's deleted first version.
pub(crate) fn version_gap(bucket: Uuid, key: &str) -> String {
    format!("{PREFIX}version-gaps/{}/{key}", bucket.simple())
}

/// The prefix of a bucket's multipart uploads in progress.
pub(crate) fn uploads(bucket: Uuid) -> String {
    format!("{PREFIX}uploads/{}/", bucket.simple())
}

/// Uploads sort by object key, then by ID, which is creation order. The separator sorts before any
/// continuation of the key.
pub(crate) fn upload(bucket: Uuid, key: &str, id: Uuid) -> String {
    format!("{}{}\0\0{}", uploads(bucket), escape(key), id.simple())
}

/// Escapes NUL bytes, so that an object key cannot contain the `\0\0` separator.
pub(crate) fn escape(key: &str) -> String {
    key.replace('\0', "\0\u{1}")
}

/// Extracts the upload ID from an upload's record key.
pub(crate) fn upload_id(path: &str) -> Option<Uuid> {
    path.rsplit("\0\0").next()?.parse().ok()
}

/// The prefix of a bucket's usage rows.
pub(crate) fn usage(bucket: Uuid) -> String {
    format!("{USAGE}{}/", bucket.simple())
}

pub(crate) fn usage_row(bucket: Uuid, row: &str) -> String {
    format!("{}{row}", usage(bucket))
}

/// The quota is stored among the usage rows, so that one scan reads a consistent snapshot. No row has this
/// name.
pub(crate) fn quota(bucket: Uuid) -> String {
    usage_row(bucket, "quota")
}

pub(crate) fn parts(upload: Uuid) -> String {
    format!("{PARTS}{}/", upload.simple())
}

pub(crate) fn part(upload: Uuid, number: u16) -> String {
    format!("{}{number:05}", parts(upload))
}

/// The number of a part, from its key.
pub(crate) fn part_number(path: &str) -> Option<u16> {
    path.rsplit('/').next()?.parse().ok()
}

pub(crate) fn ended_upload(upload: Uuid) -> String {
    format!("{ENDED_UPLOADS}{}", upload.simple())
}

pub(crate) fn share(first: DataId) -> String {
    format!("{PREFIX}shares/{first}")
}

/// The marker for one dropped reference to shared data. `nonce` makes it unique.
pub(crate) fn released(first: DataId, nonce: u64) -> String {
    format!("{RELEASED}{first}/{nonce:016x}")
}

/// The key of a garbage record. The due time is zero-padded, so that keys sort by it.
pub(crate) fn garbage(due_unix_s: u64, data: DataId) -> String {
    format!("{GARBAGE}{due_unix_s:012}/{data}")
}

/// Extracts the due time from a garbage record's key.
pub(crate) fn due_unix_s(key: &str) -> Option<u64> {
    key.strip_prefix(GARBAGE)?.split('/').next()?.parse().ok()
}

pub(crate) fn replication(id: Uuid) -> String {
    format!("{REPLICATIONS}{}", id.simple())
}

pub(crate) fn replication_retained(id: Uuid) -> String {
    format!("{PREFIX}replication-retained/{}/", id.simple())
}

pub(crate) fn replication_queue(id: Uuid) -> String {
    format!("{PREFIX}replication-queues/{}/", id.simple())
}

/// The prefix of a project's webhooks.
pub(crate) fn webhooks(project: &str) -> String {
    format!("{WEBHOOKS}{project}/")
}

pub(crate) fn webhook(project: &str, name: &str) -> String {
    webhooks(project) + name
}

pub(crate) fn webhook_failure(webhook: Uuid) -> String {
    format!("{PREFIX}webhook-failures/{}", webhook.simple())
}

/// The prefix of a webhook's pending events.
pub(crate) fn events(webhook: Uuid) -> String {
    format!("{EVENTS}{}/", webhook.simple())
}

/// Extracts the webhook's ID from an event's record key.
pub(crate) fn webhook_of_event(key: &str) -> Option<Uuid> {
    key.strip_prefix(EVENTS)?.split('/').next()?.parse().ok()
}
