//! Answers with an object, or with what is known of it.

use std::ops::Range;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{
        CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_RANGE, CONTENT_TYPE,
        ETAG, EXPIRES, LAST_MODIFIED,
    },
};
use lightningstor_sigv4::encode_value;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        Checksum, ETag, GetObjectAttributesInput, GetObjectAttributesOutput, GetObjectAttributesParts,
        GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, ObjectAttributes, ObjectPart,
        StorageClass, StreamingBlob, Timestamp,
    },
};

use super::{
    super::failure,
    Answer, Codec, PAGE_MAX, admitted,
    checksums::Checksums,
    conditions::{Conditions, may_go_on},
    documents, encryption, locks, page_size, refuse_subresource,
    times::{http_date, modified, timestamp},
    versions,
};
use crate::{
    catalog::Bucket,
    lifecycle::{self, Item, Rule},
    metadata::head::{Head, Listed, TAGS},
    s3::access::{AccessRequest, Asked},
    tags::Tags,
};

/// Parameters that say what of the object is read.
const OWN: [&str; 2] = ["partNumber", "versionId"];
/// The `Content-Type` that AWS gives to objects without one.
const UNKNOWN_TYPE: HeaderValue = HeaderValue::from_static("binary/octet-stream");

/// Which rule of its bucket ends an object, and when.
pub(super) fn expiration(
    rules: &[Rule],
    key: &str,
    listed: &Listed,
    tags: impl FnOnce() -> Tags,
) -> Option<String> {
    if rules.is_empty() {
        return None;
    }
    let (bytes, modified_unix_ms) = (listed.bytes, listed.modified_unix_ms);
    let item = Item { key: key.to_owned(), bytes, modified_unix_ms, ..Item::default() };
    let (rule, at) = lifecycle::end_of(rules, &item, &tags())?;
    let date = http_date(&timestamp(at))?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", date.to_str().ok()?, encode_value(rule)))
}

/// The same for a request that reads an object. A version that is named by its id may not be the newest any more.
fn expiration_of(bucket: &Bucket, (key, version): (&str, Option<&String>), head: &Head) -> Option<String> {
    let rules = if version.is_none() { &bucket.record.lifecycle[..] } else { &[] };
    expiration(rules, key, &head.listed, || head.tags())
}

impl Conditions<'_> {
    /// Checks a request that reads the object. A cache that has it already is told how long it stays fresh (RFC 9110 §15.4.5).
    fn check_read(&self, head: &Head) -> S3Result {
        self.check(&head.listed).map_err(|mut unmet| {
            if unmet.code() == &S3ErrorCode::NotModified {
                let own = headers(head, HeaderMap::new());
                let own = [CACHE_CONTROL, EXPIRES, LAST_MODIFIED].map(|name| (own.get(&name).cloned(), name));
                let etag = ETag::Strong(head.listed.etag()).to_http_header().ok();
                let told = own.into_iter().chain([(etag, ETAG)]);
                unmet.set_headers(told.filter_map(|(value, name)| Some((name, value?))).collect());
            }
            unmet
        })
    }
}

/// When the object was modified, and the headers that were given with it, but for those that the request wants otherwise.
fn headers(head: &Head, replaced: HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(head.details.headers.len() + 2);
    headers.insert(CONTENT_TYPE, UNKNOWN_TYPE);
    if let Some(modified) = modified(&head.listed) {
        headers.insert(LAST_MODIFIED, modified);
    }
    for field in head.details.headers.iter().filter(|field| field.name != TAGS) {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok();
        let value = HeaderValue::from_bytes(field.value.as_bytes()).ok();
        if let Some((name, value)) = name.zip(value) {
            headers.insert(name, value);
        }
    }
    if let count @ 1.. = head.tags().len() {
        headers.insert("x-amz-tagging-count", count.into());
    }
    headers.extend(replaced);
    headers
}

