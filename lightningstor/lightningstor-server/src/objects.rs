//! Protocol-independent bucket and object operations.
//!
//! One commit publishes an object: it compares the bucket and the previous head, writes the new head, claims
//! the new data and queues the old data for garbage collection. An upload therefore becomes visible
//! atomically.

mod actor;
mod buckets;
pub(crate) mod events;
mod expiry;
mod listing;
mod minio_defaults;
pub(crate) mod outbox;
pub(crate) mod quota_usage;
mod quotas;
mod read_events;
mod recovery;
mod replace;
mod restore;
mod rollback;
mod sealing;
mod settings;
mod sharing;
mod snapshot;
mod upload_listing;
mod uploads;
mod version_deletion;
mod version_listing;
mod versions;
mod webhooks;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future::Either, stream};
use lightningstor_client::copy::{SOURCE_MODIFIED, SOURCE_VERSION};
use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::{SealingError, feature_level::FeatureGate};

pub(crate) use self::{
    actor::{Actor, Cause},
    expiry::Evidence,
    listing::{Listing, ListingPage, Start, common_prefix},
    restore::{Restored, Saved},
    rollback::{Rollback, RollbackPosition},
    sealing::Encryption,
    settings::BucketSettings,
    upload_listing::UploadQuery,
    uploads::{PART_BYTES_MIN, PART_NUMBER_MAX, RequestedObject, RequestedPart, Upload},
    version_listing::{VersionPage, VersionQuery},
};
use self::{quota_usage::QuotaUsage, replace::NewHead};
use crate::{
    accounting::{budgets::Budgets, quotas::QuotaExceeded},
    catalog::{Bucket, Catalog},
    clock,
    commits::{Change, CommitError, Commits},
    metadata::{
        ServiceStore,
        head::{ChecksumKind, Details, Head, HeadSummary, STORAGE_CLASS},
        keys,
    },
    rules::{locks::Lock, notifications::SubscriptionError, tags::Tags},
    storage::{
        blocks::BlockError,
        data::{DataStore, ReceiveError, ReceivedData},
        digests::Digests,
        encryption::{ObjectKey, Sealer, open_inline},
    },
};

/// The limit on optimistic retries. Every conflict means that another writer made progress.
const ATTEMPTS_MAX: usize = 1_000;

/// A cloneable handle for bucket and object operations.
#[derive(Debug, Clone)]
pub(crate) struct Objects {
    pub(crate) store: ServiceStore,
    pub(crate) catalog: Catalog,
    pub(crate) quota_usage: QuotaUsage,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) commits: Commits,
    pub(crate) data: DataStore,
    /// Open once all nodes support webhooks, append-only keys and blocking SSE-C.
    pub(crate) applications_gate: FeatureGate,
}

/// A precondition on the object that a write replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Condition {
    #[default]
    None,
    /// The object must not exist.
    Absent,
    /// The object must exist.
    Present,
    /// The object must have this ETag.
    Etag(String),
    /// The object must be absent or have another ETag.
    NotEtag(String),
    /// The object must be this exact version, not a later one with the same data.
    Unchanged(HeadSummary),
    /// The object must have these tags, and `and` must hold too.
    Tagged { tags: Tags, and: Box<Condition> },
    /// The object must be absent or have this size and modification time. `and` must hold too.
    Attributes { bytes: Option<i64>, modified_unix_s: Option<i64>, and: Box<Condition> },
}

