//! Copies of objects, and of parts of them into uploads.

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
    Answer, Codec, admitted, checksums::Checksums, condition, conditions::Conditions, encryption, headers,
    invalid, reads, refuse_subresource, times::timestamp, uploads::number, versions,
};
use crate::{
    catalog::Bucket,
    data::Arrived,
    digests::Digests,
    encryption::{ObjectKey, Sealed, Sealer},
    metadata::head::{ChecksumKind, Details, Head, HeaderField, STORAGE_CLASS, TAGS},
    objects::{Condition, Objects},
    s3::{
        access::{AccessRequest, Asked},
        opaque_headers,
    },
    tags::Tags,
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

/// Where a copy comes from: bucket, key and version.
fn source(source: &CopySource) -> S3Result<(&str, &str, Option<&str>)> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => Ok((bucket, key, version_id.as_deref())),
        _ => Err(S3Error::with_message(S3ErrorCode::NotImplemented, "access points are not implemented")),
    }
}

/// What is copied, if it is as the request wants it.
async fn wanted<T>(
    codec: &Codec,
    request: &S3Request<T>,
    from: &Bucket,
    input: &CopySource,
    conditions: Conditions<'_>,
) -> S3Result<Head> {
    let (_, key, version) = source(input)?;
    let head = match versions::head(&codec.objects, from, key, version).await {
        Ok(head) => head,
        Err(error) if error.code() == &S3ErrorCode::MethodNotAllowed => {
            let words =
                "The source of a copy request may not specifically refer to a delete marker by version id.";
            return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
        }
        Err(error) => return Err(codec.access.missing(&Asked::of(request), from, error).await),
    };
    codec.access.confirm(request, from, ("GetObject", key, version), &head).await?;
    // Nothing is answered with the object, so it cannot be "not modified" either.
    let checked = conditions.check(&head.listed);
    checked.map_err(|_unmet| S3Error::new(S3ErrorCode::PreconditionFailed))?;
    Ok(head)
}

/// Reads and stores data again. `keys`: what opens it, and what seals it where it goes.
async fn again(
    objects: &Objects,
    head: &Head,
    part: std::ops::Range<u64>,
    kept: Option<ChecksumKind>,
    (key, sealer): (Option<ObjectKey>, Option<Sealer>),
) -> S3Result<Arrived> {
    let bytes = part.end - part.start;
    if bytes > BYTES_MAX {
        let words = "The specified copy source is larger than the maximum allowable size for a copy source";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
    }
    let data = objects.read(head, part, key).map_err(super::super::failure::of_data);
    let data = std::pin::pin!(data);
    Ok(objects.receive(data, Some(bytes), Digests::new(kept, None), sealer).await?)
}

/// What has to be true of the object that a copy replaces. The codec does not read these headers.
fn condition_of_copy(headers: &HeaderMap) -> S3Result<Condition> {
    let read = |name: HeaderName| {
        let given = headers.get(&name).map(|given| ETagCondition::parse_http_header(given.as_bytes()));
        given.transpose().map_err(|_unreadable| {
            S3Error::with_message(S3ErrorCode::InvalidArgument, format!("{name}: expected an ETag or *"))
        })
    };
    condition(read(IF_MATCH)?.as_ref(), read(IF_NONE_MATCH)?.as_ref())
}

/// Which bytes of an object become a part of another one. Unlike one who reads, who copies is never given fewer than they ask for.
fn part(asked: Option<&str>, bytes: u64) -> S3Result<std::ops::Range<u64>> {
    let Some(asked) = asked else { return Ok(0..bytes) };
    let words = match Range::parse(asked) {
        Ok(Range::Int { first, last: Some(last) }) if last < bytes => return Ok(first..last + 1),
        Ok(Range::Int { last: Some(_), .. }) => {
            format!("Range specified is not valid for source object of size: {bytes}")
        }
        _ => "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
              zero-based offsets of the first and last bytes to copy"
            .to_owned(),
    };
    Err(S3Error::with_message(S3ErrorCode::InvalidArgument, words))
}

/// Whether a copy differs from its source in more than its place.
fn changes(input: &CopyObjectInput, to: &Bucket) -> bool {
    replaces_headers(input)
        || replaces_tags(input)
        || input.storage_class.is_some()
        || input.server_side_encryption.is_some()
        || input.sse_customer_key.is_some()
        || to.record.encrypts
}