/// Headers that a request wants to have instead of the object's own.
macro_rules! replaced {
    ($request:expr) => {{
        let input = &$request.input;
        let texts = [
            (CACHE_CONTROL, &input.response_cache_control),
            (CONTENT_DISPOSITION, &input.response_content_disposition),
            (CONTENT_ENCODING, &input.response_content_encoding),
            (CONTENT_LANGUAGE, &input.response_content_language),
            (CONTENT_TYPE, &input.response_content_type),
        ];
        replaced(&Asked::of(&$request), texts, input.response_expires.as_ref())
    }};
}

/// Only a signed request may choose what a browser takes an object for.
fn replaced(
    asked: &Asked<'_>,
    texts: [(HeaderName, &Option<String>); 5],
    expires: Option<&Timestamp>,
) -> S3Result<HeaderMap> {
    let invalid = |words: String| S3Error::with_message(S3ErrorCode::InvalidRequest, words);
    let mut replaced = HeaderMap::new();
    for (name, text) in texts {
        if let Some(text) = text {
            let value = HeaderValue::from_str(text);
            let value =
                value.map_err(|_invalid| invalid(format!("response-{name} is not a valid header value")))?;
            replaced.insert(name, value);
        }
    }
    if let Some(expires) = expires.and_then(http_date) {
        replaced.insert(EXPIRES, expires);
    }
    if !replaced.is_empty() && asked.identity.project().is_none() {
        let words = "Request specific response headers cannot be used for anonymous GET requests.";
        return Err(invalid(words.to_owned()));
    }
    Ok(replaced)
}

/// Which bytes of an object are asked for, and whether the answer is a partial one.
fn range(wanted: Option<&s3s::dto::Range>, part: Option<i32>, head: &Head) -> S3Result<(Range<u64>, bool)> {
    let bytes = head.listed.bytes;
    let Some(part) = part else {
        return match wanted {
            // Nothing has no last byte.
            Some(_) if bytes == 0 => Err(unsatisfiable(bytes)),
            Some(wanted) => Ok((wanted.check(bytes).map_err(|_beyond| unsatisfiable(bytes))?, true)),
            None => Ok((0..bytes, false)),
        };
    };
    if wanted.is_some() {
        let words = "Cannot specify both Range header and partNumber query parameter";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
    }
    let found = head.parts().nth(usize::from(super::uploads::number(part)?) - 1);
    found.map(|range| (range.clone(), !range.is_empty())).ok_or_else(|| {
        let mut error = S3Error::new(S3ErrorCode::Custom("InvalidPartNumber".into()));
        error.set_status_code(StatusCode::RANGE_NOT_SATISFIABLE);
        error
    })
}

/// The error for a range beyond the object, with its size.
fn unsatisfiable(bytes: u64) -> S3Error {
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/xml"))]);
    headers.extend(HeaderValue::try_from(format!("bytes */{bytes}")).map(|size| (CONTENT_RANGE, size)));
    let mut error = S3Error::new(S3ErrorCode::InvalidRange);
    error.set_headers(headers);
    error
}

/// How many parts the object has, if the request asks for one of them.
fn parts_count(part: Option<i32>, head: &Head) -> Option<i32> {
    let parts = i32::try_from(head.listed.parts).ok().filter(|parts| *parts > 0);
    parts.filter(|_| part.is_some())
}

pub(super) fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn content_range(range: &Range<u64>, bytes: u64) -> String {
    format!("bytes {}-{}/{bytes}", range.start, range.end.saturating_sub(1))
}

/// The head of the object that a request wants to read, and its bucket.
async fn wanted<T>(
    codec: &Codec,
    request: &S3Request<T>,
    key: &str,
    version: Option<&str>,
) -> S3Result<(Bucket, Head)> {
    let bucket = admitted(request)?;
    match versions::head(&codec.objects, &bucket, key, version).await {
        Ok(head) => {
            codec.access.confirm(request, &bucket, ("GetObject", key, version), &head).await?;
            Ok((bucket, head))
        }
        Err(error) => Err(Box::pin(codec.access.missing(&Asked::of(request), &bucket, error)).await),
    }
}

