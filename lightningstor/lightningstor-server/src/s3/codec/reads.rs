//! `GetObject`, `HeadObject` and `GetObjectAttributes`.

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
    Codec, OperationResult, PAGE_MAX, authorized_bucket,
    checksums::Checksums,
    conditions::{Conditions, if_range_matches},
    documents, encryption, locks, page_size, refuse_subresource,
    times::{http_date, last_modified_header, timestamp},
    versions,
};
use crate::{
    catalog::Bucket,
    metadata::head::{Head, HeadSummary, TAGS},
    rules::{
        lifecycle::{self, Rule, VersionInfo},
        notifications,
        tags::Tags,
    },
    s3::access::{AccessRequest, RequestInfo},
};

/// The subresource parameters that a read accepts.
const READ_PARAMETERS: [&str; 2] = ["partNumber", "versionId"];
/// The `Content-Type` that AWS gives to objects without one.
const DEFAULT_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("binary/octet-stream");

/// The `x-amz-expiration` header: the lifecycle rule that expires the object, and the date.
pub(super) fn expiration(
    rules: &[Rule],
    key: &str,
    summary: &HeadSummary,
    tags: impl FnOnce() -> Tags,
) -> Option<String> {
    if rules.is_empty() {
        return None;
    }
    let bytes = summary.bytes;
    let modified_unix_ms = summary.modified_unix_ms;
    let item = VersionInfo { key: key.to_owned(), bytes, modified_unix_ms, ..VersionInfo::default() };
    let (rule, expiry_ms) = lifecycle::earliest_expiration(rules, &item, &tags())?;
    let date = http_date(&timestamp(expiry_ms))?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", date.to_str().ok()?, encode_value(rule)))
}

/// The `x-amz-expiration` header for a read. It is omitted if the request names a version, which may not be
/// the current one.
fn expiration_for_read(
    bucket: &Bucket,
    (key, version): (&str, Option<&String>),
    head: &Head,
) -> Option<String> {
    let rules = if version.is_none() { &bucket.record.lifecycle[..] } else { &[] };
    expiration(rules, key, &head.summary, || head.tags())
}

impl Conditions<'_> {
    /// Evaluates the preconditions of a read. A 304 response carries the validators and freshness headers
    /// (RFC 9110 §15.4.5).
    fn check_read(&self, head: &Head) -> S3Result {
        self.check(&head.summary).map_err(|mut error| {
            if error.code() == &S3ErrorCode::NotModified {
                let all_headers = object_headers(head, HeaderMap::new());
                let selected = [CACHE_CONTROL, EXPIRES, LAST_MODIFIED]
                    .map(|name| (all_headers.get(&name).cloned(), name));
                let etag = ETag::Strong(head.summary.etag()).to_http_header().ok();
                let cache_headers = selected.into_iter().chain([(etag, ETAG)]);
                error.set_headers(cache_headers.filter_map(|(value, name)| Some((name, value?))).collect());
            }
            error
        })
    }
}