fn check_directives(input: &CopyObjectInput) -> S3Result {
    let given = [
        input.metadata_directive.as_ref().map(MetadataDirective::as_str),
        input.tagging_directive.as_ref().map(TaggingDirective::as_str),
    ];
    let are_known = given.into_iter().flatten().all(|directive| matches!(directive, "COPY" | "REPLACE"));
    are_known.then_some(()).ok_or_else(|| invalid("a metadata or tagging directive must be COPY or REPLACE"))
}

/// The headers of a copy, each from the request or from the source. The storage class is never inherited.
fn headers_of_copy(input: &CopyObjectInput, given: &[HeaderField], source: &Head) -> Vec<HeaderField> {
    let is_replaced = |field: &&HeaderField| match field.name.as_str() {
        TAGS => replaces_tags(input),
        STORAGE_CLASS => true,
        _ => replaces_headers(input),
    };
    let inherited = source.details.headers.iter().filter(|field| !is_replaced(field));
    given.iter().filter(is_replaced).chain(inherited).cloned().collect()
}

fn replaces_headers(input: &CopyObjectInput) -> bool {
    input.metadata_directive.as_ref().is_some_and(|how| how.as_str() == MetadataDirective::REPLACE)
}

fn replaces_tags(input: &CopyObjectInput) -> bool {
    input.tagging_directive.as_ref().is_some_and(|how| how.as_str() == TaggingDirective::REPLACE)
}

/// Lets tags go with a copy only for those who may read them there and write them here. The copy itself was let in with the tags that
/// its headers name, which it does not get.
async fn check_tags(
    codec: &Codec,
    request: &S3Request<CopyObjectInput>,
    (from, to): (&Bucket, &Bucket),
    tags: &Tags,
) -> S3Result {
    let (_, key, version) = source(&request.input.copy_source)?;
    let asked = Asked::of(request).with_tags(tags);
    let written = |action| AccessRequest { action, key: Some(&request.input.key), version: None };
    codec.access.check_one(&asked, to, written("s3:PutObject")).await?;
    if tags.is_empty() {
        return Ok(());
    }
    let action = if version.is_some() { "s3:GetObjectVersionTagging" } else { "s3:GetObjectTagging" };
    codec.access.check_one(&asked, from, AccessRequest { action, key: Some(key), version }).await?;
    codec.access.check_one(&asked, to, written("s3:PutObjectTagging")).await
}