macro_rules! conditions {
    ($input:expr) => {
        Conditions {
            if_match: $input.if_match.as_ref(),
            if_none_match: $input.if_none_match.as_ref(),
            modified_since: $input.if_modified_since.as_ref(),
            unmodified_since: $input.if_unmodified_since.as_ref(),
        }
    };
}

pub(super) async fn get_object(codec: &Codec, request: S3Request<GetObjectInput>) -> Answer<GetObjectOutput> {
    refuse_subresource(&request, &OWN)?;
    let (input, replaced) = (&request.input, replaced!(request)?);
    let (bucket, head) = wanted(codec, &request, &input.key, input.version_id.as_deref()).await?;
    conditions!(input).check_read(&head)?;
    let bytes = head.listed.bytes;
    let wanted = input.range.as_ref().filter(|_| may_go_on(&request.headers, &head.listed));
    let (range, is_part) = range(wanted, input.part_number, &head)?;
    let (object_lock_mode, object_lock_retain_until_date, object_lock_legal_hold_status) = locks::told(&head);
    let mut output = GetObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        content_length: Some(signed(range.end - range.start)),
        content_range: is_part.then(|| content_range(&range, bytes)),
        e_tag: Some(ETag::Strong(head.listed.etag())),
        expiration: expiration_of(&bucket, (&*input.key, input.version_id.as_ref()), &head),
        object_lock_mode,
        object_lock_retain_until_date,
        object_lock_legal_hold_status,
        parts_count: parts_count(input.part_number, &head),

        version_id: versions::shown(&bucket, &head.listed),
        ..GetObjectOutput::default()
    };

    if input.checksum_mode.is_some()
        && let Some(checksum) = Checksums::of_read(&head, input.part_number, range == (0..bytes))
    {
        checksum.tell_get(&mut output);
    }
    let key = codec.objects.key_of(&head, encryption::key(&request)?.as_ref())?;
    let mut data = Box::pin(codec.objects.read(&head, range, key));
    // Once the status is sent, data that cannot be read can only break the connection.
    let first = data.try_next().await.map_err(failure::unreadable)?;
    output.body =
        Some(StreamingBlob::wrap(stream::iter(first.map(Ok)).chain(data).map_err(failure::of_data)));
    let mut response = S3Response::with_headers(output, headers(&head, replaced));
    response.headers.extend(encryption::told(head.details.sealed.as_ref(), &request.headers));
    Ok(response)
}

pub(super) async fn head_object(
    codec: &Codec,
    request: S3Request<HeadObjectInput>,
) -> Answer<HeadObjectOutput> {
    refuse_subresource(&request, &OWN)?;
    let (input, replaced) = (&request.input, replaced!(request)?);
    let (bucket, head) = wanted(codec, &request, &input.key, input.version_id.as_deref()).await?;
    conditions!(input).check_read(&head)?;
    let bytes = head.listed.bytes;
    let wanted = input.range.as_ref().filter(|_| may_go_on(&request.headers, &head.listed));
    let (range, is_part) = range(wanted, input.part_number, &head)?;
    let (object_lock_mode, object_lock_retain_until_date, object_lock_legal_hold_status) = locks::told(&head);
    let mut output = HeadObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        content_length: Some(signed(range.end - range.start)),
        content_range: is_part.then(|| content_range(&range, bytes)),
        e_tag: Some(ETag::Strong(head.listed.etag())),
        expiration: expiration_of(&bucket, (&*input.key, input.version_id.as_ref()), &head),
        object_lock_mode,
        object_lock_retain_until_date,
        object_lock_legal_hold_status,
        parts_count: parts_count(input.part_number, &head),
        version_id: versions::shown(&bucket, &head.listed),
        ..HeadObjectOutput::default()
    };
    if input.checksum_mode.is_some()
        && let Some(checksum) = Checksums::of_read(&head, input.part_number, range == (0..bytes))
    {
        checksum.tell_head(&mut output);
    }
    codec.objects.key_of(&head, encryption::key(&request)?.as_ref())?;
    let mut response = S3Response::with_headers(output, headers(&head, replaced));
    response.headers.extend(encryption::told(head.details.sealed.as_ref(), &request.headers));
    Ok(response)
}

