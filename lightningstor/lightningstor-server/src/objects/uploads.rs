//! Multipart uploads. Each part is stored like an object, and completion merges the parts' heads into one.
//!
//! Replacing a part also rewrites the upload's record. A concurrent completion compares that record, so it
//! never adopts data that has just become garbage.

mod completion;

use std::sync::Arc;

use bytes::Bytes;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use uuid::Uuid;

pub(crate) use self::completion::{PART_BYTES_MIN, RequestedObject, RequestedPart};
use super::{Encryption, ObjectError, Objects, UploadQuery};
use crate::{
    accounting::{
        budgets::{Footprint, charge_for},
        usage::Usage,
    },
    catalog::Bucket,
    clock,
    commits::{Change, CommitError},
    metadata::{
        encode_replacement,
        head::{ChecksumKind, Details, Head, HeadSummary},
        keys,
        records::{EndedUploadRecord, UploadRecord},
    },
    storage::data::{GRACE_S, ReceivedData, release_data},
};

/// The highest part number.
pub(crate) const PART_NUMBER_MAX: u16 = 10_000;
/// The number of parts or uploads read at a time. Heads of small parts include their data.
const PAGE_SIZE: usize = 1_000;
/// The limit on optimistic retries.
const ATTEMPTS_MAX: usize = 100;

/// A multipart upload in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Upload {
    pub(crate) id: Uuid,
    pub(crate) record: UploadRecord,
    path: String,
    version: Version,
}

impl Upload {
    /// The checksum algorithm that the client requested, if any.
    pub(crate) fn requested_checksum(&self) -> Option<ChecksumKind> {
        ChecksumKind::from_name(&self.record.checksum)
    }

    /// The checksum algorithm of the parts.
    pub(crate) fn checksum_kind(&self) -> ChecksumKind {
        self.requested_checksum().unwrap_or(ChecksumKind::Crc64Nvme)
    }

    pub(super) fn from_record(record: &Record) -> Result<Self, StoreError> {
        let id = keys::upload_id(&record.key);
        let id = id.ok_or_else(|| StoreError::corrupt(record.key.clone(), "its key has no upload ID"))?;
        Ok(Self { id, record: record.decode()?, path: record.key.clone(), version: record.version })
    }

    /// A compare that fails if the upload's record has changed since it was read.
    fn unchanged(&self) -> Compare {
        Compare { key: self.path.clone(), version: self.version }
    }

    /// The change that ends the upload.
    pub(super) fn end(
        &self,
        bucket: &Bucket,
        adopted: Vec<u16>,
        etag: Option<String>,
    ) -> Result<Change, StoreError> {
        // Clean up an aborted upload immediately: no retry needs it, and its parts count against quotas until
        // they are swept.
        let due_unix_s = if etag.is_some() { clock::unix_s() + GRACE_S } else { 0 };
        let record = EndedUploadRecord { due_unix_s, adopted, etag };
        let put_record =
            Write::Put { key: keys::ended_upload(self.id), value: metadata_store::encode(&record)? };
        let writes = vec![Write::Delete { key: self.path.clone() }, put_record];
        let mut change = Change { compares: vec![self.unchanged()], writes, ..Change::default() };
        change.charge(bucket.record.id, -Footprint::from_charge(self.record.charged_bytes));
        Ok(change)
    }
}

