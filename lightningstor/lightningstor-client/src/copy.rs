//! Copies one object to an S3 service, for import and replication. Data is streamed with the source's part
//! boundaries, which preserves the ETag.

use std::{
    ops::Range,
    sync::atomic::{AtomicU8, Ordering},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{future::BoxFuture, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES},
};

#[allow(deprecated, reason = "released names stay available")]
pub use crate::deprecated::kept;
use crate::{
    Data, Meter, ObjectDownload, ObjectRef, S3, S3Error,
    multipart::{self, Content, part_bytes, ranges},
    objects::MD5,
    text, with_retries,
};

/// Asks LightningSTOR to keep this modification time (RFC 3339) for an upload.
pub const SOURCE_MODIFIED: &str = "x-amz-photon-source-modified";
/// Asks LightningSTOR to accept this version ID as an alias of the uploaded version.
pub const SOURCE_VERSION: &str = "x-amz-photon-source-version";
/// Minimum size of every part except the last.
const PART_BYTES_MIN: u64 = 5 << 20;

const USER_METADATA_PREFIX: &str = "x-amz-meta-";
const COPIED_HEADERS: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const TAGS: HeaderName = HeaderName::from_static("x-amz-tagging");
const TAGS_COUNT: &str = "x-amz-tagging-count";

/// The result of reading from a [`Source`].
pub type Read<'a, T> = BoxFuture<'a, Result<T, S3Error>>;

/// An object to copy. The methods are those of [`S3`] and [`Content`] with the same names.
pub trait Source: Sync {
    /// Returns the object's response headers and size.
    fn head(&self) -> Read<'_, (HeaderMap, u64)>;

    /// Returns the object's tags, URL-encoded.
    fn tags(&self) -> Read<'_, Option<HeaderValue>>;

    /// Returns the part count and the size of the first part.
    fn first_part(&self) -> Read<'_, Option<(u64, u64)>>;

    /// Opens the object's data, provided that `etag` still matches.
    fn open<'a>(&'a self, range: Option<Range<u64>>, etag: Option<&'a str>) -> Read<'a, ObjectDownload>;

    /// The MD5 of a range.
    fn md5(&self, _range: Range<u64>) -> Read<'_, Option<[u8; 16]>> {
        Box::pin(async { Ok(None) })
    }
}

impl Source for (&S3, ObjectRef<'_>) {
    fn head(&self) -> Read<'_, (HeaderMap, u64)> {
        Box::pin(self.0.head(self.1))
    }

    fn tags(&self) -> Read<'_, Option<HeaderValue>> {
        Box::pin(self.0.tags(self.1))
    }

    fn first_part(&self) -> Read<'_, Option<(u64, u64)>> {
        Box::pin(self.0.first_part(self.1))
    }

    fn open<'a>(&'a self, range: Option<Range<u64>>, etag: Option<&'a str>) -> Read<'a, ObjectDownload> {
        Box::pin(self.0.open(self.1, range, etag))
    }
}

struct SourcePart<'a> {
    from: &'a dyn Source,
    etag: Option<&'a str>,
    range: Range<u64>,
}

impl Content for SourcePart<'_> {
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn open(&self) -> Read<'_, Data> {
        // HTTP has no empty range.
        let range = Some(self.range.clone()).filter(|range| !range.is_empty());
        Box::pin(async move { Ok(self.from.open(range, self.etag).await?.data) })
    }

    fn md5(&self) -> Read<'_, Option<[u8; 16]>> {
        self.from.md5(self.range.clone())
    }
}

/// Copies an object in one request, adding the `extra` headers.
pub async fn whole(
    from: &dyn Source,
    to: &S3,
    at: ObjectRef<'_>,
    extra: &HeaderMap,
    meter: &Meter,
) -> Result<(), S3Error> {
    // An ETag can look like an MD5 without being one. Corruption is unlikely to repeat, so stop sending
    // `Content-MD5` after two mismatches.
    let md5_mismatches = AtomicU8::new(0);
    with_retries(|| async {
        let object = from.open(None, None).await?;
        let mut headers = metadata_headers(&object.headers);
        headers.extend(extra.clone());
        if object.headers.contains_key(TAGS_COUNT) {
            headers.extend(from.tags().await?.map(|tags| (TAGS, tags)));
        }
        let md5 = md5(&object.headers).filter(|_| md5_mismatches.load(Ordering::Relaxed) < 2);
        let is_checked = md5.is_some();
        headers.extend(md5.map(|md5| (MD5, md5)));
        let (data, attempt) = meter.count(object.data);
        let result = to.put(at, headers, object.bytes, data).await;
        result.map_err(|error| {
            attempt.undo();
            if is_checked && error.code() == "BadDigest" {
                md5_mismatches.fetch_add(1, Ordering::Relaxed);
                return S3Error::Changed;
            }
            error
        })
    })
    .await
}

