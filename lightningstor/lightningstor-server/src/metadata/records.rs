//! All records but heads of objects.

use lightningstor_extents::DataId;
use metadata_store::Entity;
pub(crate) use photon_projects::DEFAULT_ACCOUNT;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    acl::{Acl, Ownership},
    cors::CorsRule,
    encryption::Sealed,
    lifecycle::Rule,
    locks::{BucketLock, Lock},
    tags::Tags,
};

/// The number of a project, by which policies name it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Account(pub(crate) String);

impl Default for Account {
    /// That of records which have none: they are older than all projects but the first.
    fn default() -> Self {
        Self(DEFAULT_ACCOUNT.to_owned())
    }
}

/// The project that something belongs to, by what never changes of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// Its id.
    pub(crate) project: String,
    pub(crate) account: Account,
}

#[cfg(test)]
impl From<&str> for Owner {
    /// Tests know two numbers: that of the first project, and that of any other one.
    fn from(project: &str) -> Self {
        let other = || Account("200000000002".to_owned());
        let account = if project == photon_projects::DEFAULT_PROJECT { Account::default() } else { other() };
        Self { project: project.to_owned(), account }
    }
}

/// A disk of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskRecord {
    /// Where the process that has it is asked for it. Disks of one address are on one machine.
    pub(crate) address: String,
    pub(crate) zone: String,
    /// Size of its file system.
    pub(crate) bytes: u64,
    pub(crate) state: DiskState,
    pub(crate) added_unix_ms: u64,
    /// Why nothing can be written to it, as its process reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// It is drained even where no other disk can take its place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reduces_redundancy: bool,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DiskState {
    Used,
    /// It is being emptied.
    Draining,
    /// Nobody has reached it for long, and others have got what it has. It may have data that was deleted since.
    Away,
    /// Nothing could be written to it for long, and others get what it has. It may have data that was deleted since, which it will
    /// remember once its process has been restarted.
    Failed,
}

impl Entity for DiskRecord {
    const KIND: &'static str = "Disk";
    const SCHEMA: u32 = 1;
}

/// Which disks have which blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlacementRecord {
    pub(crate) disks: Vec<String>,
    /// For each group of blocks the disks of its slots, as numbers from 0 in `disks`.
    pub(crate) groups: Vec<Vec<Option<u16>>>,
    /// Slots whose disk does not have everything yet: the group, the slot, and the disk that had it before.
    pub(crate) filling: Vec<(u16, u8, Option<u16>)>,
}

impl Entity for PlacementRecord {
    const KIND: &'static str = "Placement";
    const SCHEMA: u32 = 1;
}

/// A bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketRecord {
    /// For as long as it lives. A later bucket of the same name has another one.
    #[serde(with = "uuid::serde::simple")]
    pub(crate) id: Uuid,
    pub(crate) project: String,
    #[serde(default)]
    pub(crate) account: Account,
    pub(crate) created_unix_ms: u64,
    /// Whether it keeps what its objects were before; `None`: it never has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) versioning: Option<Versioning>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Tags,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) cors: Vec<CorsRule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lifecycle: Vec<Rule>,
    /// What a tool has said of small objects that go to another storage class. None do: this is only for that tool to read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) varies_by_class: bool,
    /// Who may do what with it, as it was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    #[serde(default, skip_serializing_if = "PublicAccess::is_usual")]
    pub(crate) public_access: PublicAccess,
    /// The ownership controls were deleted. ACLs stay as they were: this is only for tools that check the deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) hides_ownership: bool,
    /// Its objects can be locked; then they have versions for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lock: Option<BucketLock>,
    /// Data is encrypted unless its request says otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) encrypts: bool,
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

/// Which public access is blocked, whatever a policy allows. `None`: it was never set, and nothing is blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PublicAccess(pub(crate) Option<PublicAccessBlock>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicAccessBlock {
    /// Requests with a public ACL are rejected.
    pub(crate) blocks_acls: bool,
    /// Public grants have no effect.
    pub(crate) ignores_acls: bool,
    /// No policy that lets everybody in is taken.
    pub(crate) blocks_policy: bool,
    /// A policy that lets everybody in is good for the project's own keys alone.
    pub(crate) restricts: bool,
}

