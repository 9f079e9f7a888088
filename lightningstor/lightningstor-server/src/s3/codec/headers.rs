//! Upload headers: collects those that are stored with the object, and rejects those that request
//! unimplemented features.

use http::{
    HeaderMap,
    header::{
        CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
        HeaderName,
    },
};
use lightningstor_client::copy::{SOURCE_MODIFIED, SOURCE_VERSION};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{acls, invalid, locks, unsupported_feature};
use crate::{
    catalog::Bucket,
    clock,
    metadata::head::{Details, HeaderField, STORAGE_CLASS, TAGS, VersionId, WEBSITE_REDIRECT},
    rules::tags::{self, Tags},
    s3::{
        access::{RequestInfo, denied},
        failure::bad_request,
    },
};

/// Standard headers that are stored and returned unchanged.
pub(super) const STORED_HEADERS: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const USER_METADATA_PREFIX: &str = "x-amz-meta-";
/// The maximum total size of user metadata names and values, as in AWS.
const USER_METADATA_BYTES_MAX: usize = 2 << 10;

/// Whether a header of an upload is stored with the object.
pub(in crate::s3) fn is_stored_header(name: &HeaderName) -> bool {
    name.as_str().starts_with(USER_METADATA_PREFIX) || STORED_HEADERS.contains(name)
}

/// Builds an object's details from the headers of an upload to `bucket`.
pub(super) fn object_details<T>(request: &S3Request<T>, bucket: &Bucket) -> S3Result<Details> {
    let context = RequestInfo::from_request(request);
    let mut headers = stored_fields(context.headers)?;
    headers.extend(website_redirect(context.headers)?);
    let lock = locks::from_headers(context.headers)?;
    lock.map_or(Ok(()), |_| locks::require_object_lock(bucket))?;
    headers.extend(storage_class(context.headers)?);
    headers.extend(import_fields(&context, bucket)?);
    Ok(Details { headers, lock, acl: acls::for_upload(&context, &bucket.record)?, ..Details::default() })
}

/// As on AWS, the S3 endpoint returns the location with the object. Only a website endpoint would redirect.
fn website_redirect(headers: &HeaderMap) -> S3Result<Option<HeaderField>> {
    let Some(value) = headers.get(WEBSITE_REDIRECT).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let location = String::from_utf8_lossy(value.as_bytes());
    let is_valid = ["/", "http://", "https://"].iter().any(|start| location.starts_with(start));
    if !is_valid || location.len() > USER_METADATA_BYTES_MAX {
        let message = "the redirect location must start with /, http:// or https://, and have at most 2 KiB";
        return Err(bad_request("InvalidRedirectLocation", message));
    }
    Ok(Some(HeaderField { name: WEBSITE_REDIRECT.to_owned(), value: location.into_owned() }))
}

fn storage_class(headers: &HeaderMap) -> S3Result<Option<HeaderField>> {
    match headers.get(STORAGE_CLASS).and_then(|class| class.to_str().ok()) {
        None | Some("" | "STANDARD") => Ok(None),
        Some(class @ "REDUCED_REDUNDANCY") => {
            Ok(Some(HeaderField { name: STORAGE_CLASS.to_owned(), value: class.to_owned() }))
        }
        Some(
            class @ ("STANDARD_IA"
            | "ONEZONE_IA"
            | "INTELLIGENT_TIERING"
            | "GLACIER"
            | "GLACIER_IR"
            | "DEEP_ARCHIVE"),
        ) => unsupported_feature(&[(&format!("storage class {class}"), true)]).map(|()| None),
        Some(_) => Err(S3Error::new(S3ErrorCode::InvalidStorageClass)),
    }
}