/// Copies an object with a multipart upload. Returns false if its tags could not be read.
pub async fn by_parts(
    from: &dyn Source,
    to: &S3,
    at: ObjectRef<'_>,
    extra: &HeaderMap,
    meter: &Meter,
) -> Result<bool, S3Error> {
    let (head, bytes) = from.head().await?;
    let mut headers = metadata_headers(&head);
    headers.extend(extra.clone());
    // Always fetch the tags: some servers report the tag count only for GET.
    let (tags, has_all_tags) = readable_tags(from.tags().await)?;
    headers.extend(tags.map(|tags| (TAGS, tags)));
    let first = match from.first_part().await {
        Err(error) if error.is_retryable() => return Err(error),
        first => first.ok().flatten(),
    };
    let etag = text(&head, "etag");
    let parts: Vec<_> = ranges(bytes, choose_part_size(bytes, first))
        .map(|range| Ok(SourcePart { from, etag, range }))
        .collect();
    multipart::upload(to, at, headers, stream::iter(parts), meter).await?;
    Ok(has_all_tags)
}

/// Returns the tags and whether they are complete. They are incomplete if the server denies access, but not
/// if it lacks tagging.
fn readable_tags(tags: Result<Option<HeaderValue>, S3Error>) -> Result<(Option<HeaderValue>, bool), S3Error> {
    match tags {
        Ok(tags) => Ok((tags, true)),
        Err(error) if error.is_retryable() => Err(error),
        Err(error) => Ok((None, error.is_unsupported() || error.is_missing())),
    }
}

/// Chooses the part size. `first` is the source's part count and first part size; the other parts nearly
/// always have that size too.
fn choose_part_size(bytes: u64, first: Option<(u64, u64)>) -> u64 {
    let is_uniform = |&(count, length): &(u64, u64)| {
        let is_allowed = count == 1 || length >= PART_BYTES_MIN;
        length > 0 && is_allowed && bytes.div_ceil(length) == count
    };
    first.filter(is_uniform).map_or_else(|| part_bytes(bytes), |(_, length)| length)
}

/// Returns the headers that are object metadata and are copied with the object.
pub fn metadata_headers(headers: &HeaderMap) -> HeaderMap {
    let is_metadata =
        |name: &HeaderName| COPIED_HEADERS.contains(name) || name.as_str().starts_with(USER_METADATA_PREFIX);
    let metadata = headers.iter().filter(|(name, _)| is_metadata(name));
    metadata.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Derives a `Content-MD5` value from the ETag. Returns `None` if the ETag is not the data's MD5, as with
/// SSE-KMS and SSE-C.
pub fn md5(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_encrypted = text(headers, "x-amz-server-side-encryption")
        .is_some_and(|kind| kind.starts_with("aws:"))
        || headers.contains_key("x-amz-server-side-encryption-customer-algorithm");
    let etag = text(headers, "etag")?.trim_matches('"');
    let digits = Some(etag).filter(|etag| is_md5(etag) && !is_encrypted)?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    HeaderValue::try_from(STANDARD.encode(bytes?)).ok()
}

/// Whether an ETag looks like an MD5. Multipart ETags do not: they end in the part count.
pub fn is_md5(etag: &str) -> bool {
    etag.len() == 32 && etag.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(text: &[(&'static str, &'static str)]) -> HeaderMap {
        let header = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        text.iter().map(header).collect()
    }

    #[test]
    fn only_metadata_headers_are_copied() {
        let metadata = [("content-type", "text/plain"), ("x-amz-meta-owner", "ada")];
        let others = [("etag", "\"1\""), ("date", "today"), ("x-amz-version-id", "1"), ("server", "x")];
        assert_eq!(metadata_headers(&headers(&[&metadata[..], &others[..]].concat())), headers(&metadata));
    }

    /// The ETag is the MD5 of the empty string.
    #[test]
    fn content_md5_requires_plain_md5_etag() {
        let etag = ("etag", "\"d41d8cd98f00b204e9800998ecf8427e\"");
        assert_eq!(md5(&headers(&[etag])).unwrap(), "1B2M2Y8AsgTpgAmY7PhCfg==");
        for encryption in [
            ("x-amz-server-side-encryption", "aws:kms"),
            ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ] {
            assert_eq!(md5(&headers(&[etag, encryption])), None);
        }
        assert_eq!(md5(&headers(&[("etag", "\"d41d8cd98f00b204e9800998ecf8427e-1\"")])), None);
    }

    #[test]
    fn tags_are_incomplete_if_denied_but_not_if_unsupported() {
        let tags_for_status = |status: u16| {
            let status = http::StatusCode::from_u16(status).unwrap();
            readable_tags(Err(S3Error::Refused { status, code: String::new(), message: String::new() }))
        };
        assert_eq!(tags_for_status(403).unwrap(), (None, false));
        for status in [404, 405, 501] {
            assert_eq!(tags_for_status(status).unwrap(), (None, true), "{status}");
        }
        tags_for_status(503).unwrap_err();
        let tags = Some(HeaderValue::from_static("a=1"));
        assert_eq!(readable_tags(Ok(tags.clone())).unwrap(), (tags, true));
    }

    #[test]
    fn uniform_source_part_size_is_preserved() {
        const MIB: u64 = 1 << 20;
        assert_eq!(choose_part_size(20 * MIB, Some((3, 8 * MIB))), 8 * MIB);
        assert_eq!(choose_part_size(3, Some((1, 3))), 3);
        for first in [None, Some((4, 8 * MIB)), Some((20, MIB)), Some((1, 0))] {
            assert_eq!(choose_part_size(20 * MIB, first), part_bytes(20 * MIB), "{first:?}");
        }
    }
}
