//! Uploads in parts. A part is stored like an object of its own; completing an upload makes a head of those of its parts.
//!
//! Replacing a part writes the upload's record anew. A completion at the same moment compares that record, and so never adopts data
//! that has just been left to the dead.

mod completion;

use std::sync::Arc;

use bytes::Bytes;
use metadata_store::{Compare, MetadataStore as _, Record, Scan, StoreError, Version, Write};
use uuid::Uuid;

pub(crate) use self::completion::{PART_BYTES_MIN, RequestedObject, RequestedPart};
use super::{Encryption, ObjectError, Objects, PendingUpload};
use crate::{
    budgets::{Footprint, charge_for},
    catalog::Bucket,
    clock,
    commits::{Change, Refused},
    data::{Arrived, GRACE_S, bury},
    metadata::{
        head::{ChecksumKind, Details, Head, Listed},
        keys,
        records::{EndedUploadRecord, UploadRecord},
        replacing,
    },
    usage::Usage,
};

/// Highest number of a part.
pub(crate) const PART_NUMBER_MAX: u16 = 10_000;
/// Parts, or uploads, that are read together: the heads of small parts have their data.
const AT_ONCE: usize = 1_000;
/// How often a change is decided again because somebody else was first.
const ATTEMPTS_MAX: usize = 100;

/// An upload that was begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Upload {
    pub(crate) id: Uuid,
    pub(crate) record: UploadRecord,
    path: String,
    version: Version,
}

impl Upload {
    /// The checksum that its client has chosen.
    pub(crate) fn chosen(&self) -> Option<ChecksumKind> {
        ChecksumKind::named(&self.record.checksum)
    }

    /// The checksum that its parts have.
    pub(crate) fn kind(&self) -> ChecksumKind {
        self.chosen().unwrap_or(ChecksumKind::Crc64Nvme)
    }

    pub(super) fn read(record: &Record) -> Result<Self, StoreError> {
        let id = keys::upload_id(&record.key);
        let id = id.ok_or_else(|| StoreError::corrupt(record.key.clone(), "its key has no upload ID"))?;
        Ok(Self { id, record: record.decode()?, path: record.key.clone(), version: record.version })
    }

    /// Compares that nobody has changed it since it was read.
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
        // Nobody asks again for an aborted upload, and its parts count against quotas until they are swept.
        let due_unix_s = if etag.is_some() { clock::unix_s() + GRACE_S } else { 0 };
        let ended = EndedUploadRecord { due_unix_s, adopted, etag };
        let ended = Write::Put { key: keys::ended_upload(self.id), value: metadata_store::encode(&ended)? };
        let writes = vec![Write::Delete { key: self.path.clone() }, ended];
        let mut change = Change { compares: vec![self.unchanged()], writes, ..Change::default() };
        change.charge(bucket.record.id, -Footprint::of(self.record.charged_bytes));
        Ok(change)
    }
}

impl Objects {
    pub(crate) async fn begin_upload(
        &self,
        bucket: &Bucket,
        mut record: UploadRecord,
    ) -> Result<Uuid, ObjectError> {
        let (id, mut bucket) = (Uuid::now_v7(), bucket.clone());
        let key = keys::upload(bucket.record.id, &record.key, id);
        for _ in 0..ATTEMPTS_MAX {
            // The bucket may encrypt by now.
            if record.sealed.is_none() {
                record.sealed = self.seal(&bucket, Encryption::Usual)?;
            }
            self.budgets.check_new_lock(&bucket.record, record.lock).await?;
            record.charged_bytes = charge_for(record.key.len() + metadata_store::encode(&record)?.len());
            let mut change = Change {
                compares: vec![Compare { key: keys::bucket(&bucket.name), version: bucket.version }],
                writes: vec![Write::Put { key: key.clone(), value: metadata_store::encode(&record)? }],
                ..Change::default()
            };
            change.charge(bucket.record.id, Footprint::of(record.charged_bytes));
            match self.commit_in(&bucket, change).await {
                Ok(()) => return Ok(id),
                Err(Refused::Conflict(_)) => bucket = self.again(&bucket).await?,
                Err(refused) => return Err(refused.into()),
            }
        }
        Err(ObjectError::Contended)
    }

    /// An upload for this key.
    pub(crate) async fn upload(&self, bucket: &Bucket, key: &str, id: &str) -> Result<Upload, ObjectError> {
        let id: Uuid = id.parse().map_err(|_malformed| ObjectError::NoUpload)?;
        let found = self.store.get(&keys::upload(bucket.record.id, key, id), Version::ABSENT).await?;
        Ok(Upload::read(&found.ok_or(ObjectError::NoUpload)?)?)
    }

