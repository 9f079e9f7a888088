//! Multipart uploads.

use http::HeaderMap;
use lightningstor_sigv4::encode_value;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumAlgorithm, ChecksumType,
        CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart,
        CreateMultipartUploadInput, CreateMultipartUploadOutput, ETag, Initiator, ListMultipartUploadsInput,
        ListMultipartUploadsOutput, ListPartsInput, ListPartsOutput, MultipartUpload, Owner, Part,
        StorageClass, Timestamp, UploadPartInput, UploadPartOutput,
    },
};

use super::{
    Codec, OperationResult, PAGE_MAX, acls, authorized_bucket,
    checksums::{Checksums, parse_algorithm},
    condition, documents, encryption, headers,
    incoming::{Incoming, declared_object_checksum, declared_part_checksum},
    invalid,
    lists::{Encoding, common_prefixes, non_empty},
    outcome, page_size,
    reads::{expiration, saturating_i64},
    times::timestamp,
    versions,
};
use crate::{
    catalog::Bucket,
    clock,
    metadata::{
        head::{ChecksumKind, STORAGE_CLASS},
        records::UploadRecord,
    },
    objects::{PART_NUMBER_MAX, RequestedObject, RequestedPart, Upload, UploadQuery},
    rules::lifecycle,
    s3::{OriginalUri, hosts::base_url, opaque_headers},
};

pub(super) fn parse_part_number(part: i32) -> S3Result<u16> {
    let number = u16::try_from(part).ok().filter(|number| (1..=PART_NUMBER_MAX).contains(number));
    number.ok_or_else(|| invalid("Part number must be an integer between 1 and 10000, inclusive"))
}

pub(super) async fn create_multipart_upload(
    codec: &Codec,
    mut request: S3Request<CreateMultipartUploadInput>,
) -> OperationResult<CreateMultipartUploadOutput> {
    opaque_headers::restore(&mut request);
    let bucket = authorized_bucket(&request)?;
    let input = &request.input;
    let details = headers::object_details(&request, &bucket)?;
    let kind = parse_algorithm(input.checksum_algorithm.as_ref())?;
    let requested_type = input.checksum_type.as_ref().map(ChecksumType::as_str);
    // As in AWS, only CRCs can be combined into a full-object checksum, and CRC64NVME always is.
    let is_composite = match (kind, requested_type) {
        (None | Some(ChecksumKind::Crc64Nvme), None | Some(ChecksumType::FULL_OBJECT)) => false,
        (Some(ChecksumKind::Crc32 | ChecksumKind::Crc32c), Some(ChecksumType::FULL_OBJECT)) => false,
        (Some(kind), None | Some(ChecksumType::COMPOSITE)) if kind != ChecksumKind::Crc64Nvme => true,
        _ => {
            return Err(S3Error::with_message(
                S3ErrorCode::InvalidRequest,
                "the checksum algorithm does not support this checksum type",
            ));
        }
    };
    // The object counts against the quota on completion. Check now too, so that the client does not send
    // gigabytes to a bucket that is already full.
    codec.objects.admit(&bucket, &input.key, 1).await?;
    let sealed = codec.objects.new_encryption_info(&bucket, encryption::requested(&request)?)?;
    let response_headers = encryption::response_headers(sealed.as_ref(), &request.headers);
    let record = UploadRecord {
        key: input.key.clone(),
        headers: details.headers.into_iter().map(|field| (field.name, field.value)).collect(),
        lock: details.lock,
        acl: details.acl,
        sealed,
        checksum: kind.map(ChecksumKind::name).unwrap_or_default().to_owned(),
        is_composite,
        created_unix_ms: clock::latest_unix_ms(),
        charged_bytes: 0,
    };
    let (abort_rule_id, abort_date) = abort_rule(&bucket, &record).unzip();
    let id = codec.objects.begin_upload(&bucket, record).await?;
    let output = CreateMultipartUploadOutput {
        abort_rule_id,
        abort_date,
        bucket: Some(input.bucket.clone()),
        key: Some(input.key.clone()),
        upload_id: Some(id.simple().to_string()),
        checksum_algorithm: kind.map(|kind| ChecksumAlgorithm::from(kind.name().to_owned())),
        checksum_type: kind.map(|_| checksum_type_to_dto(is_composite)),
        ..CreateMultipartUploadOutput::default()
    };
    documents::with_keys(S3Response::with_headers(output, response_headers), |output| output.key = None)
}

/// The lifecycle rule that will abort an upload, and when.
fn abort_rule(bucket: &Bucket, upload: &UploadRecord) -> Option<(String, Timestamp)> {
    let (rule, abort_ms) =
        lifecycle::earliest_abort(&bucket.record.lifecycle, &upload.key, upload.created_unix_ms)?;
    Some((encode_value(rule), timestamp(abort_ms)))
}

