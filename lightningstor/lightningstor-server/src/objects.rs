//! Protocol-independent bucket and object operations.
//!
//! One commit makes an object visible: it compares the bucket and the head that is replaced, puts the new head, claims the data
//! and leaves the old one's to the dead. Until then nothing of an upload is to be seen, and after it all of it is.

mod buckets;
mod history;
mod listing;
mod quotas;
mod recovery;
mod replace;
mod sealing;
mod settings;
mod sharing;
mod upload_listing;
mod uploads;
mod versions;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future::Either, stream};
use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::SealingError;

use self::replace::New;
pub(crate) use self::{
    history::{History, HistoryPage},
    listing::{Listing, ListingPage, Start, folded},
    sealing::Encryption,
    upload_listing::PendingUpload,
    uploads::{PART_BYTES_MIN, PART_NUMBER_MAX, RequestedObject, RequestedPart, Upload},
};
use crate::{
    blocks::BlockError,
    budgets::Budgets,
    catalog::{Bucket, Catalog},
    clock,
    commits::{Change, Commits, Refused},
    data::{ArrivalError, Arrived, Data},
    digests::Digests,
    encryption::{ObjectKey, Sealer},
    locks::Lock,
    metadata::{
        ServiceStore,
        head::{ChecksumKind, Details, Head, Listed},
        keys,
    },
    quota_usage::QuotaUsage,
    quotas::Full,
};

/// How often a change is decided again because somebody else was first. Each time somebody gets through.
const ATTEMPTS_MAX: usize = 1_000;

/// Buckets and objects. Clones are of the same ones.
#[derive(Debug, Clone)]
pub(crate) struct Objects {
    pub(crate) store: ServiceStore,
    pub(crate) catalog: Catalog,
    pub(crate) quota_usage: QuotaUsage,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) commits: Commits,
    pub(crate) data: Data,
}

/// What a write requires of the object that it replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Condition {
    /// Anything.
    #[default]
    None,
    /// There is none.
    Absent,
    /// There is one.
    Present,
    /// It has this ETag.
    Etag(String),
    /// It has another ETag, or there is none.
    NotEtag(String),
    /// It is still this one, and none that was written since with the same data.
    Same(Listed),
    /// It has this size and modification time, or there is none; and `and` holds.
    Attributes { bytes: Option<i64>, modified_unix_s: Option<i64>, and: Box<Condition> },
}

/// Why something was not done.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ObjectError {
    #[error("there is no bucket {0}")]
    NoBucket(String),
    #[error("bucket {0} already exists")]
    Taken(String),
    #[error("this key is reserved: images and backups have moved from this bucket to the system project")]
    ReservedKey,
    #[error("bucket {0} is not empty")]
    NotEmpty(String),
    #[error("the specified key does not exist")]
    NoObject,
    #[error("there is no such version of the object")]
    NoVersion,
    #[error("this version is a delete marker")]
    Marker,
    #[error("Access Denied because object protected by object lock.")]
    Locked,
    #[error("Object Lock is not enabled for this bucket")]
    NoLocks,
    #[error("an Object Lock configuration is present on this bucket, so versioning cannot be suspended")]
    Locks,
    #[error("Object Lock requires versioning to be enabled on the bucket")]
    NoVersions,
    #[error("public policies are blocked by the BlockPublicPolicy setting of the bucket")]
    PublicPolicy,
    #[error("the bucket's ACL has grants; reset it to private before disabling ACLs")]
    HasAcl,
    #[error(
        "The bucket does not allow ACLs; use a bucket policy, or enable them: photon storage policy acls"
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
    #[error("the object does not meet the precondition")]
    Condition,
    #[error("quota exceeded in bucket {0}: {1}")]
    Full(String, Full),
    #[error("too many concurrent writes to the object")]
    Contended,
    #[error("the upload took too long, and its data was deleted")]
    TooLate,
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
    #[error("the parts total {found} bytes, but the specified object size is {wanted}")]
    WrongSize { found: u64, wanted: u64 },
    #[error("The checksum you specified did not match the calculated {} checksum.", .0.name())]
    WrongChecksum(ChecksumKind),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("could not encrypt or decrypt the object's data key")]
    Sealing(#[from] SealingError),
}

impl Objects {
    /// The head of an object.
    pub(crate) async fn head(&self, bucket: &Bucket, key: &str) -> Result<Head, ObjectError> {
        let found = self.store.get(&keys::object(bucket.record.id, key), Version::ABSENT).await?;
        let found = found.ok_or(ObjectError::NoObject)?;
        Ok(Head::decode(&found.value).map_err(StoreError::from)?)
    }

