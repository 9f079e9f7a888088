//! All metadata records except object heads.

mod pattern;

use std::net::SocketAddr;

use lightningstor_extents::DataId;
use metadata_store::Entity;
pub use photon_projects::DEFAULT_ACCOUNT;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::pattern::matches;
use crate::{
    encryption::EncryptionInfo,
    rules::{
        acl::{Acl, Ownership},
        cors::CorsRule,
        lifecycle::Rule,
        locks::{BucketLock, Lock},
        notifications::Subscription,
        tags::Tags,
    },
};

/// A project's account number, as used in policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Account(pub String);

impl Default for Account {
    /// Records without an account predate projects, and belong to the default one.
    fn default() -> Self {
        Self(DEFAULT_ACCOUNT.to_owned())
    }
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRecord {
    /// The address of the process that serves the disk. Disks with the same address are on the same node.
    pub address: String,
    pub zone: String,
    /// The size of the disk's file system.
    pub bytes: u64,
    pub state: DiskState,
    pub added_unix_ms: u64,
    /// The write failure that the disk's process has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Drain the disk even if no other disk can replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reduces_redundancy: bool,
}

impl DiskRecord {
    /// The socket address in [`Self::address`], unless that has a host name or no TLS.
    pub fn socket_address(&self) -> Option<SocketAddr> {
        self.address.strip_prefix("https://")?.parse().ok()
    }

    pub fn set_socket_address(&mut self, address: SocketAddr) {
        self.address = format!("https://{address}");
    }
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    /// The disk is in service.
    Used,
    /// The disk's data is moving to other disks.
    Draining,
    /// The disk is offline, and its data is rebuilt elsewhere. It may still hold data that was deleted since.
    Away,
    /// The disk is unwritable, and its data is moved elsewhere. Data deleted since the failure reappears on
    /// it when its process restarts.
    Failed,
}

impl Entity for DiskRecord {
    const KIND: &'static str = "Disk";
    const SCHEMA: u32 = 1;
}

/// A bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRecord {
    /// The bucket's permanent ID. A later bucket with the same name gets a new one.
    #[serde(with = "uuid::serde::simple")]
    pub id: Uuid,
    pub project: String,
    #[serde(default)]
    pub account: Account,
    pub created_unix_ms: u64,
    /// `None` if versioning has never been configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versioning: Option<Versioning>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Tags,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cors: Vec<CorsRule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifecycle: Vec<Rule>,
    /// The lifecycle setting for transitions of small objects. Objects never change class, so it is only
    /// stored for clients to read back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub varies_by_class: bool,
    /// The bucket policy, verbatim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    #[serde(default, skip_serializing_if = "PublicAccess::is_default")]
    pub public_access: PublicAccess,
    /// The ownership controls were deleted. ACLs stay as they were: this is only for tools that check the
    /// deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_ownership: bool,
    /// Set if Object Lock is enabled, which makes versioning permanent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<BucketLock>,
    /// Whether new objects are encrypted by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypts: bool,
    /// `BucketKeyEnabled`. It affects only SSE-KMS, so it is stored for clients to read back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_bucket_key: bool,
    /// Whether uploads with SSE-C are rejected. `None`: never configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocks_customer_keys: Option<bool>,
    /// The events that are sent to webhooks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<Subscription>,
    /// `None`: `BucketOwnerEnforced`, which disables ACLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Ownership>,
    /// `None`: private.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// The replication whose queue gets every change of an object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<Uuid>,
    /// Object Lock was enabled by a release that limits retention by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_retention_limit: bool,
    /// The bucket was created by a release that limits a project's concurrent requests by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_request_limit: bool,
    /// Images and backups have moved from here to the system project. A late upload of one would be lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rejects_system_objects: bool,
    /// This system bucket is incomplete until images and backups have moved here from that bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving_from: Option<Uuid>,
}

impl BucketRecord {
    /// Whether the ACL of an upload is accepted and dropped: ACLs are disabled and ignored, but not blocked.
    pub fn drops_acls(&self) -> bool {
        self.ownership.is_none() && self.public_access.ignores_acls() && !self.public_access.blocks_acls()
    }

    pub fn sends_events_to(&self, webhook: Uuid) -> bool {
        self.subscriptions.iter().any(|subscription| subscription.webhook == webhook)
    }
}

/// Which public access is blocked, whatever a policy allows. `None`: it was never set, and nothing is
/// blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PublicAccess(pub Option<PublicAccessBlock>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Requests with a public ACL are rejected.
    pub blocks_acls: bool,
    /// Public grants have no effect.
    pub ignores_acls: bool,
    /// Public bucket policies are rejected.
    pub blocks_policy: bool,
    /// A public policy grants access only to the project's own keys.
    pub restricts: bool,
}

impl Default for PublicAccess {
    /// New buckets block all public access.
    fn default() -> Self {
        Self(Some(PublicAccessBlock {
            blocks_acls: true,
            ignores_acls: true,
            blocks_policy: true,
            restricts: true,
        }))
    }
}

impl PublicAccess {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn blocks_policy(self) -> bool {
        self.0.is_some_and(|block| block.blocks_policy)
    }

    pub fn blocks_acls(self) -> bool {
        self.0.is_some_and(|block| block.blocks_acls)
    }

    pub fn ignores_acls(self) -> bool {
        self.0.is_some_and(|block| block.ignores_acls)
    }

    pub fn restricts(self) -> bool {
        self.0.is_some_and(|block| block.restricts)
    }
}

/// A bucket's versioning state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Versioning {
    /// Replaced and deleted objects are kept as noncurrent versions.
    Enabled,
    /// Existing numbered versions are kept. New objects replace the `null` version.
    Suspended,
}