fn checksum_type_to_dto(is_composite: bool) -> ChecksumType {
    ChecksumType::from_static(if is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT })
}

pub(super) async fn upload_part(
    codec: &Codec,
    mut request: S3Request<UploadPartInput>,
) -> OperationResult<UploadPartOutput> {
    let incoming = Incoming::try_from(&mut request.input)?;
    let input = &request.input;
    let number = parse_part_number(input.part_number)?;
    let bucket = authorized_bucket(&request)?;
    let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
    let stored_kind = Some(upload.checksum_kind());
    let requested_kind = upload.requested_checksum();
    let sealed = upload.record.sealed.clone();
    let sealer = codec.objects.sealer(sealed.as_ref(), encryption::customer_key(&request)?.as_ref())?;
    let data =
        incoming.receive(&codec.objects, &outcome(&request), stored_kind, requested_kind, sealer).await?;
    let summary = codec.objects.put_part(&bucket, upload, number, &data).await?;
    let e_tag = Some(ETag::Strong(summary.etag()));
    let mut output = UploadPartOutput { e_tag, ..UploadPartOutput::default() };
    let checksum = &data.digests.client;
    Checksums::new(checksum.kind, &checksum.value).set_on_upload_part(&mut output);
    Ok(S3Response::with_headers(output, encryption::response_headers(sealed.as_ref(), &request.headers)))
}

