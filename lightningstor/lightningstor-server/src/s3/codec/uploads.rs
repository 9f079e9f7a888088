//! Uploads in parts.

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
    Answer, Codec, PAGE_MAX, acls, admitted,
    checksums::Checksums,
    condition, encryption, headers,
    incoming::{Incoming, checksum_of, checksum_of_all},
    invalid,
    lists::{Encoding, common, some},
    outcome, page_size,
    reads::{expiration, signed},
    times::timestamp,
    versions,
};
use crate::{
    catalog::Bucket,
    clock, lifecycle,
    metadata::{
        head::{ChecksumKind, STORAGE_CLASS},
        records::UploadRecord,
    },
    objects::{PART_NUMBER_MAX, PendingUpload, RequestedObject, RequestedPart, Upload},
    s3::{Address, hosts::root, opaque_headers},
};

pub(super) fn number(part: i32) -> S3Result<u16> {
    let number = u16::try_from(part).ok().filter(|number| (1..=PART_NUMBER_MAX).contains(number));
    number.ok_or_else(|| invalid("Part number must be an integer between 1 and 10000, inclusive"))
}

pub(super) async fn create_multipart_upload(
    codec: &Codec,
    mut request: S3Request<CreateMultipartUploadInput>,
) -> Answer<CreateMultipartUploadOutput> {
    opaque_headers::restore(&mut request);
    let (bucket, input) = (admitted(&request)?, &request.input);
    let about = headers::about(&request, &bucket)?;
    let named = input.checksum_algorithm.as_ref().map(|wanted| {
        let words = format!("{} is not implemented", wanted.as_str());
        let kind = ChecksumKind::named(wanted.as_str());
        kind.ok_or_else(|| S3Error::with_message(S3ErrorCode::NotImplemented, words))
    });
    let kind = named.transpose()?;
    let wanted = input.checksum_type.as_ref().map(ChecksumType::as_str);
    // As with AWS: only CRCs can be put together, and CRC64NVME always is.
    let is_composite = match (kind, wanted) {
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
    // It counts when it is completed. Nobody has to send gigabytes to a bucket that is full already.
    codec.objects.admit(&bucket, &input.key, 1).await?;
    let sealed = codec.objects.seal(&bucket, encryption::wanted(&request)?)?;
    let told = encryption::told(sealed.as_ref(), &request.headers);
    let record = UploadRecord {
        key: input.key.clone(),
        headers: about.headers.into_iter().map(|field| (field.name, field.value)).collect(),
        lock: about.lock,
        acl: about.acl,
        sealed,
        checksum: kind.map(ChecksumKind::name).unwrap_or_default().to_owned(),
        is_composite,
        created_unix_ms: clock::unix_ms(),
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
        checksum_type: kind.map(|_| kind_of_checksum(is_composite)),
        ..CreateMultipartUploadOutput::default()
    };
    Ok(S3Response::with_headers(output, told))
}

/// The lifecycle rule that will abort an upload, and when.
fn abort_rule(bucket: &Bucket, upload: &UploadRecord) -> Option<(String, Timestamp)> {
    let (rule, at) = lifecycle::abort_of(&bucket.record.lifecycle, &upload.key, upload.created_unix_ms)?;
    Some((encode_value(rule), timestamp(at)))
}

fn kind_of_checksum(is_composite: bool) -> ChecksumType {
    ChecksumType::from_static(if is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT })
}

pub(super) async fn upload_part(
    codec: &Codec,
    mut request: S3Request<UploadPartInput>,
) -> Answer<UploadPartOutput> {
    let incoming = Incoming::try_from(&mut request.input)?;
    let input = &request.input;
    let number = number(input.part_number)?;
    let bucket = admitted(&request)?;
    let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
    let (kept, chosen) = (Some(upload.kind()), upload.chosen());
    let sealed = upload.record.sealed.clone();
    let sealer = codec.objects.sealer(sealed.as_ref(), encryption::key(&request)?.as_ref())?;
    let arrived = incoming.receive(&codec.objects, &outcome(&request), kept, chosen, sealer).await?;
    let listed = codec.objects.put_part(&bucket, upload, number, &arrived).await?;
    let e_tag = Some(ETag::Strong(listed.etag()));
    let mut output = UploadPartOutput { e_tag, ..UploadPartOutput::default() };
    let checksum = &arrived.computed.checked;
    Checksums::of(checksum.kind, &checksum.value).tell_uploaded(&mut output);
    Ok(S3Response::with_headers(output, encryption::told(sealed.as_ref(), &request.headers)))
}

