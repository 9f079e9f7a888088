//! Completing an upload: its parts become one object.

use std::sync::Arc;

use bytes::Bytes;
use lightningstor_md5::{Md5, Piece, update};
use metadata_store::{MetadataStore as _, Version};
use uuid::Uuid;

use super::{AT_ONCE, ATTEMPTS_MAX, Upload};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    digests::{Sum, combine},
    metadata::{
        head::{ChecksumKind, Details, Head, HeaderField, Listed},
        keys,
        records::EndedUploadRecord,
    },
    objects::{Condition, New, ObjectError, Objects},
};

/// Smallest part, but for the last one.
pub(crate) const PART_BYTES_MIN: u64 = 5 << 20;

/// A part as the client that completes the upload names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedPart {
    pub(crate) number: u16,
    pub(crate) etag: Option<String>,
    pub(crate) checksum: Option<Sum>,
}

/// An object as the client that completes its upload expects it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedObject {
    pub(crate) parts: Vec<RequestedPart>,
    pub(crate) checksum: Option<Sum>,
    pub(crate) bytes: Option<u64>,
}

impl Objects {
    /// Completes an upload to an object of these parts. A client that has lost the answer and asks again gets the same one.
    pub(crate) async fn complete(
        &self,
        bucket: &Bucket,
        key: &str,
        id: &str,
        wanted: &RequestedObject,
        condition: &Condition,
    ) -> Result<(String, Option<Head>), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let upload = match self.upload(bucket, key, id).await {
                Err(ObjectError::NoUpload) => {
                    let etag = self.completed(id, &wanted.parts).await?;
                    let current = self.there(&keys::object(bucket.record.id, key)).await?;
                    let head = current.map(|(_, head)| head).filter(|head| head.listed.etag() == etag);
                    return Ok((etag, head));
                }
                upload => upload?,
            };
            let mut counted = Change::default();
            let mut head = self.assemble(&upload, &wanted.parts, &mut counted).await?.charged(key);
            wanted.check(&head)?;
            let etag = head.listed.etag();
            let adopted = wanted.parts.iter().map(|part| part.number).collect();
            let along = Change { usage: counted.usage, ..upload.end(bucket, adopted, Some(etag.clone()))? };
            let new = New { head: &head, along: &along, was_begun: true };
            match self.replace(&mut bucket.clone(), key, Some(new), condition).await {
                Ok(listed) => {
                    self.data.write_manifest(bucket, key, &head, id).await;
                    head.listed = listed.unwrap_or(head.listed);
                    return Ok((etag, Some(head)));
                }
                // A part was replaced, or somebody else has completed it.
                Err(ObjectError::TooLate) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ObjectError::Contended)
    }

    /// The ETag of the object that an upload has become, if it was these parts that made it.
    async fn completed(&self, id: &str, parts: &[RequestedPart]) -> Result<String, ObjectError> {
        let id: Uuid = id.parse().map_err(|_malformed| ObjectError::NoUpload)?;
        let found = self.store.get(&keys::ended_upload(id), Version::ABSENT).await?;
        let ended: EndedUploadRecord = found.ok_or(ObjectError::NoUpload)?.decode()?;
        let is_same = |etag: &String| {
            let are_same = parts.iter().map(|part| part.number).eq(ended.adopted.iter().copied());
            are_same && etag_of(parts).is_none_or(|wanted| wanted == *etag)
        };
        ended.etag.filter(is_same).ok_or(ObjectError::NoUpload)
    }

    /// The head of an object of these parts, which `counted` takes out of the usage.
    async fn assemble(
        &self,
        upload: &Upload,
        wanted: &[RequestedPart],
        counted: &mut Change,
    ) -> Result<Head, ObjectError> {
        // Docker's registry completes an upload without parts for an empty blob. If parts exist, an empty list is a mistake.
        if wanted.is_empty() && !self.parts(upload.id, 0, 1).await?.0.is_empty() {
            return Err(ObjectError::NoParts);
        }
        if !wanted.is_sorted_by(|one, two| one.number < two.number) {
            return Err(ObjectError::PartOrder);
        }
        let (mut parts, mut heads) = (Vec::new(), Vec::with_capacity(wanted.len()));
        for part in wanted {
            let is_behind = |(last, _): &(u16, Arc<Head>)| *last < part.number;
            if parts.last().is_none_or(is_behind) {
                parts = self.parts(upload.id, part.number.saturating_sub(1), AT_ONCE).await?.0;
            }
            let found = parts.binary_search_by_key(&part.number, |(number, _)| *number).ok();
            let head = found.and_then(|at| parts.get(at)).map(|(_, head)| Arc::clone(head));
            let head = head.filter(|head| part.is(head)).ok_or(ObjectError::WrongPart(part.number))?;
            counted.lose_part(&head);
            let is_last = heads.len() + 1 == wanted.len();
            // The data of all others is on disks, or they are too small.
            heads.push(if is_last { head } else { Arc::new(head.without_data()) });
        }
        let small =
            wanted.iter().zip(&heads).rev().skip(1).find(|(_, head)| head.listed.bytes < PART_BYTES_MIN);
        if let Some((part, _)) = small {
            return Err(ObjectError::SmallPart(part.number));
        }
        let headers = upload.record.headers.iter();
        let headers = headers.map(|(name, value)| HeaderField { name: name.clone(), value: value.clone() });
        let mut head =
            joined(&heads, upload.kind(), upload.record.is_composite && !heads.is_empty(), headers.collect());
        head.details.lock = upload.record.lock;
        head.details.acl.clone_from(&upload.record.acl);
        Ok(head)
    }
}