pub(super) async fn abort_multipart_upload(
    codec: &Codec,
    request: S3Request<AbortMultipartUploadInput>,
) -> OperationResult<AbortMultipartUploadOutput> {
    let input = &request.input;
    let bucket = authorized_bucket(&request)?;
    if let Some(initiated) = &input.if_match_initiated_time {
        let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
        if timestamp(upload.record.created_unix_ms) != *initiated {
            return Err(S3Error::new(S3ErrorCode::PreconditionFailed));
        }
    }
    codec.objects.abort(&bucket, &input.key, &input.upload_id).await?;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

fn parse_completed_part(part: &CompletedPart) -> S3Result<RequestedPart> {
    Ok(RequestedPart {
        number: parse_part_number(part.part_number.unwrap_or_default())?,
        etag: part.e_tag.as_ref().map(|etag| etag.value().to_owned()),
        checksum: declared_part_checksum(part)?,
    })
}

/// The object's URL, in the form that the client used.
fn location<T>(request: &S3Request<T>) -> String {
    let OriginalUri(original_uri) =
        request.extensions.get().cloned().unwrap_or_else(|| OriginalUri(request.uri.clone()));
    base_url(&request.extensions, &request.headers) + original_uri.path()
}

pub(super) async fn complete_multipart_upload(
    codec: &Codec,
    request: S3Request<CompleteMultipartUploadInput>,
) -> OperationResult<CompleteMultipartUploadOutput> {
    let bucket = authorized_bucket(&request)?;
    let location = location(&request);
    let input = request.input;
    let condition = condition(input.if_match.as_ref(), input.if_none_match.as_ref())?;
    let checksum = declared_object_checksum(&input)?;
    // A retried completion finds no upload.
    if let Some(declared_type) = &input.checksum_type
        && let Ok(upload) = codec.objects.upload(&bucket, &input.key, &input.upload_id).await
        && upload.requested_checksum().is_some()
        && *declared_type != checksum_type_to_dto(upload.record.is_composite)
    {
        let message = "the checksum type differs from the one with which the upload was created";
        return Err(S3Error::with_message(S3ErrorCode::BadDigest, message));
    }
    let bytes = input.mpu_object_size.map(|bytes| u64::try_from(bytes).unwrap_or_default());
    let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
    if parts.len() > usize::from(PART_NUMBER_MAX) {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let parts = parts.iter().map(parse_completed_part).collect::<S3Result<Vec<_>>>()?;
    let requested_object = RequestedObject { parts, checksum, bytes };
    let (etag, head) =
        codec.objects.complete(&bucket, &input.key, &input.upload_id, &requested_object, &condition).await?;
    let mut output = CompleteMultipartUploadOutput {
        location: Some(location),
        expiration: head
            .as_ref()
            .and_then(|head| expiration(&bucket.record.lifecycle, &input.key, &head.summary, || head.tags())),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: Some(ETag::Strong(etag)),
        ..CompleteMultipartUploadOutput::default()
    };
    let mut response_headers = HeaderMap::new();
    if let Some(head) = head {
        output.version_id = versions::write_response_id(&head.summary);
        Checksums::from_head(&head).set_on_complete_upload(&mut output);
        response_headers = encryption::response_headers(head.details.encryption.as_ref(), &response_headers);
    }
    documents::with_keys(S3Response::with_headers(output, response_headers), |output| output.key = None)
}

pub(super) async fn list_parts(
    codec: &Codec,
    request: S3Request<ListPartsInput>,
) -> OperationResult<ListPartsOutput> {
    let bucket = authorized_bucket(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
    let marker = u16::try_from(input.part_number_marker.unwrap_or_default()).unwrap_or(u16::MAX);
    let limit = page_size("max-parts", input.max_parts)?;
    let (parts, is_truncated) = codec.objects.parts(upload.id, marker, limit).await?;
    let last = parts.last().map(|(number, _)| i32::from(*number));
    let parts = parts.into_iter().map(|(number, head)| {
        let mut part = Part {
            part_number: Some(number.into()),
            size: Some(saturating_i64(head.summary.bytes)),
            e_tag: Some(ETag::Strong(head.summary.etag())),
            last_modified: Some(timestamp(head.summary.modified_unix_ms)),
            ..Part::default()
        };
        Checksums::from_head(&head).set_on_part(&mut part);
        part
    });
    let MultipartUpload { checksum_algorithm, checksum_type, initiator, owner, storage_class, .. } =
        upload_to_dto(&upload, Encoding::default(), &owner);
    let (abort_rule_id, abort_date) = abort_rule(&bucket, &upload.record).unzip();
    let output = ListPartsOutput {
        abort_rule_id,
        abort_date,
        checksum_algorithm,
        checksum_type,
        initiator,
        owner,
        storage_class,
        parts: Some(parts.collect()),
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        max_parts: Some(i32::try_from(limit).unwrap_or(PAGE_MAX)),
        part_number_marker: Some(marker.into()),
        is_truncated: Some(is_truncated),
        next_part_number_marker: last.filter(|_| is_truncated),
        ..ListPartsOutput::default()
    };
    documents::with_keys(S3Response::new(output), |output| output.key = None)
}

/// Describes an in-progress upload for a listing.
fn upload_to_dto(upload: &Upload, encoding: Encoding, owner: &Owner) -> MultipartUpload {
    let requested_kind = upload.requested_checksum();
    let class = upload.record.headers.iter().find(|(name, _)| name == STORAGE_CLASS);
    MultipartUpload {
        key: Some(encoding.encode(upload.record.key.clone())),
        upload_id: Some(upload.id.simple().to_string()),
        initiated: Some(timestamp(upload.record.created_unix_ms)),
        initiator: Some(Initiator { id: owner.id.clone(), display_name: owner.display_name.clone() }),
        owner: Some(owner.clone()),
        storage_class: Some(class.map_or(StorageClass::STANDARD, |(_, class)| class).to_owned().into()),
        checksum_algorithm: requested_kind.map(|kind| ChecksumAlgorithm::from_static(kind.name())),
        checksum_type: requested_kind.map(|_| checksum_type_to_dto(upload.record.is_composite)),
    }
}

pub(super) async fn list_multipart_uploads(
    codec: &Codec,
    request: S3Request<ListMultipartUploadsInput>,
) -> OperationResult<ListMultipartUploadsOutput> {
    let bucket = authorized_bucket(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let id = input.upload_id_marker.as_ref().and_then(|id| id.parse().ok());
    let query = UploadQuery {
        prefix: input.prefix.unwrap_or_default(),
        delimiter: non_empty(input.delimiter),
        start_after: non_empty(input.key_marker.clone()).map(|key| (key, id)),
        limit: page_size("max-uploads", input.max_uploads)?,
    };
    let page = codec.objects.list_uploads(&bucket, &query).await?;
    let (next_key, next_id) = page.last.unzip();
    let uploads = page.uploads.iter().map(|upload| upload_to_dto(upload, encoding, &owner));
    documents::listing(ListMultipartUploadsOutput {
        uploads: Some(uploads.collect()),
        common_prefixes: common_prefixes(page.prefixes, encoding),
        is_truncated: Some(next_key.is_some()),
        next_key_marker: next_key.map(|key| encoding.encode(key)),
        next_upload_id_marker: next_id.flatten().map(|id| id.simple().to_string()),
        bucket: Some(input.bucket),
        prefix: Some(encoding.encode(query.prefix)),
        delimiter: query.delimiter.map(|delimiter| encoding.encode(delimiter)),
        max_uploads: Some(i32::try_from(query.limit).unwrap_or(PAGE_MAX)),
        key_marker: Some(encoding.encode(input.key_marker.unwrap_or_default())),
        upload_id_marker: input.upload_id_marker,
        encoding_type: input.encoding_type,
        ..ListMultipartUploadsOutput::default()
    })
}
