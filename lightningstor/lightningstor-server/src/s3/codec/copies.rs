//! `CopyObject` and `UploadPartCopy`.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::{
    HeaderMap, HeaderName,
    header::{IF_MATCH, IF_NONE_MATCH},
};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopyPartResult, CopySource, ETag, ETagCondition,
        MetadataDirective, Range, TaggingDirective, UploadPartCopyInput, UploadPartCopyOutput,
    },
};

use super::{
    Codec, OperationResult, authorized_bucket,
    checksums::{Checksums, parse_algorithm},
    condition,
    conditions::Conditions,
    encryption, headers, invalid, reads, refuse_subresource,
    times::timestamp,
    uploads::parse_part_number,
    versions,
};
use crate::{
    catalog::Bucket,
    metadata::head::{ChecksumKind, Details, Head, HeaderField, STORAGE_CLASS, TAGS, WEBSITE_REDIRECT},
    objects::{Condition, Objects},
    rules::tags::Tags,
    s3::{
        access::{AccessRequest, RequestInfo},
        opaque_headers,
    },
    storage::{
        data::ReceivedData,
        digests::Digests,
        encryption::{EncryptionInfo, ObjectKey, Sealer},
    },
};

/// Largest object that is copied in one request.
const BYTES_MAX: u64 = 5 << 30;

macro_rules! conditions {
    ($input:expr) => {
        Conditions {
            if_match: $input.copy_source_if_match.as_ref(),
            if_none_match: $input.copy_source_if_none_match.as_ref(),
            modified_since: $input.copy_source_if_modified_since.as_ref(),
            unmodified_since: $input.copy_source_if_unmodified_since.as_ref(),
        }
    };
}

/// Returns the bucket, key and version of a copy source.
fn parse_source(source: &CopySource) -> S3Result<(&str, &str, Option<&str>)> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => Ok((bucket, key, version_id.as_deref())),
        _ => Err(S3Error::with_message(S3ErrorCode::NotImplemented, "access points are not implemented")),
    }
}

/// Loads the source object's head, then checks access and the copy preconditions.
async fn source_head<T>(
    codec: &Codec,
    request: &S3Request<T>,
    from: &Bucket,
    input: &CopySource,
    conditions: Conditions<'_>,
) -> S3Result<Head> {
    let (_, key, version) = parse_source(input)?;
    let head = match versions::head(&codec.objects, from, key, version).await {
        Ok(head) => head,
        Err(error) if error.code() == &S3ErrorCode::MethodNotAllowed => {
            let message =
                "The source of a copy request may not specifically refer to a delete marker by version id.";
            return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
        }
        Err(error) => {
            return Err(codec
                .access
                .mask_missing_key(&RequestInfo::from_request(request), from, error)
                .await);
        }
    };
    codec.access.reauthorize(request, from, ("GetObject", key, version), &head).await?;
    // A copy does not return the object, so "not modified" is also reported as a failed precondition.
    let checked = conditions.check(&head.summary);
    checked.map_err(|_unmet| S3Error::new(S3ErrorCode::PreconditionFailed))?;
    Ok(head)
}

/// Reads a byte range and stores it as new data. `key` decrypts the source, and `sealer` encrypts the copy.
async fn copy_data(
    objects: &Objects,
    head: &Head,
    range: std::ops::Range<u64>,
    checksum_kind: Option<ChecksumKind>,
    (key, sealer): (Option<ObjectKey>, Option<Sealer>),
) -> S3Result<ReceivedData> {
    let bytes = range.end - range.start;
    if bytes > BYTES_MAX {
        let message = "The specified copy source is larger than the maximum allowable size for a copy source";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
    }
    let data = objects.read(head, range, key).map_err(super::super::failure::log_stream_error);
    let data = std::pin::pin!(data);
    Ok(objects.receive(data, Some(bytes), Digests::new(checksum_kind, None), sealer).await?)
}

/// Parses the preconditions on the destination object. `s3s` does not parse these headers for a copy.
fn destination_condition(headers: &HeaderMap) -> S3Result<Condition> {
    let parse_header = |name: HeaderName| {
        let value = headers.get(&name).map(|value| ETagCondition::parse_http_header(value.as_bytes()));
        value.transpose().map_err(|_unreadable| {
            S3Error::with_message(S3ErrorCode::InvalidArgument, format!("{name}: expected an ETag or *"))
        })
    };
    condition(parse_header(IF_MATCH)?.as_ref(), parse_header(IF_NONE_MATCH)?.as_ref())
}