impl Default for PublicAccess {
    /// A new bucket is nobody else's.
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
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn blocks_policy(self) -> bool {
        self.0.is_some_and(|blocked| blocked.blocks_policy)
    }

    pub(crate) fn blocks_acls(self) -> bool {
        self.0.is_some_and(|blocked| blocked.blocks_acls)
    }

    pub(crate) fn ignores_acls(self) -> bool {
        self.0.is_some_and(|blocked| blocked.ignores_acls)
    }

    pub(crate) fn restricts(self) -> bool {
        self.0.is_some_and(|blocked| blocked.restricts)
    }
}

/// What happens to an object that is replaced or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Versioning {
    /// It is kept.
    Enabled,
    /// It is kept if it has an id. New ones have none.
    Suspended,
}

/// Which version of an object that is not the newest has no id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NullVersionRecord {
    pub(crate) turn: u64,
}

impl Entity for NullVersionRecord {
    const KIND: &'static str = "NullVersion";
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
    /// As [`photon_runtime::SealingKeys`] seals.
    pub(crate) sealed_secret: String,
    pub(crate) comment: String,
    pub(crate) created_unix_ms: u64,
    /// Who has made it to read only, and may delete it again; `None`: it may write as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reader: Option<String>,
    /// Whoever has made it could make no other.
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
}

impl KeyScope {
    pub(crate) fn is_expired(&self, now_unix_ms: u64) -> bool {
        self.expires_unix_ms.is_some_and(|at| at <= now_unix_ms)
    }
}

impl Entity for AccessKeyRecord {
    const KIND: &'static str = "AccessKey";
    const SCHEMA: u32 = 1;
}

/// An upload in parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadRecord {
    pub(crate) key: String,
    /// Names and values that the object will have.
    pub(crate) headers: Vec<(String, String)>,
    /// What S3 calls it, such as `CRC32`; empty if nobody has chosen one.
    pub(crate) checksum: String,
    pub(crate) is_composite: bool,
    pub(crate) created_unix_ms: u64,
    /// What will keep the object from being deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lock: Option<Lock>,
    /// How its data is encrypted, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sealed: Option<Sealed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acl: Option<Acl>,
    /// Its charge to the project's metadata budget.
    #[serde(default)]
    pub(crate) charged_bytes: u32,
}

impl Entity for UploadRecord {
    const KIND: &'static str = "Upload";
    const SCHEMA: u32 = 1;
}

/// An upload that was completed or given up. Its parts are cleaned up after a while; until then, who asks again to complete it is
/// told what became of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedUploadRecord {
    pub(crate) due_unix_s: u64,
    /// Parts that are the object's now; the data of others is dead.
    pub(crate) adopted: Vec<u16>,
    /// What the object was at that moment; none if the upload was given up.
    pub(crate) etag: Option<String>,
}

impl Entity for EndedUploadRecord {
    const KIND: &'static str = "EndedUpload";
    const SCHEMA: u32 = 1;
}

/// How many objects have the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShareRecord {
    pub(crate) holders: u64,
}

impl Entity for ShareRecord {
    const KIND: &'static str = "SharedData";
    const SCHEMA: u32 = 1;
}

/// Data on disks that is to be deleted: all that an object had, so that one write is enough, however many parts it came in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeadRecord {
    pub(crate) data: Vec<Uuid>,
    /// Its size, if that is known.
    #[serde(default)]
    pub(crate) bytes: u64,
    /// An upload may still claim it. `photon restore` drops such records, because one may have done so after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_pending: bool,
}

impl DeadRecord {
    pub(crate) fn of(data: &[DataId], bytes: u64) -> Self {
        Self { data: data.iter().map(|data| Uuid::from_bytes(data.0)).collect(), bytes, is_pending: false }
    }

    pub(crate) fn ids(&self) -> Vec<DataId> {
        self.data.iter().map(|id| DataId(id.into_bytes())).collect()
    }
}

impl Entity for DeadRecord {
    const KIND: &'static str = "DeadData";
    const SCHEMA: u32 = 1;
}