/// An error from a bucket or object operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ObjectError {
    #[error("there is no bucket {0}")]
    NoBucket(String),
    #[error("bucket {0} already exists")]
    BucketNameTaken(String),
    #[error("this key is reserved: images and backups have moved from this bucket to the system project")]
    ReservedKey,
    #[error("bucket {0} is not empty")]
    NotEmpty(String),
    #[error("the specified key does not exist")]
    NoObject,
    #[error("there is no such version of the object")]
    NoVersion,
    #[error("this version is a delete marker")]
    DeleteMarker,
    #[error("Access Denied because object protected by object lock.")]
    Locked,
    #[error("Object Lock is not enabled for this bucket")]
    ObjectLockDisabled,
    #[error("an Object Lock configuration is present on this bucket, so versioning cannot be suspended")]
    ObjectLockEnabled,
    #[error("Object Lock requires versioning to be enabled on the bucket")]
    VersioningRequired,
    #[error(
        "public policies are blocked by the BlockPublicPolicy setting of the bucket; to allow them: photon storage policy minio BUCKET"
    )]
    PublicPolicy,
    #[error("the bucket's ACL has grants; reset it to private before disabling ACLs")]
    HasAcl,
    #[error(
        "The bucket does not allow ACLs; use a bucket policy, or enable or ignore them: photon storage policy acls"
    )]
    AclsDisabled,
    #[error("public ACLs are blocked by the BlockPublicAcls setting of the bucket")]
    PublicAcl,
    #[error("Invalid version id specified")]
    InvalidVersion,
    #[error(
        "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to \
         retrieve the object."
    )]
    NeedsKey,
    #[error("the encryption parameters are not applicable to this object")]
    NotSealed,
    #[error("this is not the key that the object was encrypted with")]
    WrongKey,
    #[error("Access Denied: this bucket blocks uploads with customer-provided keys (SSE-C)")]
    CustomerKeysBlocked,
    #[error(
        "an append-only key needs a bucket that keeps versions: enable versioning, and give each lifecycle rule for \
         noncurrent versions a number of days"
    )]
    VersionsNotKept,
    #[error("a rollback needs versioning to be enabled on the bucket")]
    RollbackNeedsVersioning,
    #[error("too many events are pending for a webhook of this bucket; see: photon storage webhook list")]
    EventQueueFull,
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
    #[error("bucket {0} still sends events to the webhook; see: photon storage event list")]
    WebhookInUse(String),
    #[error(
        "the webhook has pending events; wait for their delivery, or discard them with `photon storage webhook delete --force`"
    )]
    EventsPending,
    #[error("the object does not meet the precondition")]
    PreconditionFailed,
    #[error("quota exceeded in bucket {0}: {1}")]
    QuotaExceeded(String, QuotaExceeded),
    #[error("too many concurrent writes to the object")]
    Contended,
    /// A compare that accompanies the new head failed, such as the claim on its write intent.
    #[error("the upload took too long, and its data was deleted")]
    ClaimLost,
    #[error("the specified multipart upload does not exist")]
    NoUpload,
    #[error("part {0} was not uploaded, or its ETag or checksum does not match")]
    WrongPart(u16),
    #[error("the parts must be in ascending order")]
    PartOrder,
    #[error("the request must list at least one of the uploaded parts")]
    NoParts,
    #[error("part {0} is smaller than 5 MiB, and not the last one")]
    SmallPart(u16),
    #[error("the parts total {actual} bytes, but the specified object size is {expected}")]
    WrongSize { actual: u64, expected: u64 },
    #[error("The checksum you specified did not match the calculated {} checksum.", .0.name())]
    WrongChecksum(ChecksumKind),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error("could not encrypt or decrypt the object's data key")]
    Sealing(#[from] SealingError),
}

impl Objects {
    /// Reads the head of the current object.
    pub(crate) async fn head(&self, bucket: &Bucket, key: &str) -> Result<Head, ObjectError> {
        let record = self.store.get(&keys::object(bucket.record.id, key), Version::ABSENT).await?;
        let record = record.ok_or(ObjectError::NoObject)?;
        Ok(Head::decode(&record.value).map_err(StoreError::from)?)
    }

    /// Streams a range of an object's data.
    pub(crate) fn read(
        &self,
        head: &Head,
        range: Range<u64>,
        key: Option<ObjectKey>,
    ) -> impl Stream<Item = Result<Bytes, BlockError>> + Send + Sync + use<> {
        // Inline data follows the data on disks.
        let stored: u64 = head.stored().map(|(_, stored)| stored.bytes).sum();
        let inline = open_inline(head, key.as_ref()).map(|inline| {
            let inline_offset = |offset: u64| {
                usize::try_from(offset.saturating_sub(stored)).unwrap_or(usize::MAX).min(inline.len())
            };
            inline.slice(inline_offset(range.start)..inline_offset(range.end).max(inline_offset(range.start)))
        });
        let inline = Some(inline.map_err(BlockError::from));
        let inline = stream::iter(inline.filter(|inline| !inline.as_ref().is_ok_and(Bytes::is_empty)));
        match head.details.stored.is_empty() {
            true => Either::Left(inline),
            false => Either::Right(self.data.read(head, range, key).chain(inline)),
        }
    }

    /// For a bucket of the system project, returns a handle with that project's lower inline limit.
    pub(crate) fn for_system(&self, bucket: &Bucket) -> Option<Box<Self>> {
        let is_system = bucket.record.project == SYSTEM_PROJECT;
        is_system.then(|| Box::new(Self { data: self.data.for_system(), ..self.clone() }))
    }