/// Points to a key's noncurrent `null` version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NullVersionRecord {
    /// The version's sequence number.
    pub turn: u64,
}

impl Entity for NullVersionRecord {
    const KIND: &'static str = "NullVersion";
    const SCHEMA: u32 = 1;
}

/// Exists while a key has versions, but its first is deleted.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct VersionGapRecord {}

impl Entity for VersionGapRecord {
    const KIND: &'static str = "VersionGap";
    const SCHEMA: u32 = 1;
}

impl Entity for BucketRecord {
    const KIND: &'static str = "Bucket";
    const SCHEMA: u32 = 1;
}

/// A key that requests are signed with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRecord {
    pub project: String,
    #[serde(default)]
    pub account: Account,
    /// The secret key, encrypted with the cloud's sealing keys.
    pub sealed_secret: String,
    pub comment: String,
    pub created_unix_ms: u64,
    /// For a read-only key, the principal that created it and may delete it. `None` for a read-write key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reader: Option<String>,
    /// Whether a viewer created the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_viewers: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<KeyScope>,
    /// The user who created the key, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<photon_projects::ownership::Ownership>,
}

/// The restrictions of a scoped key. They never grant anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyScope {
    /// A bucket's name, or names and patterns with `*` that are separated by commas. No name has either
    /// character, so an earlier release matches no bucket with such a list.
    pub bucket: Option<String>,
    pub prefix: String,
    pub expires_unix_ms: Option<u64>,
    /// The key never destroys a version. Such a key always has a `bucket`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_append_only: bool,
}

impl KeyScope {
    pub fn is_expired(&self, now_unix_ms: u64) -> bool {
        self.expires_unix_ms.is_some_and(|expiry| expiry <= now_unix_ms)
    }

    /// Whether the key has a list or a pattern, which selects only buckets of its own project.
    pub fn has_bucket_list(&self) -> bool {
        self.bucket.as_ref().is_some_and(|list| list.contains([',', '*']))
    }

    /// Whether the key's name, list or pattern selects this bucket name. False if it has none.
    pub fn selects(&self, bucket: &str) -> bool {
        self.bucket.as_ref().is_some_and(|list| list.split(',').any(|pattern| matches(pattern, bucket)))
    }
}

impl Entity for AccessKeyRecord {
    const KIND: &'static str = "AccessKey";
    const SCHEMA: u32 = 1;
}

/// Reserves the ID of an imported access key. It outlives the key, so that no other project can attract the
/// key's former clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedKeyRecord {
    pub project: String,
}

impl Entity for ImportedKeyRecord {
    const KIND: &'static str = "ImportedKey";
    const SCHEMA: u32 = 1;
}

/// A multipart upload in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRecord {
    pub key: String,
    /// The headers of the future object.
    pub headers: Vec<(String, String)>,
    /// The checksum algorithm, such as `CRC32`. Empty if the client chose none.
    pub checksum: String,
    pub is_composite: bool,
    pub created_unix_ms: u64,
    /// The retention and legal hold of the future object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    /// Set if the data is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<EncryptionInfo>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// The record's charge to the project's metadata budget.
    #[serde(default)]
    pub charged_bytes: u32,
}

impl Entity for UploadRecord {
    const KIND: &'static str = "Upload";
    const SCHEMA: u32 = 1;
}

/// A completed or aborted upload whose parts await cleanup. Until then, a retried completion gets the
/// original outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedUploadRecord {
    pub due_unix_s: u64,
    /// The parts that now belong to the object. The data of the others is garbage.
    pub adopted: Vec<u16>,
    /// The object's ETag at completion, or `None` if the upload was aborted.
    pub etag: Option<String>,
}

impl Entity for EndedUploadRecord {
    const KIND: &'static str = "EndedUpload";
    const SCHEMA: u32 = 1;
}

/// The reference count of shared data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRecord {
    pub holders: u64,
}

impl Entity for ShareRecord {
    const KIND: &'static str = "SharedData";
    const SCHEMA: u32 = 1;
}

/// Data to delete from the disks. One record lists all of an object's data IDs, so one write suffices for any
/// number of parts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbageRecord {
    pub data: Vec<Uuid>,
    /// The data's size, or 0 if unknown.
    #[serde(default)]
    pub bytes: u64,
    /// Whether this is a write intent that an upload may still claim. `photon restore` drops such records,
    /// because the claim may have come after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pending: bool,
}

impl GarbageRecord {
    pub fn new(data: &[DataId], bytes: u64) -> Self {
        Self { data: data.iter().map(|data| Uuid::from_bytes(data.0)).collect(), bytes, is_pending: false }
    }

    pub fn ids(&self) -> Vec<DataId> {
        self.data.iter().map(|id| DataId(id.into_bytes())).collect()
    }
}

impl Entity for GarbageRecord {
    const KIND: &'static str = "DeadData";
    const SCHEMA: u32 = 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_selects_names_and_patterns() {
        for (list, bucket, expected) in [
            ("photos", "photos", true),
            ("photos", "photos-2", false),
            ("photos,logs", "logs", true),
            ("photos,logs", "photos,logs", false),
            ("logs-*", "logs-2027", true),
            ("logs-*", "old-logs-2027", false),
            ("*-prod", "shop-prod", true),
            ("a*b*c", "a-b-c", true),
            ("a*b*c", "a-c", false),
            ("ab*ba", "aba", false),
        ] {
            let scope = KeyScope { bucket: Some(list.to_owned()), ..KeyScope::default() };
            assert_eq!(scope.selects(bucket), expected, "{list} {bucket}");
        }
        assert!(!KeyScope::default().selects("photos"));
    }
}