    /// A part of an object's data.
    pub(crate) fn read(
        &self,
        head: &Head,
        range: Range<u64>,
        key: Option<ObjectKey>,
    ) -> impl Stream<Item = Result<Bytes, BlockError>> + Send + Sync + use<> {
        // What is in the head is the end of the object.
        let stored: u64 = head.stored().map(|(_, stored)| stored.bytes).sum();
        let inline = head.open_inline(key.as_ref()).map(|inline| {
            let part =
                |at: u64| usize::try_from(at.saturating_sub(stored)).unwrap_or(usize::MAX).min(inline.len());
            inline.slice(part(range.start)..part(range.end).max(part(range.start)))
        });
        let inline = Some(inline.map_err(BlockError::from));
        let inline = stream::iter(inline.filter(|inline| !inline.as_ref().is_ok_and(Bytes::is_empty)));
        match head.details.stored.is_empty() {
            true => Either::Left(inline),
            false => Either::Right(self.data.read(head, range, key).chain(inline)),
        }
    }

    /// For a bucket of the system project, the same objects with its lower limit on inline data.
    pub(crate) fn for_system(&self, bucket: &Bucket) -> Option<Box<Self>> {
        let is_system = bucket.record.project == SYSTEM_PROJECT;
        is_system.then(|| Box::new(Self { data: self.data.for_system(), ..self.clone() }))
    }

    /// Receives the data of an object, of which so much is announced. Nobody sees it before [`Objects::put`].
    pub(crate) async fn receive<E>(
        &self,
        sent: impl Stream<Item = Result<Bytes, E>> + Unpin,
        announced: Option<u64>,
        digests: Digests,
        sealer: Option<Sealer>,
    ) -> Result<Arrived, ArrivalError<E>> {
        self.data.receive(sent, announced, digests, sealer).await
    }

    /// Makes data that has arrived the object of this key, with the headers, tags and lock of `about`.
    pub(crate) async fn put(
        &self,
        mut bucket: Bucket,
        key: &str,
        mut arrived: Arrived,
        about: Details,
        condition: &Condition,
    ) -> Result<Listed, ObjectError> {
        let mut head = Head::of(&arrived, about).charged(key);
        loop {
            let mut along = Change::default();
            arrived.stored.iter().for_each(|kept| kept.claim(&mut along));
            let new = New { head: &head, along: &along, was_begun: false };
            let named = bucket.clone();
            let (replaced, ()) = tokio::join!(
                self.replace(&mut bucket, key, Some(new), condition),
                self.data.write_manifest(&named, key, &head, "")
            );
            let error = match replaced {
                Ok(listed) => return Ok(listed.unwrap_or(head.listed)),
                Err(error) => error,
            };
            let again = match error {
                ObjectError::NotSealed => Box::pin(self.seal_again(&bucket, &head)).await,
                error => Err(error),
            };
            self.give_up(&arrived).await;
            arrived = again?;
            head = Head::of(&arrived, head.details).charged(key);
        }
    }

    /// Leaves data that nobody wants to the dead, so that its room comes back soon. If that fails, the sweeper finds it in a day.
    pub(crate) async fn give_up(&self, arrived: &Arrived) {
        if let Some(kept) = &arrived.stored {
            let mut change = Change::default();
            kept.give_up(&mut change);
            if let Err(refused) = self.commits.commit(change).await {
                tracing::debug!(%refused, "could not release abandoned data; it will be collected in a day");
            }
        }
    }
}

impl Head {
    /// The head of data that has just arrived.
    fn of(arrived: &Arrived, about: Details) -> Self {
        let listed = Listed {
            modified_unix_ms: clock::unix_ms(),
            bytes: arrived.bytes,
            md5: arrived.hash(),
            parts: 0,
            checksum: arrived.computed.kept.kind.into(),
            is_composite: false,
            ..Listed::default()
        };
        let stored = arrived.stored.iter().map(|kept| kept.stored.clone()).collect();
        let checksum = arrived.computed.kept.value.clone().into();
        let sealed = arrived.sealer.as_ref().map(|sealer| sealer.sealed.clone());
        let details = Details { checksum, stored, sealed, ..about };
        Self::new(listed, details, arrived.inline.clone())
    }
}

/// The lock of a new version: what the request gives, or the bucket's default.
fn lock_of_new(bucket: &Bucket, given: Option<Lock>) -> Result<Option<Lock>, ObjectError> {
    match (&bucket.record.lock, given) {
        (Some(lock), given) => Ok(lock.of_new(given, clock::unix_ms())),
        (None, Some(_)) => Err(ObjectError::NoLocks),
        (None, None) => Ok(None),
    }
}

impl ObjectError {
    fn in_bucket(bucket: &Bucket, refused: Refused) -> Self {
        match refused {
            Refused::Full(full) => Self::Full(bucket.name.clone(), full),
            refused => refused.into(),
        }
    }

    /// Whether nothing is wrong but that there is no such object or version.
    pub(crate) fn is_absence(&self) -> bool {
        matches!(self, Self::NoObject | Self::NoVersion | Self::InvalidVersion | Self::Marker)
    }
}

#[cfg(test)]
mod tests;