    /// Makes data that has arrived a part of an upload, in place of an earlier one of this number.
    pub(crate) async fn put_part(
        &self,
        bucket: &Bucket,
        upload: Upload,
        number: u16,
        arrived: &Arrived,
    ) -> Result<Listed, ObjectError> {
        let put = self.replace_part(bucket, upload, number, arrived).await;
        if put.is_err() {
            self.give_up(arrived).await;
        }
        put
    }

    async fn replace_part(
        &self,
        bucket: &Bucket,
        mut upload: Upload,
        number: u16,
        arrived: &Arrived,
    ) -> Result<Listed, ObjectError> {
        let path = keys::part(upload.id, number);
        let counted_in = Bytes::copy_from_slice(bucket.record.id.as_bytes());
        let head = Head::of(arrived, Details { counted_in, ..Details::default() }).charged("");
        let mut there: Option<(Version, Head)> = None;
        for _ in 0..ATTEMPTS_MAX {
            let version = there.as_ref().map_or(Version::ABSENT, |(version, _)| *version);
            let mut change = Change {
                compares: vec![upload.unchanged(), Compare { key: path.clone(), version }],
                writes: vec![Write::Put { key: path.clone(), value: head.encode() }],
                ..Change::default()
            };
            arrived.stored.iter().for_each(|kept| kept.claim(&mut change));
            change.usage.extend(Usage::of_part(&head));
            change.charge(bucket.record.id, head.footprint());
            if let Some((_, old)) = &there {
                change.lose_part(old);
                change.charge(bucket.record.id, -old.footprint());
                bury(old, &mut change);
                let value = replacing(&self.store, &upload.path, &upload.record).await?;
                change.writes.push(Write::Put { key: upload.path.clone(), value });
            }
            let conflict = match self.commit_in(bucket, change).await {
                Ok(()) => return Ok(head.listed),
                Err(Refused::Conflict(conflict)) => conflict,
                Err(refused @ (Refused::Full(_) | Refused::OverBudget(_))) => {
                    match self.there(&path).await? {
                        // It replaces a part, which makes room.
                        Some(old) if old.0 != version => {
                            there = Some(old);
                            continue;
                        }
                        _ => return Err(ObjectError::in_bucket(bucket, refused)),
                    }
                }
                Err(refused) => return Err(refused.into()),
            };
            for found in &conflict.found {
                if found.key == path {
                    there = self.look(found, &path).await?;
                } else if found.key == upload.path {
                    let (key, id) = (upload.record.key.clone(), upload.id.to_string());
                    upload = self.upload(bucket, &key, &id).await?;
                } else {
                    return Err(ObjectError::TooLate);
                }
            }
        }
        Err(ObjectError::Contended)
    }

    /// Parts of an upload behind a number, so many at most, and whether there are more.
    pub(crate) async fn parts(
        &self,
        upload: Uuid,
        behind: u16,
        limit: usize,
    ) -> Result<(Vec<(u16, Arc<Head>)>, bool), ObjectError> {
        let from = Bytes::from(keys::part(upload, behind.saturating_add(1)));
        let (mut parts, mut token) = (Vec::new(), None);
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

    /// Aborts an upload. Its parts are deleted after a while.
    pub(crate) async fn abort(&self, bucket: &Bucket, key: &str, id: &str) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let upload = self.upload(bucket, key, id).await?;
            match self.commit_in(bucket, upload.end(bucket, Vec::new(), None)?).await {
                Err(Refused::Conflict(_)) => {}
                result => return Ok(result?),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Aborts all uploads of a bucket.
    pub(super) async fn abort_all(&self, bucket: &Bucket) -> Result<(), ObjectError> {
        self.abort_if(bucket, |_upload| true).await
    }

    /// Aborts the uploads of a bucket for which `is_so` holds.
    pub(crate) async fn abort_if(
        &self,
        bucket: &Bucket,
        is_so: impl Fn(&UploadRecord) -> bool + Send + Sync,
    ) -> Result<(), ObjectError> {
        let mut wanted = PendingUpload { limit: AT_ONCE, ..PendingUpload::default() };
        loop {
            let page = self.begun(bucket, &wanted).await?;
            for upload in page.uploads.iter().filter(|upload| is_so(&upload.record)) {
                match self.abort(bucket, &upload.record.key, &upload.id.to_string()).await {
                    Ok(()) | Err(ObjectError::NoUpload) => {}
                    Err(error) => return Err(error),
                }
            }
            if page.last.is_none() {
                return Ok(());
            }
            wanted.behind = page.last;
        }
    }
}
