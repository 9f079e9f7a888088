//! All metadata records except object heads.

use lightningstor_extents::DataId;
use metadata_store::Entity;
pub(crate) use photon_projects::DEFAULT_ACCOUNT;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    rules::{
        acl::{Acl, Ownership},
        cors::CorsRule,
        lifecycle::Rule,
        locks::{BucketLock, Lock},
        notifications::Subscription,
        tags::Tags,
    },
    storage::encryption::EncryptionInfo,
};

/// A project's account number, as used in policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Account(pub(crate) String);

impl Default for Account {
    /// Records without an account predate projects, and belong to the default one.
    fn default() -> Self {
        Self(DEFAULT_ACCOUNT.to_owned())
    }
}

/// The immutable identifiers of the project that owns a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The project ID.
    pub(crate) project: String,
    pub(crate) account: Account,
}

#[cfg(test)]
impl From<&str> for Owner {
    /// Tests use two account numbers: one for the default project and one for all others.
    fn from(project: &str) -> Self {
        let other = || Account("200000000002".to_owned());
        let account = if project == photon_projects::DEFAULT_PROJECT { Account::default() } else { other() };
        Self { project: project.to_owned(), account }
    }
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskRecord {
    /// The address of the process that serves the disk. Disks with the same address are on the same node.
    pub(crate) address: String,
    pub(crate) zone: String,
    /// The size of the disk's file system.
    pub(crate) bytes: u64,
    pub(crate) state: DiskState,
    pub(crate) added_unix_ms: u64,
    /// The write failure that the disk's process has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Drain the disk even if no other disk can replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reduces_redundancy: bool,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DiskState {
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

/// The stored placement map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlacementRecord {
    pub(crate) disks: Vec<String>,
    /// For each placement group, the disk of each slot as an index into `disks`.
    pub(crate) groups: Vec<Vec<Option<u16>>>,
    /// The slots being backfilled: `(group, slot, previous disk)`.
    pub(crate) filling: Vec<(u16, u8, Option<u16>)>,
}

impl Entity for PlacementRecord {
    const KIND: &'static str = "Placement";
    const SCHEMA: u32 = 1;
}

/// A bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketRecord {
    /// The bucket's permanent ID. A later bucket with the same name gets a new one.
    #[serde(with = "uuid::serde::simple")]
    pub(crate) id: Uuid,
    pub(crate) project: String,
    #[serde(default)]
    pub(crate) account: Account,
    pub(crate) created_unix_ms: u64,
    /// `None` if versioning has never been configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) versioning: Option<Versioning>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Tags,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) cors: Vec<CorsRule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lifecycle: Vec<Rule>,
    /// The lifecycle setting for transitions of small objects. Objects never change class, so it is only
    /// stored for clients to read back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) varies_by_class: bool,
    /// The bucket policy, verbatim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    #[serde(default, skip_serializing_if = "PublicAccess::is_default")]
    pub(crate) public_access: PublicAccess,
    /// The ownership controls were deleted. ACLs stay as they were: this is only for tools that check the
    /// deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) hides_ownership: bool,
    /// Set if Object Lock is enabled, which makes versioning permanent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lock: Option<BucketLock>,
    /// Whether new objects are encrypted by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) encrypts: bool,
    /// `BucketKeyEnabled`. It affects only SSE-KMS, so it is stored for clients to read back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_bucket_key: bool,
    /// Whether uploads with SSE-C are rejected. `None`: never configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) blocks_customer_keys: Option<bool>,
    /// The events that are sent to webhooks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) subscriptions: Vec<Subscription>,
    /// `None`: `BucketOwnerEnforced`, which disables ACLs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ownership: Option<Ownership>,
    /// `None`: private.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acl: Option<Acl>,
    /// The replication whose queue gets every change of an object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replication: Option<Uuid>,
    /// Object Lock was enabled by a release that limits retention by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_retention_limit: bool,
    /// The bucket was created by a release that limits a project's concurrent requests by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_request_limit: bool,
    /// Images and backups have moved from here to the system project. A late upload of one would be lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) rejects_system_objects: bool,
    /// This system bucket is incomplete until images and backups have moved here from that bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) moving_from: Option<Uuid>,
}

/// Which public access is blocked, whatever a policy allows. `None`: it was never set, and nothing is
/// blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PublicAccess(pub(crate) Option<PublicAccessBlock>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicAccessBlock {
    /// Requests with a public ACL are rejected.
    pub(crate) blocks_acls: bool,
    /// Public grants have no effect.
    pub(crate) ignores_acls: bool,
    /// Public bucket policies are rejected.
    pub(crate) blocks_policy: bool,
    /// A public policy grants access only to the project's own keys.
    pub(crate) restricts: bool,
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

    pub(crate) fn blocks_policy(self) -> bool {
        self.0.is_some_and(|block| block.blocks_policy)
    }

    pub(crate) fn blocks_acls(self) -> bool {
        self.0.is_some_and(|block| block.blocks_acls)
    }

    pub(crate) fn ignores_acls(self) -> bool {
        self.0.is_some_and(|block| block.ignores_acls)
    }

    pub(crate) fn restricts(self) -> bool {
        self.0.is_some_and(|block| block.restricts)
    }
}