/// Parses the source range of `UploadPartCopy`. Unlike in a read, a range that extends past the end is
/// rejected instead of truncated.
fn source_range(header: Option<&str>, bytes: u64) -> S3Result<std::ops::Range<u64>> {
    let Some(header) = header else { return Ok(0..bytes) };
    let message = match Range::parse(header) {
        Ok(Range::Int { first, last: Some(last) }) if last < bytes => return Ok(first..last + 1),
        Ok(Range::Int { last: Some(_), .. }) => {
            format!("Range specified is not valid for source object of size: {bytes}")
        }
        _ => "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
              zero-based offsets of the first and last bytes to copy"
            .to_owned(),
    };
    Err(S3Error::with_message(S3ErrorCode::InvalidArgument, message))
}

/// Whether the copy changes the object's metadata, tags, storage class or encryption.
fn changes_attributes(input: &CopyObjectInput, to: &Bucket) -> bool {
    replaces_headers(input)
        || replaces_tags(input)
        || input.storage_class.is_some()
        || input.website_redirect_location.is_some()
        || input.server_side_encryption.is_some()
        || input.sse_customer_key.is_some()
        || to.record.encrypts
}

fn check_directives(input: &CopyObjectInput) -> S3Result {
    let directives = [
        input.metadata_directive.as_ref().map(MetadataDirective::as_str),
        input.tagging_directive.as_ref().map(TaggingDirective::as_str),
    ];
    let are_known = directives.into_iter().flatten().all(|directive| matches!(directive, "COPY" | "REPLACE"));
    are_known.then_some(()).ok_or_else(|| invalid("a metadata or tagging directive must be COPY or REPLACE"))
}

/// The headers of a copy, each from the request or from the source. The storage class and the redirect
/// location are never inherited.
fn destination_headers(
    input: &CopyObjectInput,
    request_fields: &[HeaderField],
    source: &Head,
) -> Vec<HeaderField> {
    let is_replaced = |field: &&HeaderField| match field.name.as_str() {
        TAGS => replaces_tags(input),
        STORAGE_CLASS | WEBSITE_REDIRECT => true,
        _ => replaces_headers(input),
    };
    let inherited = source.details.headers.iter().filter(|field| !is_replaced(field));
    request_fields.iter().filter(is_replaced).chain(inherited).cloned().collect()
}

fn replaces_headers(input: &CopyObjectInput) -> bool {
    input
        .metadata_directive
        .as_ref()
        .is_some_and(|directive| directive.as_str() == MetadataDirective::REPLACE)
}

fn replaces_tags(input: &CopyObjectInput) -> bool {
    input.tagging_directive.as_ref().is_some_and(|directive| directive.as_str() == TaggingDirective::REPLACE)
}

/// Checks that the caller may read the inherited tags on the source and write them on the destination.
/// `PutObject` is checked again because it was authorized with the tags in the request headers, which the
/// copy does not get.
async fn check_tags(
    codec: &Codec,
    request: &S3Request<CopyObjectInput>,
    (from, to): (&Bucket, &Bucket),
    tags: &Tags,
) -> S3Result {
    let (_, key, version) = parse_source(&request.input.copy_source)?;
    let context = RequestInfo::from_request(request).with_tags(tags);
    let on_destination = |action| AccessRequest { action, key: Some(&request.input.key), version: None };
    codec.access.authorize_action(&context, to, on_destination("s3:PutObject")).await?;
    if tags.is_empty() {
        return Ok(());
    }
    let action = if version.is_some() { "s3:GetObjectVersionTagging" } else { "s3:GetObjectTagging" };
    codec.access.authorize_action(&context, from, AccessRequest { action, key: Some(key), version }).await?;
    codec.access.authorize_action(&context, to, on_destination("s3:PutObjectTagging")).await
}