pub(super) async fn copy_object(
    codec: &Codec,
    mut request: S3Request<CopyObjectInput>,
) -> Answer<CopyObjectOutput> {
    opaque_headers::restore(&mut request);
    refuse_subresource(&request, &[])?;
    let (objects, input) = (&codec.objects, &request.input);
    check_directives(input)?;
    let source @ (_, key, version) = source(&input.copy_source)?;
    let asked = Asked::of(&request);
    let from = &codec.access.source(&asked, source).await?;
    let (to, condition) = (admitted(&request)?, condition_of_copy(&request.headers)?);
    let head = wanted(codec, &request, from, &input.copy_source, conditions!(input)).await?;
    if !changes(input, &to) && from.name == to.name && key == input.key && version.is_none() {
        let words = "This copy request is illegal because it is trying to copy an object to itself without changing \
                     the object's metadata, storage class, website redirect location or encryption attributes.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
    }
    let mut about = headers::about(&request, &to)?;
    if !replaces_tags(input) {
        check_tags(codec, &request, (from, &to), &head.tags()).await?;
    }
    about.headers = headers_of_copy(input, &about.headers, &head);
    let (record, tags) = (
        Arc::clone(&to.record),
        if replaces_tags(input) { headers::tags(&request.headers) } else { head.tags() },
    );
    let wanted = input.checksum_algorithm.as_ref().and_then(|wanted| ChecksumKind::named(wanted.as_str()));
    let copied = versions::shown(from, &head.listed);
    let (checksum, whole) = (wanted.unwrap_or_else(|| head.listed.checksum()), 0..head.listed.bytes);
    objects.key_of(&head, encryption::key_of_source(&request)?.as_ref())?;
    let sealed = objects.seal(&to, encryption::wanted(&request)?)?;
    // What is kept in the same way needs not be read.
    let is_same = checksum == head.listed.checksum() && Sealed::is_alike(&sealed, &head.details.sealed);
    // Sharing reads the source again, which by then could be an object with another ACL.
    let may_share = from.record.ownership.is_none() || asked.identity.project() == Some(&from.record.project);
    let source = (from, key, head.listed.version());
    let shared = if is_same && may_share {
        objects.share(source, &to, &input.key, &about, &condition).await?
    } else {
        None
    };
    let made = match shared {
        Some(made) => made,
        None => {
            let opens = objects.key_of(&head, encryption::key_of_source(&request)?.as_ref())?;
            let sealer = objects.sealer(sealed.as_ref(), encryption::key(&request)?.as_ref())?;
            let arrived = again(objects, &head, whole, Some(checksum), (opens, sealer)).await?;
            let sum = arrived.computed.kept.value.clone();
            let listed = objects.put(to, &input.key, arrived, about, &condition).await?;
            let details = Details { checksum: sum.into(), ..Details::default() };
            Head { listed, details, inline: Bytes::new() }
        }
    };
    let mut result = CopyObjectResult {
        e_tag: Some(ETag::Strong(made.listed.etag())),
        last_modified: Some(timestamp(made.listed.modified_unix_ms)),
        ..CopyObjectResult::default()
    };
    Checksums::of_head(&made).tell_copied(&mut result);
    let output = CopyObjectOutput {
        copy_object_result: Some(result),
        expiration: reads::expiration(&record.lifecycle, &input.key, &made.listed, || tags),
        copy_source_version_id: copied,
        version_id: versions::written(&made.listed),
        ..CopyObjectOutput::default()
    };
    Ok(S3Response::with_headers(output, encryption::told(sealed.as_ref(), &request.headers)))
}

pub(super) async fn upload_part_copy(
    codec: &Codec,
    request: S3Request<UploadPartCopyInput>,
) -> Answer<UploadPartCopyOutput> {
    let (objects, input) = (&codec.objects, &request.input);
    let asked = Asked::of(&request);
    let from = &codec.access.source(&asked, source(&input.copy_source)?).await?;
    let to = &admitted(&request)?;
    let number = number(input.part_number)?;
    let upload = objects.upload(to, &input.key, &input.upload_id).await?;
    let head = wanted(codec, &request, from, &input.copy_source, conditions!(input)).await?;
    let part = part(input.copy_source_range.as_deref(), head.listed.bytes)?;
    let copied = versions::shown(from, &head.listed);
    let key = objects.key_of(&head, encryption::key_of_source(&request)?.as_ref())?;
    let sealed = upload.record.sealed.clone();
    let sealer = objects.sealer(sealed.as_ref(), encryption::key(&request)?.as_ref())?;
    let arrived = again(objects, &head, part, Some(upload.kind()), (key, sealer)).await?;
    let listed = objects.put_part(to, upload, number, &arrived).await?;
    let mut result = CopyPartResult {
        e_tag: Some(ETag::Strong(listed.etag())),
        last_modified: Some(timestamp(listed.modified_unix_ms)),
        ..CopyPartResult::default()
    };
    let sum = &arrived.computed.kept;
    Checksums::of(sum.kind, &sum.value).tell_copied_part(&mut result);
    let output = UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: copied,
        ..UploadPartCopyOutput::default()
    };
    Ok(S3Response::with_headers(output, encryption::told(sealed.as_ref(), &request.headers)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_is_copied_whole_or_not_at_all() {
        assert_eq!(part(None, 10).unwrap(), 0..10);
        assert_eq!(part(Some("bytes=0-9"), 10).unwrap(), 0..10);
        assert_eq!(part(Some("bytes=5-5"), 10).unwrap(), 5..6);
        for wrong in
            ["bytes=0-10", "bytes=10-10", "bytes=5-", "bytes=-5", "bytes=5-2", "0-2", "bytes=0-2,3-5"]
        {
            assert_eq!(part(Some(wrong), 10).unwrap_err().code(), &S3ErrorCode::InvalidArgument, "{wrong}");
        }
    }
}