/// A bucket's versioning state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Versioning {
    /// Replaced and deleted objects are kept as noncurrent versions.
    Enabled,
    /// Existing numbered versions are kept. New objects replace the `null` version.
    Suspended,
}

/// Points to a key's noncurrent `null` version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NullVersionRecord {
    /// The version's sequence number.
    pub(crate) turn: u64,
}

impl Entity for NullVersionRecord {
    const KIND: &'static str = "NullVersion";
    const SCHEMA: u32 = 1;
}

/// Exists while a key has versions, but its first is deleted.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VersionGapRecord {}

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
pub(crate) struct AccessKeyRecord {
    pub(crate) project: String,
    #[serde(default)]
    pub(crate) account: Account,
    /// The secret key, encrypted by [`photon_runtime::SealingKeys`].
    pub(crate) sealed_secret: String,
    pub(crate) comment: String,
    pub(crate) created_unix_ms: u64,
    /// For a read-only key, the principal that created it and may delete it. `None` for a read-write key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reader: Option<String>,
    /// Whether a viewer created the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_viewers: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scope: Option<KeyScope>,
}

/// The restrictions of a scoped key. They never grant anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyScope {
    pub(crate) bucket: Option<String>,
    pub(crate) prefix: String,
    pub(crate) expires_unix_ms: Option<u64>,
    /// The key never destroys a version. Such a key always has a `bucket`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_append_only: bool,
}

impl KeyScope {
    pub(crate) fn is_expired(&self, now_unix_ms: u64) -> bool {
        self.expires_unix_ms.is_some_and(|expiry| expiry <= now_unix_ms)
    }
}

impl Entity for AccessKeyRecord {
    const KIND: &'static str = "AccessKey";
    const SCHEMA: u32 = 1;
}

/// Reserves the ID of an imported access key. It outlives the key, so that no other project can attract the
/// key's former clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImportedKeyRecord {
    pub(crate) project: String,
}

impl Entity for ImportedKeyRecord {
    const KIND: &'static str = "ImportedKey";
    const SCHEMA: u32 = 1;
}

/// A multipart upload in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadRecord {
    pub(crate) key: String,
    /// The headers of the future object.
    pub(crate) headers: Vec<(String, String)>,
    /// The checksum algorithm, such as `CRC32`. Empty if the client chose none.
    pub(crate) checksum: String,
    pub(crate) is_composite: bool,
    pub(crate) created_unix_ms: u64,
    /// The retention and legal hold of the future object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lock: Option<Lock>,
    /// Set if the data is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sealed: Option<EncryptionInfo>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acl: Option<Acl>,
    /// The record's charge to the project's metadata budget.
    #[serde(default)]
    pub(crate) charged_bytes: u32,
}

impl Entity for UploadRecord {
    const KIND: &'static str = "Upload";
    const SCHEMA: u32 = 1;
}

/// A completed or aborted upload whose parts await cleanup. Until then, a retried completion gets the
/// original outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedUploadRecord {
    pub(crate) due_unix_s: u64,
    /// The parts that now belong to the object. The data of the others is garbage.
    pub(crate) adopted: Vec<u16>,
    /// The object's ETag at completion, or `None` if the upload was aborted.
    pub(crate) etag: Option<String>,
}

impl Entity for EndedUploadRecord {
    const KIND: &'static str = "EndedUpload";
    const SCHEMA: u32 = 1;
}

/// The reference count of shared data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShareRecord {
    pub(crate) holders: u64,
}

impl Entity for ShareRecord {
    const KIND: &'static str = "SharedData";
    const SCHEMA: u32 = 1;
}

/// Data to delete from the disks. One record lists all of an object's data IDs, so one write suffices for any
/// number of parts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GarbageRecord {
    pub(crate) data: Vec<Uuid>,
    /// The data's size, or 0 if unknown.
    #[serde(default)]
    pub(crate) bytes: u64,
    /// Whether this is a write intent that an upload may still claim. `photon restore` drops such records,
    /// because the claim may have come after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_pending: bool,
}

impl GarbageRecord {
    pub(crate) fn new(data: &[DataId], bytes: u64) -> Self {
        Self { data: data.iter().map(|data| Uuid::from_bytes(data.0)).collect(), bytes, is_pending: false }
    }

    pub(crate) fn ids(&self) -> Vec<DataId> {
        self.data.iter().map(|id| DataId(id.into_bytes())).collect()
    }
}

impl Entity for GarbageRecord {
    const KIND: &'static str = "DeadData";
    const SCHEMA: u32 = 1;
}