pub(super) async fn copy_object(
    codec: &Codec,
    mut request: S3Request<CopyObjectInput>,
) -> OperationResult<CopyObjectOutput> {
    opaque_headers::restore(&mut request);
    refuse_subresource(&request, &[])?;
    let objects = &codec.objects;
    let input = &request.input;
    check_directives(input)?;
    let source @ (_, key, version) = parse_source(&input.copy_source)?;
    let context = RequestInfo::from_request(&request);
    let from = &codec.access.authorize_copy_source(&context, source).await?;
    let to = authorized_bucket(&request)?;
    let condition = destination_condition(&request.headers)?;
    let head = source_head(codec, &request, from, &input.copy_source, conditions!(input)).await?;
    if !changes_attributes(input, &to) && from.name == to.name && key == input.key && version.is_none() {
        let message = "This copy request is illegal because it is trying to copy an object to itself without changing \
                     the object's metadata, storage class, website redirect location or encryption attributes.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
    }
    let mut new_details = headers::object_details(&request, &to)?;
    if !replaces_tags(input) {
        check_tags(codec, &request, (from, &to), &head.tags()).await?;
    }
    new_details.headers = destination_headers(input, &new_details.headers, &head);
    let record = Arc::clone(&to.record);
    let tags = if replaces_tags(input) { headers::tags(&request.headers) } else { head.tags() };
    let requested_checksum = parse_algorithm(input.checksum_algorithm.as_ref())?;
    let source_version = versions::response_id(from, &head.summary);
    let checksum = requested_checksum.unwrap_or_else(|| head.summary.checksum());
    let whole = 0..head.summary.bytes;
    objects.decryption_key(&head, encryption::source_customer_key(&request)?.as_ref())?;
    let sealed = objects.new_encryption_info(&to, encryption::requested(&request)?)?;
    // If the checksum algorithm and encryption are unchanged, the data can be shared without being read.
    let is_same_format = checksum == head.summary.checksum()
        && EncryptionInfo::is_compatible(&sealed, &head.details.encryption);
    // Sharing reads the source again, which by then could have another ACL.
    let may_share =
        from.record.ownership.is_none() || context.identity.project() == Some(&from.record.project);
    let source = (from, key, &head.summary);
    let shared = if is_same_format && may_share {
        objects.share(source, &to, &input.key, &new_details, &condition).await?
    } else {
        None
    };
    let new_head = match shared {
        Some(new_head) => new_head,
        None => {
            let source_key =
                objects.decryption_key(&head, encryption::source_customer_key(&request)?.as_ref())?;
            let sealer = objects.sealer(sealed.as_ref(), encryption::customer_key(&request)?.as_ref())?;
            let received = copy_data(objects, &head, whole, Some(checksum), (source_key, sealer)).await?;
            let digest = received.digests.stored.value.clone();
            let summary = objects.put(to, &input.key, received, new_details, &condition).await?;
            let details = Details { checksum: digest.into(), ..Details::default() };
            Head { summary, details, inline: Bytes::new() }
        }
    };
    let mut result = CopyObjectResult {
        e_tag: Some(ETag::Strong(new_head.summary.etag())),
        last_modified: Some(timestamp(new_head.summary.modified_unix_ms)),
        ..CopyObjectResult::default()
    };
    Checksums::from_head(&new_head).set_on_copy(&mut result);
    let output = CopyObjectOutput {
        copy_object_result: Some(result),
        expiration: reads::expiration(&record.lifecycle, &input.key, &new_head.summary, || tags),
        copy_source_version_id: source_version,
        version_id: versions::write_response_id(&new_head.summary),
        ..CopyObjectOutput::default()
    };
    Ok(S3Response::with_headers(output, encryption::response_headers(sealed.as_ref(), &request.headers)))
}

pub(super) async fn upload_part_copy(
    codec: &Codec,
    request: S3Request<UploadPartCopyInput>,
) -> OperationResult<UploadPartCopyOutput> {
    let objects = &codec.objects;
    let input = &request.input;
    let context = RequestInfo::from_request(&request);
    let from = &codec.access.authorize_copy_source(&context, parse_source(&input.copy_source)?).await?;
    let to = &authorized_bucket(&request)?;
    let number = parse_part_number(input.part_number)?;
    let upload = objects.upload(to, &input.key, &input.upload_id).await?;
    let head = source_head(codec, &request, from, &input.copy_source, conditions!(input)).await?;
    let range = source_range(input.copy_source_range.as_deref(), head.summary.bytes)?;
    let source_version = versions::response_id(from, &head.summary);
    let key = objects.decryption_key(&head, encryption::source_customer_key(&request)?.as_ref())?;
    let sealed = upload.record.sealed.clone();
    let sealer = objects.sealer(sealed.as_ref(), encryption::customer_key(&request)?.as_ref())?;
    let received = copy_data(objects, &head, range, Some(upload.checksum_kind()), (key, sealer)).await?;
    let summary = objects.put_part(to, upload, number, &received).await?;
    let mut result = CopyPartResult {
        e_tag: Some(ETag::Strong(summary.etag())),
        last_modified: Some(timestamp(summary.modified_unix_ms)),
        ..CopyPartResult::default()
    };
    let digest = &received.digests.stored;
    Checksums::new(digest.kind, &digest.value).set_on_copy_part(&mut result);
    let output = UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: source_version,
        ..UploadPartCopyOutput::default()
    };
    Ok(S3Response::with_headers(output, encryption::response_headers(sealed.as_ref(), &request.headers)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_range_must_be_explicit_and_in_bounds() {
        assert_eq!(source_range(None, 10).unwrap(), 0..10);
        assert_eq!(source_range(Some("bytes=0-9"), 10).unwrap(), 0..10);
        assert_eq!(source_range(Some("bytes=5-5"), 10).unwrap(), 5..6);
        for range in
            ["bytes=0-10", "bytes=10-10", "bytes=5-", "bytes=-5", "bytes=5-2", "0-2", "bytes=0-2,3-5"]
        {
            assert_eq!(
                source_range(Some(range), 10).unwrap_err().code(),
                &S3ErrorCode::InvalidArgument,
                "{range}"
            );
        }
    }
}