/// Returns `Last-Modified` and the object's stored headers, with `overrides` applied.
fn object_headers(head: &Head, overrides: HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(head.details.headers.len() + 2);
    headers.insert(CONTENT_TYPE, DEFAULT_CONTENT_TYPE);
    if let Some(modified) = last_modified_header(&head.summary) {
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
    headers.extend(overrides);
    headers
}

/// Collects the header overrides from a request's `response-*` parameters.
macro_rules! header_overrides {
    ($request:expr) => {{
        let input = &$request.input;
        let parameters = [
            (CACHE_CONTROL, &input.response_cache_control),
            (CONTENT_DISPOSITION, &input.response_content_disposition),
            (CONTENT_ENCODING, &input.response_content_encoding),
            (CONTENT_LANGUAGE, &input.response_content_language),
            (CONTENT_TYPE, &input.response_content_type),
        ];
        parse_overrides(&RequestInfo::from_request(&$request), parameters, input.response_expires.as_ref())
    }};
}

/// The `response-*` parameters that [`withhold_overrides`] has taken from a request.
#[derive(Debug, Clone)]
struct WithheldOverrides([Option<String>; 5]);

fn text_overrides(input: &mut GetObjectInput) -> [&mut Option<String>; 5] {
    [
        &mut input.response_cache_control,
        &mut input.response_content_disposition,
        &mut input.response_content_encoding,
        &mut input.response_content_language,
        &mut input.response_content_type,
    ]
}

/// Hides overrides that are not ASCII, such as a download's file name, because `s3s` would refuse them.
pub(in crate::s3) fn withhold_overrides(request: &mut S3Request<GetObjectInput>) {
    let texts = text_overrides(&mut request.input);
    if texts.iter().any(|text| text.as_ref().is_some_and(|text| !text.is_ascii())) {
        request.extensions.insert(WithheldOverrides(texts.map(Option::take)));
    }
}

fn restore_overrides(request: &mut S3Request<GetObjectInput>) {
    let Some(WithheldOverrides(texts)) = request.extensions.remove() else { return };
    for (field, text) in text_overrides(&mut request.input).into_iter().zip(texts) {
        *field = text;
    }
}

/// Only a signed request may override headers, because they determine how a browser interprets the object.
fn parse_overrides(
    context: &RequestInfo<'_>,
    parameters: [(HeaderName, &Option<String>); 5],
    expires: Option<&Timestamp>,
) -> S3Result<HeaderMap> {
    let invalid = |message: String| S3Error::with_message(S3ErrorCode::InvalidRequest, message);
    let mut overrides = HeaderMap::new();
    for (name, text) in parameters {
        if let Some(text) = text {
            let value = HeaderValue::from_bytes(text.as_bytes());
            let value =
                value.map_err(|_invalid| invalid(format!("response-{name} is not a valid header value")))?;
            overrides.insert(name, value);
        }
    }
    if let Some(expires) = expires.and_then(http_date) {
        overrides.insert(EXPIRES, expires);
    }
    if !overrides.is_empty() && context.identity.project().is_none() {
        let message = "Request specific response headers cannot be used for anonymous GET requests.";
        return Err(invalid(message.to_owned()));
    }
    Ok(overrides)
}

/// Returns the byte range to read, and whether the response is partial.
fn resolve_range(
    requested_range: Option<&s3s::dto::Range>,
    part: Option<i32>,
    head: &Head,
) -> S3Result<(Range<u64>, bool)> {
    let bytes = head.summary.bytes;
    let Some(part) = part else {
        return match requested_range {
            // An empty object satisfies no range.
            Some(_) if bytes == 0 => Err(unsatisfiable(bytes)),
            Some(requested_range) => {
                Ok((requested_range.check(bytes).map_err(|_beyond| unsatisfiable(bytes))?, true))
            }
            None => Ok((0..bytes, false)),
        };
    };
    if requested_range.is_some() {
        let message = "Cannot specify both Range header and partNumber query parameter";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
    }
    let part_range = head.parts().nth(usize::from(super::uploads::parse_part_number(part)?) - 1);
    part_range.map(|range| (range.clone(), !range.is_empty())).ok_or_else(|| {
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

/// The object's number of parts, if the request reads a single part.
fn parts_count(part: Option<i32>, head: &Head) -> Option<i32> {
    let parts = i32::try_from(head.summary.parts).ok().filter(|parts| *parts > 0);
    parts.filter(|_| part.is_some())
}

pub(super) fn saturating_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn content_range(range: &Range<u64>, bytes: u64) -> String {
    format!("bytes {}-{}/{bytes}", range.start, range.end.saturating_sub(1))
}

/// Loads the requested object's head and checks read access. Also returns the bucket.
async fn authorized_head<T>(
    codec: &Codec,
    request: &S3Request<T>,
    key: &str,
    version: Option<&str>,
) -> S3Result<(Bucket, Head)> {
    let bucket = authorized_bucket(request)?;
    match versions::head(&codec.objects, &bucket, key, version).await {
        Ok(head) => {
            codec.access.reauthorize(request, &bucket, ("GetObject", key, version), &head).await?;
            Ok((bucket, head))
        }
        Err(error) => {
            Err(Box::pin(codec.access.mask_missing_key(&RequestInfo::from_request(request), &bucket, error))
                .await)
        }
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

pub(super) async fn get_object(
    codec: &Codec,
    mut request: S3Request<GetObjectInput>,
) -> OperationResult<GetObjectOutput> {
    restore_overrides(&mut request);
    refuse_subresource(&request, &READ_PARAMETERS)?;
    let input = &request.input;
    let overrides = header_overrides!(request)?;
    let (bucket, head) = authorized_head(codec, &request, &input.key, input.version_id.as_deref()).await?;
    conditions!(input).check_read(&head)?;
    let bytes = head.summary.bytes;
    let requested_range = input.range.as_ref().filter(|_| if_range_matches(&request.headers, &head.summary));
    let (range, is_partial) = resolve_range(requested_range, input.part_number, &head)?;
    let (object_lock_mode, object_lock_retain_until_date, object_lock_legal_hold_status) =
        locks::response_headers(&head);
    let mut output = GetObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        content_length: Some(saturating_i64(range.end - range.start)),
        content_range: is_partial.then(|| content_range(&range, bytes)),
        e_tag: Some(ETag::Strong(head.summary.etag())),
        expiration: expiration_for_read(&bucket, (&*input.key, input.version_id.as_ref()), &head),
        object_lock_mode,
        object_lock_retain_until_date,
        object_lock_legal_hold_status,
        parts_count: parts_count(input.part_number, &head),

        version_id: versions::response_id(&bucket, &head.summary),
        ..GetObjectOutput::default()
    };

    if input.checksum_mode.is_some()
        && let Some(checksum) = Checksums::for_read(&head, input.part_number, range == (0..bytes))
    {
        checksum.set_on_get(&mut output);
    }
    let key = codec.objects.decryption_key(&head, encryption::customer_key(&request)?.as_ref())?;
    let range_bytes = range.end - range.start;
    let mut data = Box::pin(codec.objects.read(&head, range, key));
    // Read the first chunk now: once the status is sent, a read error can only be reported by closing the
    // connection.
    let first = data.try_next().await.map_err(failure::unreadable)?;
    if !bucket.record.subscriptions.is_empty() {
        Box::pin(codec.objects.record_read(&bucket, &input.key, notifications::GET, &head)).await;
    }
    output.body = Some(match first {
        Some(whole) if whole.len() as u64 == range_bytes => s3s::Body::from(whole).into(),
        first => {
            StreamingBlob::wrap(stream::iter(first.map(Ok)).chain(data).map_err(failure::log_stream_error))
        }
    });
    let mut response = S3Response::with_headers(output, object_headers(&head, overrides));
    response.headers.extend(encryption::response_headers(head.details.encryption.as_ref(), &request.headers));
    Ok(response)
}

pub(super) async fn head_object(
    codec: &Codec,
    request: S3Request<HeadObjectInput>,
) -> OperationResult<HeadObjectOutput> {
    refuse_subresource(&request, &READ_PARAMETERS)?;
    let input = &request.input;
    let overrides = header_overrides!(request)?;
    let (bucket, head) = authorized_head(codec, &request, &input.key, input.version_id.as_deref()).await?;
    conditions!(input).check_read(&head)?;
    let bytes = head.summary.bytes;
    let requested_range = input.range.as_ref().filter(|_| if_range_matches(&request.headers, &head.summary));
    let (range, is_partial) = resolve_range(requested_range, input.part_number, &head)?;
    let (object_lock_mode, object_lock_retain_until_date, object_lock_legal_hold_status) =
        locks::response_headers(&head);
    let mut output = HeadObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        content_length: Some(saturating_i64(range.end - range.start)),
        content_range: is_partial.then(|| content_range(&range, bytes)),
        e_tag: Some(ETag::Strong(head.summary.etag())),
        expiration: expiration_for_read(&bucket, (&*input.key, input.version_id.as_ref()), &head),
        object_lock_mode,
        object_lock_retain_until_date,
        object_lock_legal_hold_status,
        parts_count: parts_count(input.part_number, &head),
        version_id: versions::response_id(&bucket, &head.summary),
        ..HeadObjectOutput::default()
    };
    if input.checksum_mode.is_some()
        && let Some(checksum) = Checksums::for_read(&head, input.part_number, range == (0..bytes))
    {
        checksum.set_on_head(&mut output);
    }
    codec.objects.decryption_key(&head, encryption::customer_key(&request)?.as_ref())?;
    if !bucket.record.subscriptions.is_empty() {
        Box::pin(codec.objects.record_read(&bucket, &input.key, notifications::HEAD, &head)).await;
    }
    let mut response = S3Response::with_headers(output, object_headers(&head, overrides));
    response.headers.extend(encryption::response_headers(head.details.encryption.as_ref(), &request.headers));
    Ok(response)
}

pub(super) async fn get_object_attributes(
    codec: &Codec,
    request: S3Request<GetObjectAttributesInput>,
) -> OperationResult<GetObjectAttributesOutput> {
    let input = &request.input;
    let key = &*input.key;
    let version = input.version_id.as_deref();
    let (bucket, head) = authorized_head(codec, &request, key, version).await?;
    // Reading the attributes also requires permission to read the object.
    let action = if version.is_some() { "s3:GetObjectVersion" } else { "s3:GetObject" };
    let read = AccessRequest { action, key: Some(key), version };
    codec.access.authorize_action(&RequestInfo::from_request(&request), &bucket, read).await?;
    codec.objects.decryption_key(&head, encryption::customer_key(&request)?.as_ref())?;
    // `s3s` parses each header line as one attribute name, but clients send comma-separated lists.
    let is_requested = |name: &str| {
        let mut names = input.object_attributes.iter().flat_map(|names| names.as_str().split(','));
        names.any(|attribute| attribute.trim() == name)
    };
    let mut output = GetObjectAttributesOutput {
        last_modified: Some(timestamp(head.summary.modified_unix_ms)),
        object_size: is_requested(ObjectAttributes::OBJECT_SIZE).then(|| saturating_i64(head.summary.bytes)),
        storage_class: is_requested(ObjectAttributes::STORAGE_CLASS)
            .then(|| StorageClass::from_static(head.summary.storage_class())),
        version_id: versions::response_id(&bucket, &head.summary),
        ..GetObjectAttributesOutput::default()
    };
    if is_requested(ObjectAttributes::CHECKSUM) {
        let mut checksum = Checksum::default();
        Checksums::from_head(&head).set_on_attributes(&mut checksum);
        output.checksum = Some(checksum);
    }
    if is_requested(ObjectAttributes::OBJECT_PARTS) && head.summary.parts > 0 {
        output.object_parts = Some(attributes_of_parts(input, &head)?);
    }
    // This is the only response in which AWS does not quote the ETag.
    let etag = is_requested(ObjectAttributes::ETAG).then(|| head.summary.etag());
    documents::xml_response("GetObjectAttributesResponse", output, |writer| match &etag {
        Some(etag) => writer.content("ETag", etag),
        None => Ok(()),
    })
}

fn attributes_of_parts(input: &GetObjectAttributesInput, head: &Head) -> S3Result<GetObjectAttributesParts> {
    let limit = page_size("x-amz-max-parts", input.max_parts)?;
    let marker = usize::try_from(input.part_number_marker.unwrap_or_default()).unwrap_or_default();
    let count = i32::try_from(head.summary.parts).unwrap_or(i32::MAX);
    let numbered = (1..=count).zip(head.parts()).skip(marker).take(limit);
    let part = |(number, range): (i32, Range<u64>)| {
        let mut part = ObjectPart {
            part_number: Some(number),
            size: Some(saturating_i64(range.end - range.start)),
            ..ObjectPart::default()
        };
        if let Some(checksum) = Checksums::for_part(head, number) {
            checksum.set_on_object_part(&mut part);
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