    /// Receives an upload body. It stays invisible until [`Objects::put`].
    pub(crate) async fn receive<E>(
        &self,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
        declared_bytes: Option<u64>,
        digests: Digests,
        sealer: Option<Sealer>,
    ) -> Result<ReceivedData, ReceiveError<E>> {
        self.data.receive(body, declared_bytes, digests, sealer).await
    }

    /// Publishes received data under `key`, with the headers, tags and lock in `metadata`.
    pub(crate) async fn put(
        &self,
        mut bucket: Bucket,
        key: &str,
        mut received: ReceivedData,
        metadata: Details,
        condition: &Condition,
    ) -> Result<HeadSummary, ObjectError> {
        let mut head = received_head(&received, metadata).with_charge(key);
        loop {
            let mut extra_change = Change::default();
            received.stored.iter().for_each(|uncommitted| uncommitted.claim(&mut extra_change));
            let new = NewHead { head: &head, extra_change: &extra_change, is_prechecked: false };
            let manifest_bucket = bucket.clone();
            let (result, ()) = tokio::join!(
                self.replace(&mut bucket, key, Some(new), condition),
                self.data.write_manifest(&manifest_bucket, key, &head, "")
            );
            let error = match result {
                Ok(summary) => return Ok(summary.unwrap_or(head.summary)),
                Err(error) => error,
            };
            let reencrypted = match error {
                ObjectError::NotSealed => Box::pin(self.rewrite_encrypted(&bucket, &head)).await,
                error => Err(error),
            };
            self.discard(&received).await;
            received = reencrypted?;
            head = received_head(&received, head.details).with_charge(key);
        }
    }

    /// Queues unused data for garbage collection. If that fails, its write intent expires after a day.
    pub(crate) async fn discard(&self, received: &ReceivedData) {
        if let Some(uncommitted) = &received.stored {
            let mut change = Change::default();
            uncommitted.discard(&mut change);
            if let Err(refused) = self.commits.commit(change).await {
                tracing::debug!(%refused, "could not release abandoned data; it will be collected in a day");
            }
        }
    }
}

/// The lock of a new version: the requested one, or the bucket's default.
fn lock_for_new_version(bucket: &Bucket, requested: Option<Lock>) -> Result<Option<Lock>, ObjectError> {
    match (&bucket.record.lock, requested) {
        (Some(lock), requested) => Ok(lock.lock_for_new_version(requested, clock::latest_unix_ms())),
        (None, Some(_)) => Err(ObjectError::ObjectLockDisabled),
        (None, None) => Ok(None),
    }
}

impl ObjectError {
    fn in_bucket(bucket: &Bucket, error: CommitError) -> Self {
        match error {
            CommitError::Full(full) if bucket.record.sends_events_to(full.bucket) => Self::EventQueueFull,
            CommitError::Full(full) => Self::QuotaExceeded(bucket.name.clone(), full),
            error => error.into(),
        }
    }

    /// Whether the error only means that the object or version does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::NoObject | Self::NoVersion | Self::InvalidVersion | Self::DeleteMarker)
    }
}

/// Creates the head of a new object, filling in the summary fields that come from upload headers.
fn new_head(mut summary: HeadSummary, mut details: Details, inline: Bytes) -> Head {
    let mut take = |name: &str| {
        let index = details.headers.iter().position(|field| field.name == name)?;
        details.headers.remove(index).value.parse().ok()
    };
    summary.modified_unix_ms = take(SOURCE_MODIFIED).unwrap_or(summary.modified_unix_ms);
    summary.nonce = take(SOURCE_VERSION).unwrap_or_default();
    summary.is_reduced_redundancy = details.headers.iter().any(|field| field.name == STORAGE_CLASS);
    Head { summary, details, inline }
}

fn received_head(received: &ReceivedData, metadata: Details) -> Head {
    let summary = HeadSummary {
        modified_unix_ms: clock::latest_unix_ms(),
        bytes: received.bytes,
        md5: received.hash(),
        parts: 0,
        checksum: received.digests.stored.kind.into(),
        is_composite: false,
        ..HeadSummary::default()
    };
    let stored = received.stored.iter().map(|uncommitted| uncommitted.stored.clone()).collect();
    let checksum = received.digests.stored.value.clone().into();
    let encryption = received.sealer.as_ref().map(|sealer| sealer.info.clone());
    let details = Details { checksum, stored, encryption, ..metadata };
    new_head(summary, details, received.inline.clone())
}

#[cfg(test)]
mod tests;