pub(super) async fn get_object_attributes(
    codec: &Codec,
    request: S3Request<GetObjectAttributesInput>,
) -> Answer<GetObjectAttributesOutput> {
    let input = &request.input;
    let (key, version) = (&*input.key, input.version_id.as_deref());
    let (bucket, head) = wanted(codec, &request, key, version).await?;
    // To know of an object is a part of reading it.
    let action = if version.is_some() { "s3:GetObjectVersion" } else { "s3:GetObject" };
    let read = AccessRequest { action, key: Some(key), version };
    codec.access.check_one(&Asked::of(&request), &bucket, read).await?;
    codec.objects.key_of(&head, encryption::key(&request)?.as_ref())?;
    // The codec takes a header for one name. Clients write several into it.
    let wants = |name: &str| {
        let mut names = input.object_attributes.iter().flat_map(|names| names.as_str().split(','));
        names.any(|wanted| wanted.trim() == name)
    };
    let mut output = GetObjectAttributesOutput {
        last_modified: Some(timestamp(head.listed.modified_unix_ms)),
        object_size: wants(ObjectAttributes::OBJECT_SIZE).then(|| signed(head.listed.bytes)),
        storage_class: wants(ObjectAttributes::STORAGE_CLASS)
            .then(|| StorageClass::from_static(head.listed.storage_class())),
        version_id: versions::shown(&bucket, &head.listed),
        ..GetObjectAttributesOutput::default()
    };
    if wants(ObjectAttributes::CHECKSUM) {
        let mut checksum = Checksum::default();
        Checksums::of_head(&head).tell_attributes(&mut checksum);
        output.checksum = Some(checksum);
    }
    if wants(ObjectAttributes::OBJECT_PARTS) && head.listed.parts > 0 {
        output.object_parts = Some(attributes_of_parts(input, &head)?);
    }
    // Here alone, AWS writes no quotes around it.
    let etag = wants(ObjectAttributes::ETAG).then(|| head.listed.etag());
    documents::answer("GetObjectAttributesResponse", output, |writer| match &etag {
        Some(etag) => writer.content("ETag", etag),
        None => Ok(()),
    })
}

fn attributes_of_parts(input: &GetObjectAttributesInput, head: &Head) -> S3Result<GetObjectAttributesParts> {
    let limit = page_size("x-amz-max-parts", input.max_parts)?;
    let behind = usize::try_from(input.part_number_marker.unwrap_or_default()).unwrap_or_default();
    let count = i32::try_from(head.listed.parts).unwrap_or(i32::MAX);
    let numbered = (1..=count).zip(head.parts()).skip(behind).take(limit);
    let part = |(number, range): (i32, Range<u64>)| {
        let mut part = ObjectPart {
            part_number: Some(number),
            size: Some(signed(range.end - range.start)),
            ..ObjectPart::default()
        };
        if let Some(checksum) = Checksums::of_part(head, number) {
            checksum.tell_object_part(&mut part);
        }
        part
    };
    let parts: Vec<_> = numbered.map(part).collect();
    let last = parts.last().and_then(|part| part.part_number);
    Ok(GetObjectAttributesParts {
        is_truncated: Some(last.is_some_and(|last| last < count)),
        max_parts: Some(i32::try_from(limit).unwrap_or(PAGE_MAX)),
        next_part_number_marker: last,
        part_number_marker: input.part_number_marker,
        parts: Some(parts),
        total_parts_count: Some(count),
    })
}