impl RequestedObject {
    /// Compares the object that the parts make with what the client expects.
    fn check(&self, head: &Head) -> Result<(), ObjectError> {
        let (found, kind) = (head.listed.bytes, head.listed.checksum());
        if let Some(wanted) = self.bytes.filter(|wanted| *wanted != found) {
            return Err(ObjectError::WrongSize { found, wanted });
        }
        let is_right = |sum: &Sum| sum.kind == kind && sum.value == head.details.checksum;
        if self.checksum.as_ref().is_none_or(is_right) {
            Ok(())
        } else {
            Err(ObjectError::WrongChecksum(kind))
        }
    }
}

impl RequestedPart {
    /// Whether this head is that of the wanted part.
    fn is(&self, head: &Head) -> bool {
        self.etag.as_ref().is_none_or(|etag| *etag == head.listed.etag())
            && self.checksum.as_ref().is_none_or(|sum| {
                // One of another kind was compared when the part came.
                sum.kind != head.listed.checksum() || sum.value == head.details.checksum
            })
    }
}

/// The ETag of an object of these parts, if each is named by its own.
fn etag_of(parts: &[RequestedPart]) -> Option<String> {
    let mut md5 = Md5::default();
    for part in parts {
        let digits = part.etag.as_deref()?;
        let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
        let hash: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
        // Text that is no hash is the hash of no part.
        update(&mut [Piece { of: &mut md5, data: &hash.unwrap_or_default() }]);
    }
    let md5 = Bytes::copy_from_slice(&md5.finish());
    Some(Listed { md5, parts: u32::try_from(parts.len()).ok()?, ..Listed::default() }.etag())
}

/// One object of parts, each with a head of its own. Data that is in a head can only be that of the last part.
fn joined(parts: &[Arc<Head>], kind: ChecksumKind, is_composite: bool, headers: Vec<HeaderField>) -> Head {
    let mut md5 = Md5::default();
    for part in parts {
        update(&mut [Piece { of: &mut md5, data: &part.listed.md5 }]);
    }
    let checksums = parts.iter().map(|part| (&part.details.checksum[..], part.listed.bytes));
    let listed = Listed {
        modified_unix_ms: clock::unix_ms(),
        bytes: parts.iter().map(|part| part.listed.bytes).sum(),
        md5: Bytes::copy_from_slice(&md5.finish()),
        parts: u32::try_from(parts.len()).unwrap_or(u32::MAX),
        checksum: kind.into(),
        is_composite,
        ..Listed::default()
    };
    let stored = parts.iter().flat_map(|part| part.details.stored.iter().cloned()).collect();
    let checksum = combine(kind, is_composite, checksums).into();
    let sealed = parts.last().and_then(|last| last.details.sealed.clone());
    let part_checksums = parts.iter().flat_map(|part| part.details.checksum.iter().copied()).collect();
    let details = Details { checksum, part_checksums, headers, stored, sealed, ..Details::default() };
    Head::new(listed, details, parts.last().map(|last| last.inline.clone()).unwrap_or_default())
}