/// The time and the version ID that an imported object had, as numbers. Backdating makes lifecycle rules
/// delete sooner, so it needs credentials for the bucket's whole project. They may expire, as sessions do.
fn import_fields(context: &RequestInfo<'_>, bucket: &Bucket) -> S3Result<Vec<HeaderField>> {
    let text = |name: &str| context.headers.get(name).and_then(|value| value.to_str().ok());
    let mut fields = Vec::new();
    if let Some(modified) = text(SOURCE_MODIFIED) {
        let modified = OffsetDateTime::parse(modified, &Rfc3339)
            .map_err(|_invalid| invalid("the source's modification time must be in RFC 3339 format"))?;
        let unix_ms = u64::try_from(modified.unix_timestamp_nanos() / 1_000_000).unwrap_or_default();
        fields.push((SOURCE_MODIFIED, unix_ms.min(clock::unix_ms())));
    }
    if let Some(version) = bucket.record.versioning.and_then(|_| text(SOURCE_VERSION)) {
        fields.push((SOURCE_VERSION, VersionId::from_request(version).nonce()));
    }
    let may_import = context.identity.bucket_scope().is_none()
        && context.identity.owner().is_some_and(|owner| owner.project == bucket.record.project);
    if !fields.is_empty() && !may_import {
        return Err(denied());
    }
    Ok(fields
        .into_iter()
        .map(|(name, value)| HeaderField { name: name.to_owned(), value: value.to_string() })
        .collect())
}

/// Parses the tagging header of an upload. Returns no tags if it is missing or invalid.
pub(super) fn tags(headers: &HeaderMap) -> Tags {
    let parsed = headers.get(TAGS).and_then(|value| tags::parse(value.to_str().ok()?).ok());
    parsed.unwrap_or_default()
}

/// Validates and collects the headers that are stored with an object.
pub(super) fn stored_fields(headers: &HeaderMap) -> S3Result<Vec<HeaderField>> {
    let mut fields: Vec<HeaderField> = Vec::new();
    let mut metadata_bytes: usize = 0;
    for (name, value) in headers {
        let is_user_metadata = name.as_str().starts_with(USER_METADATA_PREFIX);
        if !is_user_metadata && !STORED_HEADERS.contains(name) && name.as_str() != TAGS {
            continue;
        }
        let value = std::str::from_utf8(value.as_bytes()).map_err(|_bytes| {
            let message = format!("{name} is not UTF-8");
            S3Error::with_message(S3ErrorCode::InvalidArgument, message)
        })?;
        if is_user_metadata {
            metadata_bytes += name.as_str().len() - USER_METADATA_PREFIX.len() + value.len();
        }
        match fields.iter_mut().find(|field| field.name == name.as_str()) {
            // Combine repeated header lines (RFC 9110 §5.3).
            Some(field) => field.value = format!("{},{value}", field.value),
            None => fields.push(HeaderField { name: name.as_str().to_owned(), value: value.to_owned() }),
        }
    }
    if metadata_bytes > USER_METADATA_BYTES_MAX {
        return Err(S3Error::new(S3ErrorCode::MetadataTooLarge));
    }
    if let Some(field) = fields.iter().find(|field| field.name == TAGS) {
        let result = tags::parse(&field.value).and_then(|parsed| tags::check(&parsed, tags::OBJECT_TAGS_MAX));
        result.map_err(|error| super::tags::tag_error(&error))?;
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn user_metadata_is_stored_verbatim() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-Name", HeaderValue::from_bytes("Müller, é".as_bytes()).unwrap());
        headers.append("x-amz-meta-two", HeaderValue::from_static("1"));
        headers.append("x-amz-meta-two", HeaderValue::from_static("2"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert("host", HeaderValue::from_static("h"));
        let fields = stored_fields(&headers).unwrap();
        let mut fields: Vec<_> =
            fields.iter().map(|field| (field.name.as_str(), field.value.as_str())).collect();
        fields.sort_unstable();
        let expected = [
            ("content-type", "text/plain; charset=utf-8"),
            ("x-amz-meta-name", "Müller, é"),
            ("x-amz-meta-two", "1,2"),
        ];
        assert_eq!(fields, expected);
    }

    #[test]
    fn oversized_user_metadata_is_rejected() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-a", HeaderValue::from_str(&"x".repeat(2 << 10)).unwrap());
        assert_eq!(stored_fields(&headers).unwrap_err().code(), &S3ErrorCode::MetadataTooLarge);
    }
}
