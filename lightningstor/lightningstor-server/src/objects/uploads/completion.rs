//! Completes a multipart upload by joining its parts into one object.

use std::sync::Arc;

use bytes::Bytes;
use lightningstor_md5::{Md5, Piece, update};
use metadata_store::{MetadataStore as _, Version};
use uuid::Uuid;

use super::{ATTEMPTS_MAX, PAGE_SIZE, Upload};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        head::{ChecksumKind, Details, Head, HeadSummary, HeaderField},
        keys,
        records::EndedUploadRecord,
    },
    objects::{Condition, NewHead, ObjectError, Objects, new_head},
    storage::digests::{ChecksumValue, combine},
};

/// The minimum size of every part except the last.
pub(crate) const PART_BYTES_MIN: u64 = 5 << 20;

/// A part listed in a completion request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedPart {
    pub(crate) number: u16,
    pub(crate) etag: Option<String>,
    pub(crate) checksum: Option<ChecksumValue>,
}

/// A completion request: the parts, and the object's expected checksum and size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedObject {
    pub(crate) parts: Vec<RequestedPart>,
    pub(crate) checksum: Option<ChecksumValue>,
    pub(crate) bytes: Option<u64>,
}

impl Objects {
    /// Completes an upload. A retry with the same parts gets the same result.
    pub(crate) async fn complete(
        &self,
        bucket: &Bucket,
        key: &str,
        id: &str,
        request: &RequestedObject,
        condition: &Condition,
    ) -> Result<(String, Option<Head>), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let upload = match self.upload(bucket, key, id).await {
                Err(ObjectError::NoUpload) => {
                    let etag = self.completed_etag(id, &request.parts).await?;
                    let current = self.load_head(&keys::object(bucket.record.id, key)).await?;
                    let head = current.map(|(_, head)| head).filter(|head| head.summary.etag() == etag);
                    return Ok((etag, head));
                }
                upload => upload?,
            };
            let mut usage_change = Change::default();
            let mut head = self.assemble(&upload, &request.parts, &mut usage_change).await?.with_charge(key);
            request.check(&head)?;
            let etag = head.summary.etag();
            let adopted = request.parts.iter().map(|part| part.number).collect();
            let extra_change =
                Change { usage: usage_change.usage, ..upload.end(bucket, adopted, Some(etag.clone()))? };
            let new = NewHead { head: &head, extra_change: &extra_change, is_prechecked: true };
            match self.replace(&mut bucket.clone(), key, Some(new), condition).await {
                Ok(summary) => {
                    self.data.write_manifest(bucket, key, &head, id).await;
                    head.summary = summary.unwrap_or(head.summary);
                    return Ok((etag, Some(head)));
                }
                // A part was replaced, or another request completed the upload.
                Err(ObjectError::ClaimLost) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Returns the ETag of an upload that was already completed with these parts.
    async fn completed_etag(&self, id: &str, parts: &[RequestedPart]) -> Result<String, ObjectError> {
        let id: Uuid = id.parse().map_err(|_malformed| ObjectError::NoUpload)?;
        let record = self.store.get(&keys::ended_upload(id), Version::ABSENT).await?;
        let ended_upload: EndedUploadRecord = record.ok_or(ObjectError::NoUpload)?.decode()?;
        let is_same = |etag: &String| {
            let has_same_parts =
                parts.iter().map(|part| part.number).eq(ended_upload.adopted.iter().copied());
            has_same_parts && multipart_etag(parts).is_none_or(|expected| expected == *etag)
        };
        ended_upload.etag.filter(is_same).ok_or(ObjectError::NoUpload)
    }

    /// Builds the object's head from the requested parts, and subtracts their usage in `usage_change`.
    async fn assemble(
        &self,
        upload: &Upload,
        requested_parts: &[RequestedPart],
        usage_change: &mut Change,
    ) -> Result<Head, ObjectError> {
        // Docker's registry completes an upload without parts for an empty blob. If parts exist, an empty
        // list is a mistake.
        if requested_parts.is_empty() && !self.parts(upload.id, 0, 1).await?.0.is_empty() {
            return Err(ObjectError::NoParts);
        }
        if !requested_parts.is_sorted_by(|previous, next| previous.number < next.number) {
            return Err(ObjectError::PartOrder);
        }
        let mut parts = Vec::new();
        let mut heads = Vec::with_capacity(requested_parts.len());
        for part in requested_parts {
            let precedes_part = |(last, _): &(u16, Arc<Head>)| *last < part.number;
            if parts.last().is_none_or(precedes_part) {
                parts = self.parts(upload.id, part.number.saturating_sub(1), PAGE_SIZE).await?.0;
            }
            let position = parts.binary_search_by_key(&part.number, |(number, _)| *number).ok();
            let head = position.and_then(|index| parts.get(index)).map(|(_, head)| Arc::clone(head));
            let head = head.filter(|head| part.matches(head)).ok_or(ObjectError::WrongPart(part.number))?;
            usage_change.remove_part_usage(&head);
            let is_last = heads.len() + 1 == requested_parts.len();
            // Only the last part can have inline data. Any other inline part is too small and is rejected
            // below.
            heads.push(if is_last { head } else { Arc::new(head.without_data()) });
        }
        let undersized_part = requested_parts
            .iter()
            .zip(&heads)
            .rev()
            .skip(1)
            .find(|(_, head)| head.summary.bytes < PART_BYTES_MIN);
        if let Some((part, _)) = undersized_part {
            return Err(ObjectError::SmallPart(part.number));
        }
        let headers = upload.record.headers.iter();
        let headers = headers.map(|(name, value)| HeaderField { name: name.clone(), value: value.clone() });
        let mut head = merge_heads(
            &heads,
            upload.checksum_kind(),
            upload.record.is_composite && !heads.is_empty(),
            headers.collect(),
        );
        head.details.lock = upload.record.lock;
        head.details.acl.clone_from(&upload.record.acl);
        Ok(head)
    }
}

impl RequestedObject {
    /// Checks the assembled object against the expected size and checksum.
    fn check(&self, head: &Head) -> Result<(), ObjectError> {
        let actual = head.summary.bytes;
        let kind = head.summary.checksum();
        if let Some(expected) = self.bytes.filter(|expected| *expected != actual) {
            return Err(ObjectError::WrongSize { actual, expected });
        }
        let matches =
            |checksum: &ChecksumValue| checksum.kind == kind && checksum.value == head.details.checksum;
        if self.checksum.as_ref().is_none_or(matches) {
            Ok(())
        } else {
            Err(ObjectError::WrongChecksum(kind))
        }
    }
}

impl RequestedPart {
    /// Whether a stored part has the requested ETag and checksum.
    fn matches(&self, head: &Head) -> bool {
        self.etag.as_ref().is_none_or(|etag| *etag == head.summary.etag())
            && self.checksum.as_ref().is_none_or(|checksum| {
                // A checksum of another algorithm was verified when the part was uploaded.
                checksum.kind != head.summary.checksum() || checksum.value == head.details.checksum
            })
    }
}

/// Computes the multipart ETag from the request, if it gives every part's ETag.
fn multipart_etag(parts: &[RequestedPart]) -> Option<String> {
    let mut md5 = Md5::default();
    for part in parts {
        let digits = part.etag.as_deref()?;
        let byte = |index: usize| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok();
        let hash: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
        // An ETag that is not hexadecimal cannot match any part.
        update(&mut [Piece { of: &mut md5, data: &hash.unwrap_or_default() }]);
    }
    let md5 = Bytes::copy_from_slice(&md5.finish());
    Some(HeadSummary { md5, parts: u32::try_from(parts.len()).ok()?, ..HeadSummary::default() }.etag())
}

/// Merges the parts' heads into one. Only the last part may have inline data.
fn merge_heads(
    parts: &[Arc<Head>],
    kind: ChecksumKind,
    is_composite: bool,
    headers: Vec<HeaderField>,
) -> Head {
    let mut md5 = Md5::default();
    for part in parts {
        update(&mut [Piece { of: &mut md5, data: &part.summary.md5 }]);
    }
    let checksums = parts.iter().map(|part| (&part.details.checksum[..], part.summary.bytes));
    let summary = HeadSummary {
        modified_unix_ms: clock::latest_unix_ms(),
        bytes: parts.iter().map(|part| part.summary.bytes).sum(),
        md5: Bytes::copy_from_slice(&md5.finish()),
        parts: u32::try_from(parts.len()).unwrap_or(u32::MAX),
        checksum: kind.into(),
        is_composite,
        ..HeadSummary::default()
    };
    let stored = parts.iter().flat_map(|part| part.details.stored.iter().cloned()).collect();
    let checksum = combine(kind, is_composite, checksums).into();
    let encryption = parts.last().and_then(|last| last.details.encryption.clone());
    let part_checksums = parts.iter().flat_map(|part| part.details.checksum.iter().copied()).collect();
    let details = Details { checksum, part_checksums, headers, stored, encryption, ..Details::default() };
    new_head(summary, details, parts.last().map(|last| last.inline.clone()).unwrap_or_default())
}
