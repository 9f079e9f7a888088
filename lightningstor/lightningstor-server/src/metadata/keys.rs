//! Key layout in the metadata store.
//!
//! ```text
//! /lightningstor/cluster/disks/<id>          a disk of the cluster
//! /lightningstor/cluster/placement           which disks have which blocks
//! /lightningstor/access-keys/<id>            who may sign requests
//! /lightningstor/buckets/<name>              a bucket; its name is its own in the whole cloud
//! /lightningstor/projects/<id>               how many access keys and buckets a project has, and may have
//! /lightningstor/objects/<bucket id>/<key>   heads of the objects that are there now, and of nothing else
//! /lightningstor/versions/<bucket id>/<key>… what the objects were before, and that they were deleted
//! /lightningstor/null-versions/<bucket id>/<key> which of those has no id
//! /lightningstor/uploads/<bucket id>/<key>…  uploads in parts that were begun
//! /lightningstor/parts/<upload id>/<number>  their parts, each with a head like an object's
//! /lightningstor/ended-uploads/<upload id>   uploads whose parts are to be cleaned up
//! /lightningstor/usage/<bucket id>/<row>     how much a bucket holds, in rows of each process
//! /lightningstor/usage/<bucket id>/quota     how much it may hold
//! /lightningstor/shares/<first data id>       how many objects have the same data, where there are several
//! /lightningstor/released/<first data id>/…   an object that had such data is gone
//! /lightningstor/dead/<when>/<first data id> data on disks that nothing needs, or will if nobody claims it
//! /lightningstor/retained/<revision>/…       data that died at that revision, and that a backup needs
//! /lightningstor/missed/…                    deleted data that an absent disk may still have
//! /lightningstor/backups/<name>              a backup's hold on deleted data
//! /lightningstor/orphans                     written with each orphan that is recovered or discarded
//! /lightningstor/project-quotas/<id>         how much all buckets of a project may hold
//! /lightningstor/project-budgets/<id>        a project's limits on metadata, retention and requests
//! /lightningstor/budgets-active              all nodes were upgraded, so the default limits apply
//! /lightningstor/replications/<id>           the target and progress of a bucket's replication
//! /lightningstor/replication-queues/<id>/<key> an object whose last change has not reached the target
//! ```
//! Keys of objects are any text of up to 1,024 bytes, and stand here as they are: nothing splits or tidies them.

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
pub(crate) const DEAD: &str = "/lightningstor/dead/";
pub(crate) const RETAINED: &str = "/lightningstor/retained/";
pub(crate) const MISSED: &str = "/lightningstor/missed/";
pub(crate) const REPLICATIONS: &str = "/lightningstor/replications/";
pub(crate) const BUDGETS_ACTIVE: &str = "/lightningstor/budgets-active";
pub(crate) const ORPHANS: &str = "/lightningstor/orphans";
pub(crate) const ENDED_UPLOADS: &str = "/lightningstor/ended-uploads/";

pub(crate) fn disk(id: DiskId) -> String {
    format!("{DISKS}{id}")
}

/// The disk of a record.
pub(crate) fn disk_id(key: &str) -> Result<DiskId, StoreError> {
    parse_disk(key.strip_prefix(DISKS).unwrap_or_default())
}

/// The disk of this name.
pub(crate) fn parse_disk(text: &str) -> Result<DiskId, StoreError> {
    let id = Uuid::try_parse(text).map_err(|error| StoreError::corrupt(text, error))?;
    Ok(DiskId(id.into_bytes()))
}

pub(crate) fn access_key(id: &str) -> String {
    [ACCESS_KEYS, id].concat()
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

/// The prefix of those of one key.
pub(crate) fn versions_of(bucket: Uuid, key: &str) -> String {
    format!("{}{}\0\0", versions(bucket), escaped(key))
}

/// Versions of a key are in the order of their turns, the newest first.
pub(crate) fn version(bucket: Uuid, key: &str, turn: u64) -> String {
    format!("{}{:016x}", versions_of(bucket, key), !turn)
}

/// The key of an object, from what stands behind the bucket in the path of a version.
pub(crate) fn key_of_version(path: &str) -> String {
    let key = path.rsplit_once("\0\0").map_or(path, |(key, _)| key);
    key.replace("\0\u{1}", "\0")
}

/// Which of the versions of a key has no id.
pub(crate) fn null_version(bucket: Uuid, key: &str) -> String {
    format!("{PREFIX}null-versions/{}/{key}", bucket.simple())
}

/// The prefix of all uploads of a bucket that are under way.
pub(crate) fn uploads(bucket: Uuid) -> String {
    format!("{PREFIX}uploads/{}/", bucket.simple())
}

/// Uploads are in the order of their objects' keys, and of one key in that of their ids, which is that of their beginnings. What
/// stands between the two is smaller than all that a key can go on with.
pub(crate) fn upload(bucket: Uuid, key: &str, id: Uuid) -> String {
    format!("{}{}\0\0{}", uploads(bucket), escaped(key), id.simple())
}

/// A key as it stands before an id.
pub(crate) fn escaped(key: &str) -> String {
    key.replace('\0', "\0\u{1}")
}

/// The id behind the key.
pub(crate) fn upload_id(path: &str) -> Option<Uuid> {
    path.rsplit("\0\0").next()?.parse().ok()
}

/// The prefix of the rows that count what a bucket holds.
pub(crate) fn usage(bucket: Uuid) -> String {
    format!("{USAGE}{}/", bucket.simple())
}

pub(crate) fn usage_row(bucket: Uuid, row: &str) -> String {
    format!("{}{row}", usage(bucket))
}

/// A quota is among the rows, so that one scan reads all as they were at one moment. No row has this name.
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

/// Each deleted object has a note of its own.
pub(crate) fn released(first: DataId, note: u64) -> String {
    format!("{RELEASED}{first}/{note:016x}")
}

/// Data that may be deleted from a time on. The digits are as many for each time, so that they are in its order.
pub(crate) fn dead(due_unix_s: u64, data: DataId) -> String {
    format!("{DEAD}{due_unix_s:012}/{data}")
}

/// When the data of a record among the dead may be deleted.
pub(crate) fn due_unix_s(key: &str) -> Option<u64> {
    key.strip_prefix(DEAD)?.split('/').next()?.parse().ok()
}

pub(crate) fn replication(id: Uuid) -> String {
    format!("{REPLICATIONS}{}", id.simple())
}

pub(crate) fn replication_queue(id: Uuid) -> String {
    format!("{PREFIX}replication-queues/{}/", id.simple())
}