pub(super) async fn abort_multipart_upload(
    codec: &Codec,
    request: S3Request<AbortMultipartUploadInput>,
) -> Answer<AbortMultipartUploadOutput> {
    let input = &request.input;
    let bucket = admitted(&request)?;
    if let Some(initiated) = &input.if_match_initiated_time {
        let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
        if timestamp(upload.record.created_unix_ms) != *initiated {
            return Err(S3Error::new(S3ErrorCode::PreconditionFailed));
        }
    }
    codec.objects.abort(&bucket, &input.key, &input.upload_id).await?;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

fn wanted(part: &CompletedPart) -> S3Result<RequestedPart> {
    Ok(RequestedPart {
        number: number(part.part_number.unwrap_or_default())?,
        etag: part.e_tag.as_ref().map(|etag| etag.value().to_owned()),
        checksum: checksum_of(part)?,
    })
}

/// Where an object is, as the client has addressed it.
fn location<T>(request: &S3Request<T>) -> String {
    let Address(sent) = request.extensions.get().cloned().unwrap_or_else(|| Address(request.uri.clone()));
    root(&request.extensions, &request.headers) + sent.path()
}

pub(super) async fn complete_multipart_upload(
    codec: &Codec,
    request: S3Request<CompleteMultipartUploadInput>,
) -> Answer<CompleteMultipartUploadOutput> {
    let (bucket, location) = (admitted(&request)?, location(&request));
    let input = request.input;
    let condition = condition(input.if_match.as_ref(), input.if_none_match.as_ref())?;
    let checksum = checksum_of_all(&input)?;
    let bytes = input.mpu_object_size.map(|bytes| u64::try_from(bytes).unwrap_or_default());
    let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
    if parts.len() > usize::from(PART_NUMBER_MAX) {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let parts = parts.iter().map(wanted).collect::<S3Result<Vec<_>>>()?;
    let wanted = RequestedObject { parts, checksum, bytes };
    let (etag, head) =
        codec.objects.complete(&bucket, &input.key, &input.upload_id, &wanted, &condition).await?;
    let mut output = CompleteMultipartUploadOutput {
        location: Some(location),
        expiration: head
            .as_ref()
            .and_then(|head| expiration(&bucket.record.lifecycle, &input.key, &head.listed, || head.tags())),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: Some(ETag::Strong(etag)),
        ..CompleteMultipartUploadOutput::default()
    };
    let mut told = HeaderMap::new();
    if let Some(head) = head {
        output.version_id = versions::written(&head.listed);
        Checksums::of_head(&head).tell_completed(&mut output);
        told = encryption::told(head.details.sealed.as_ref(), &told);
    }
    Ok(S3Response::with_headers(output, told))
}

pub(super) async fn list_parts(codec: &Codec, request: S3Request<ListPartsInput>) -> Answer<ListPartsOutput> {
    let bucket = admitted(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let upload = codec.objects.upload(&bucket, &input.key, &input.upload_id).await?;
    let behind = u16::try_from(input.part_number_marker.unwrap_or_default()).unwrap_or(u16::MAX);
    let limit = page_size("max-parts", input.max_parts)?;
    let (parts, is_truncated) = codec.objects.parts(upload.id, behind, limit).await?;
    let last = parts.last().map(|(number, _)| i32::from(*number));
    let parts = parts.into_iter().map(|(number, head)| {
        let mut part = Part {
            part_number: Some(number.into()),
            size: Some(signed(head.listed.bytes)),
            e_tag: Some(ETag::Strong(head.listed.etag())),
            last_modified: Some(timestamp(head.listed.modified_unix_ms)),
            ..Part::default()
        };
        Checksums::of_head(&head).tell_part(&mut part);
        part
    });
    let MultipartUpload { checksum_algorithm, checksum_type, initiator, owner, storage_class, .. } =
        shown(&upload, Encoding::default(), &owner);
    let (abort_rule_id, abort_date) = abort_rule(&bucket, &upload.record).unzip();
    Ok(S3Response::new(ListPartsOutput {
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
        part_number_marker: Some(behind.into()),
        is_truncated: Some(is_truncated),
        next_part_number_marker: last.filter(|_| is_truncated),
        ..ListPartsOutput::default()
    }))
}

/// What a client sees of an upload that was begun.
fn shown(upload: &Upload, encoding: Encoding, owner: &Owner) -> MultipartUpload {
    let chosen = upload.chosen();
    let class = upload.record.headers.iter().find(|(name, _)| name == STORAGE_CLASS);
    MultipartUpload {
        key: Some(encoding.text(upload.record.key.clone())),
        upload_id: Some(upload.id.simple().to_string()),
        initiated: Some(timestamp(upload.record.created_unix_ms)),
        initiator: Some(Initiator { id: owner.id.clone(), display_name: owner.display_name.clone() }),
        owner: Some(owner.clone()),
        storage_class: Some(class.map_or(StorageClass::STANDARD, |(_, class)| class).to_owned().into()),
        checksum_algorithm: chosen.map(|kind| ChecksumAlgorithm::from_static(kind.name())),
        checksum_type: chosen.map(|_| kind_of_checksum(upload.record.is_composite)),
    }
}

pub(super) async fn list_multipart_uploads(
    codec: &Codec,
    request: S3Request<ListMultipartUploadsInput>,
) -> Answer<ListMultipartUploadsOutput> {
    let bucket = admitted(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let id = input.upload_id_marker.as_ref().and_then(|id| id.parse().ok());
    let wanted = PendingUpload {
        prefix: input.prefix.unwrap_or_default(),
        delimiter: some(input.delimiter),
        behind: some(input.key_marker.clone()).map(|key| (key, id)),
        limit: page_size("max-uploads", input.max_uploads)?,
    };
    let page = codec.objects.begun(&bucket, &wanted).await?;
    let (next_key, next_id) = page.last.unzip();
    let uploads = page.uploads.iter().map(|upload| shown(upload, encoding, &owner));
    Ok(S3Response::new(ListMultipartUploadsOutput {
        uploads: Some(uploads.collect()),
        common_prefixes: common(page.prefixes, encoding),
        is_truncated: Some(next_key.is_some()),
        next_key_marker: next_key.map(|key| encoding.text(key)),
        next_upload_id_marker: next_id.flatten().map(|id| id.simple().to_string()),
        bucket: Some(input.bucket),
        prefix: Some(encoding.text(wanted.prefix)),
        delimiter: wanted.delimiter.map(|delimiter| encoding.text(delimiter)),
        max_uploads: Some(i32::try_from(wanted.limit).unwrap_or(PAGE_MAX)),
        key_marker: Some(encoding.text(input.key_marker.unwrap_or_default())),
        upload_id_marker: input.upload_id_marker,
        encoding_type: input.encoding_type,
        ..ListMultipartUploadsOutput::default()
    }))
}
