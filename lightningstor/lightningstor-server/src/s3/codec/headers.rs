//! Headers of an upload: those that are kept with the object, and those that ask for what is not done yet.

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
    metadata::head::{Details, HeaderField, STORAGE_CLASS, TAGS, VersionId},
    s3::access::{Asked, denied},
    tags::{self, Tags},
};

/// Headers that come back as they were given.
pub(super) const KEPT: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const OWN_PREFIX: &str = "x-amz-meta-";
/// What names and values of a person's own headers may have together, as with AWS.
const OWN_BYTES_MAX: usize = 2 << 10;

/// Whether a header of an upload is stored with the object.
pub(in crate::s3) fn is_stored_header(name: &HeaderName) -> bool {
    name.as_str().starts_with(OWN_PREFIX) || KEPT.contains(name)
}

/// What the headers of an upload say about the object, which is to be in this bucket.
pub(super) fn about<T>(request: &S3Request<T>, bucket: &Bucket) -> S3Result<Details> {
    let asked = Asked::of(request);
    unsupported_feature(&[(
        "x-amz-website-redirect-location",
        asked.headers.get("x-amz-website-redirect-location").is_some_and(|to| !to.is_empty()),
    )])?;
    let (mut headers, lock) = (kept(asked.headers)?, locks::of_headers(asked.headers)?);
    lock.map_or(Ok(()), |_| locks::needs_locks(bucket))?;
    headers.extend(storage_class(asked.headers)?);
    headers.extend(import_fields(&asked, bucket)?);
    Ok(Details { headers, lock, acl: acls::of_upload(&asked, &bucket.record)?, ..Details::default() })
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

/// The time and the version ID that an imported object had, as numbers. Backdating makes lifecycle rules delete sooner, so it is
/// only for unscoped keys of the bucket's project.
fn import_fields(asked: &Asked<'_>, bucket: &Bucket) -> S3Result<Vec<HeaderField>> {
    let text = |name: &str| asked.headers.get(name).and_then(|value| value.to_str().ok());
    let mut fields = Vec::new();
    if let Some(modified) = text(SOURCE_MODIFIED) {
        let modified = OffsetDateTime::parse(modified, &Rfc3339)
            .map_err(|_invalid| invalid("the source's modification time must be in RFC 3339 format"))?;
        let unix_ms = u64::try_from(modified.unix_timestamp_nanos() / 1_000_000).unwrap_or_default();
        fields.push((SOURCE_MODIFIED, unix_ms.min(clock::unix_ms())));
    }
    if let Some(version) = bucket.record.versioning.and_then(|_| text(SOURCE_VERSION)) {
        fields.push((SOURCE_VERSION, VersionId::requested(version).nonce()));
    }
    let may_import = asked
        .identity
        .signature()
        .is_some_and(|key| key.scope.is_none() && key.owner.project == bucket.record.project);
    if !fields.is_empty() && !may_import {
        return Err(denied());
    }
    Ok(fields
        .into_iter()
        .map(|(name, value)| HeaderField { name: name.to_owned(), value: value.to_string() })
        .collect())
}

/// Tags that the headers of an upload give to the object.
pub(super) fn tags(headers: &HeaderMap) -> Tags {
    let given = headers.get(TAGS).and_then(|given| tags::parse(given.to_str().ok()?).ok());
    given.unwrap_or_default()
}

/// Headers that are kept with an object.
pub(super) fn kept(headers: &HeaderMap) -> S3Result<Vec<HeaderField>> {
    let (mut kept, mut own_bytes): (Vec<HeaderField>, usize) = (Vec::new(), 0);
    for (name, value) in headers {
        let is_own = name.as_str().starts_with(OWN_PREFIX);
        if !is_own && !KEPT.contains(name) && name.as_str() != TAGS {
            continue;
        }
        let value = std::str::from_utf8(value.as_bytes()).map_err(|_bytes| {
            let words = format!("{name} is not UTF-8");
            S3Error::with_message(S3ErrorCode::InvalidArgument, words)
        })?;
        if is_own {
            own_bytes += name.as_str().len() - OWN_PREFIX.len() + value.len();
        }
        match kept.iter_mut().find(|field| field.name == name.as_str()) {
            // One header in several lines (RFC 9110 §5.3).
            Some(field) => field.value = format!("{},{value}", field.value),
            None => kept.push(HeaderField { name: name.as_str().to_owned(), value: value.to_owned() }),
        }
    }
    if own_bytes > OWN_BYTES_MAX {
        return Err(S3Error::new(S3ErrorCode::MetadataTooLarge));
    }
    if let Some(field) = kept.iter().find(|field| field.name == TAGS) {
        tags::check(&tags::parse(&field.value)?, tags::OF_OBJECT_MAX)?;
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn text_of_people_is_kept_as_it_is() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-Name", HeaderValue::from_bytes("Müller, é".as_bytes()).unwrap());
        headers.append("x-amz-meta-two", HeaderValue::from_static("1"));
        headers.append("x-amz-meta-two", HeaderValue::from_static("2"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        headers.insert("host", HeaderValue::from_static("h"));
        let kept = kept(&headers).unwrap();
        let mut kept: Vec<_> = kept.iter().map(|field| (field.name.as_str(), field.value.as_str())).collect();
        kept.sort_unstable();
        let wanted = [
            ("content-type", "text/plain; charset=utf-8"),
            ("x-amz-meta-name", "Müller, é"),
            ("x-amz-meta-two", "1,2"),
        ];
        assert_eq!(kept, wanted);
    }

    #[test]
    fn own_headers_are_bounded() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-a", HeaderValue::from_str(&"x".repeat(2 << 10)).unwrap());
        assert_eq!(kept(&headers).unwrap_err().code(), &S3ErrorCode::MetadataTooLarge);
    }
}
