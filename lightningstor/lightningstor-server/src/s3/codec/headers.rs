//! Headers of an upload: those that are kept with the object, and those that ask for what is not done yet.

use http::{
    HeaderMap,
    header::{
        CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES,
        HeaderName,
    },
};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{CopyObjectInput, CreateMultipartUploadInput, PutObjectInput},
};

use super::{locks, policies::no_acls, unsupported_feature};
use crate::{
    catalog::Bucket,
    metadata::head::{Details, HeaderField, TAGS},
    tags::{self, Tags},
};

/// Headers that come back as they were given.
pub(super) const KEPT: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const OWN_PREFIX: &str = "x-amz-meta-";
/// What names and values of a person's own headers may have together, as with AWS.
const OWN_BYTES_MAX: usize = 2 << 10;

/// What the headers of an upload say about the object, which is to be in this bucket.
pub(super) fn about(headers: &HeaderMap, bucket: &Bucket) -> S3Result<Details> {
    let (headers, lock) = (kept(headers)?, locks::of_headers(headers)?);
    lock.map_or(Ok(()), |_| locks::needs_locks(bucket))?;
    Ok(Details { headers, lock, ..Details::default() })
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

/// Refuses an upload that asks for what is not done yet, in one piece or in parts.
macro_rules! check {
    ($input:expr) => {{
        let acl = $input.acl.as_ref().map(|acl| acl.as_str());
        let is_usual = matches!(acl, None | Some("private" | "bucket-owner-full-control"));
        let grants =
            [&$input.grant_full_control, &$input.grant_read, &$input.grant_read_acp, &$input.grant_write_acp];
        if !is_usual || grants.into_iter().any(Option::is_some) {
            return Err(no_acls());
        }
        let class = $input.storage_class.as_ref().map(|class| class.as_str());
        unsupported_feature(&[
            ("a storage class", !matches!(class, None | Some("STANDARD"))),
            ("a redirect", $input.website_redirect_location.is_some()),
        ])
    }};
}

pub(super) fn check_supported(input: &PutObjectInput) -> S3Result {
    unsupported_feature(&[("appending", input.write_offset_bytes.is_some())])?;
    check!(input)
}

pub(super) fn check_copy_supported(input: &CopyObjectInput) -> S3Result {
    check!(input)
}

pub(super) fn check_upload_supported(input: &CreateMultipartUploadInput) -> S3Result {
    check!(input)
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