impl Objects {
    pub(crate) async fn begin_upload(
        &self,
        bucket: &Bucket,
        mut record: UploadRecord,
    ) -> Result<Uuid, ObjectError> {
        let id = Uuid::now_v7();
        let mut bucket = bucket.clone();
        let key = keys::upload(bucket.record.id, &record.key, id);
        for _ in 0..ATTEMPTS_MAX {
            // The bucket may have enabled encryption in the meantime.
            if record.sealed.is_none() {
                record.sealed = self.new_encryption_info(&bucket, Encryption::BucketDefault)?;
            }
            self.budgets.check_new_lock(&bucket.record, record.lock).await?;
            record.charged_bytes = charge_for(record.key.len() + metadata_store::encode(&record)?.len());
            let mut change = Change {
                compares: vec![Compare { key: keys::bucket(&bucket.name), version: bucket.version }],
                writes: vec![Write::Put { key: key.clone(), value: metadata_store::encode(&record)? }],
                ..Change::default()
            };
            change.charge(bucket.record.id, Footprint::from_charge(record.charged_bytes));
            match self.commit_in(&bucket, change).await {
                Ok(()) => return Ok(id),
                Err(CommitError::Conflict(_)) => bucket = self.reload_bucket(&bucket).await?,
                Err(error) => return Err(error.into()),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Looks up an upload by object key and ID.
    pub(crate) async fn upload(&self, bucket: &Bucket, key: &str, id: &str) -> Result<Upload, ObjectError> {
        let id: Uuid = id.parse().map_err(|_malformed| ObjectError::NoUpload)?;
        let record = self.store.get(&keys::upload(bucket.record.id, key, id), Version::ABSENT).await?;
        Ok(Upload::from_record(&record.ok_or(ObjectError::NoUpload)?)?)
    }

    /// Commits received data as a part, replacing any part with the same number.
    pub(crate) async fn put_part(
        &self,
        bucket: &Bucket,
        upload: Upload,
        number: u16,
        received: &ReceivedData,
    ) -> Result<HeadSummary, ObjectError> {
        let result = self.replace_part(bucket, upload, number, received).await;
        if result.is_err() {
            self.discard(received).await;
        }
        result
    }

    async fn replace_part(
        &self,
        bucket: &Bucket,
        mut upload: Upload,
        number: u16,
        received: &ReceivedData,
    ) -> Result<HeadSummary, ObjectError> {
        let path = keys::part(upload.id, number);
        let counted_in = Bytes::copy_from_slice(bucket.record.id.as_bytes());
        let head =
            super::received_head(received, Details { counted_in, ..Details::default() }).with_charge("");
        let mut previous: Option<(Version, Head)> = None;
        for _ in 0..ATTEMPTS_MAX {
            let version = previous.as_ref().map_or(Version::ABSENT, |(version, _)| *version);
            let mut change = Change {
                compares: vec![upload.unchanged(), Compare { key: path.clone(), version }],
                writes: vec![Write::Put { key: path.clone(), value: head.encode() }],
                ..Change::default()
            };
            received.stored.iter().for_each(|uncommitted| uncommitted.claim(&mut change));
            change.usage.extend(Usage::for_part(&head));
            change.charge(bucket.record.id, Footprint::of(&head));
            if let Some((_, old)) = &previous {
                change.remove_part_usage(old);
                change.charge(bucket.record.id, -Footprint::of(old));
                release_data(old, &mut change);
                let value = encode_replacement(&self.store, &upload.path, &upload.record).await?;
                change.writes.push(Write::Put { key: upload.path.clone(), value });
            }
            let conflict = match self.commit_in(bucket, change).await {
                Ok(()) => return Ok(head.summary),
                Err(CommitError::Conflict(conflict)) => conflict,
                Err(error @ (CommitError::Full(_) | CommitError::OverBudget(_))) => {
                    match self.load_head(&path).await? {
                        // Replacing an existing part frees quota, so retry with that part.
                        Some(old) if old.0 != version => {
                            previous = Some(old);
                            continue;
                        }
                        _ => return Err(ObjectError::in_bucket(bucket, error)),
                    }
                }
                Err(error) => return Err(error.into()),
            };
            for mismatch in &conflict.found {
                if mismatch.key == path {
                    previous = self.head_from_conflict(mismatch, &path).await?;
                } else if mismatch.key == upload.path {
                    let key = upload.record.key.clone();
                    let id = upload.id.to_string();
                    upload = self.upload(bucket, &key, &id).await?;
                } else {
                    return Err(ObjectError::ClaimLost);
                }
            }
        }
        Err(ObjectError::Contended)
    }

    /// Lists up to `limit` parts after a part number, and returns whether more follow.
    pub(crate) async fn parts(
        &self,
        upload: Uuid,
        after: u16,
        limit: usize,
    ) -> Result<(Vec<(u16, Arc<Head>)>, bool), ObjectError> {
        let from = Bytes::from(keys::part(upload, after.saturating_add(1)));
        let mut parts = Vec::new();
        let mut token = None;
        while parts.len() < limit {
            let scan =
                Scan { from: from.clone(), limit: limit - parts.len(), ..Scan::under(keys::parts(upload)) };
            let page = self.store.page(&scan, token.as_ref()).await?;
            for record in &page.records {
                let number = keys::part_number(&record.key).unwrap_or_default();
                parts.push((number, Arc::new(Head::decode(&record.value).map_err(StoreError::from)?)));
            }
            token = page.next;
            if token.is_none() {
                return Ok((parts, false));
            }
        }
        Ok((parts, limit > 0))
    }

    /// Aborts an upload. The sweeper deletes its parts.
    pub(crate) async fn abort(&self, bucket: &Bucket, key: &str, id: &str) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let upload = self.upload(bucket, key, id).await?;
            match self.commit_in(bucket, upload.end(bucket, Vec::new(), None)?).await {
                Err(CommitError::Conflict(_)) => {}
                result => return Ok(result?),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Aborts all uploads of a bucket.
    pub(super) async fn abort_all(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        self.abort_if(bucket, |_upload| true).await
    }

    /// Aborts the uploads of a bucket that match `predicate`.
    pub(crate) async fn abort_if(
        &self,
        bucket: &Bucket,
        predicate: impl Fn(&UploadRecord) -> bool + Send + Sync,
    ) -> Result<(), ObjectError> {
        let mut query = UploadQuery { limit: PAGE_SIZE, ..UploadQuery::default() };
        loop {
            let page = self.list_uploads(bucket, &query).await?;
            for upload in page.uploads.iter().filter(|upload| predicate(&upload.record)) {
                match self.abort(bucket, &upload.record.key, &upload.id.to_string()).await {
                    Ok(()) | Err(ObjectError::NoUpload) => {}
                    Err(error) => return Err(error),
                }
            }
            if page.last.is_none() {
                return Ok(());
            }
            query.start_after = page.last;
        }
    }
}
