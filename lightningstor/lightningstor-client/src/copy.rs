//! Copies one object to an S3 service, for import and for replication. Its data is streamed, in the parts that it had, so that it
//! keeps its ETag.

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

use crate::{
    At, Data, Found, Meter, S3, S3Error,
    multipart::{self, Content, part_bytes, ranges},
    objects::MD5,
    patiently, text,
};

/// Asks LightningSTOR to keep this modification time (RFC 3339) for an upload.
pub const SOURCE_MODIFIED: &str = "x-amz-photon-source-modified";
/// Asks LightningSTOR to accept this version ID as an alias of the uploaded version.
pub const SOURCE_VERSION: &str = "x-amz-photon-source-version";
/// Smallest part, but for the last one.
const PART_BYTES_MIN: u64 = 5 << 20;

const OWN_PREFIX: &str = "x-amz-meta-";
const KEPT: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const TAGS: HeaderName = HeaderName::from_static("x-amz-tagging");
const TAGS_COUNT: &str = "x-amz-tagging-count";

/// The result of reading from a [`Source`].
pub type Read<'a, T> = BoxFuture<'a, Result<T, S3Error>>;

/// An object to copy. The methods are those of [`S3`] and [`Content`] with the same names.
pub trait Source: Sync {
    /// Its response headers and size.
    fn head(&self) -> Read<'_, (HeaderMap, u64)>;

    /// Its tags, URL-encoded.
    fn tags(&self) -> Read<'_, Option<HeaderValue>>;

    /// The number of its parts, and the size of the first.
    fn first_part(&self) -> Read<'_, Option<(u64, u64)>>;

    /// Its data, if it still has this ETag.
    fn open<'a>(&'a self, range: Option<Range<u64>>, etag: Option<&'a str>) -> Read<'a, Found>;

    /// The MD5 of a range.
    fn md5(&self, _range: Range<u64>) -> Read<'_, Option<[u8; 16]>> {
        Box::pin(async { Ok(None) })
    }
}

impl Source for (&S3, At<'_>) {
    fn head(&self) -> Read<'_, (HeaderMap, u64)> {
        Box::pin(self.0.head(self.1))
    }

    fn tags(&self) -> Read<'_, Option<HeaderValue>> {
        Box::pin(self.0.tags(self.1))
    }

    fn first_part(&self) -> Read<'_, Option<(u64, u64)>> {
        Box::pin(self.0.first_part(self.1))
    }

    fn open<'a>(&'a self, range: Option<Range<u64>>, etag: Option<&'a str>) -> Read<'a, Found> {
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

/// Copies an object in one request, which gets the `extra` headers too.
///
/// # Errors
/// Any, of either side.
pub async fn whole(
    from: &dyn Source,
    to: &S3,
    at: At<'_>,
    extra: &HeaderMap,
    meter: &Meter,
) -> Result<(), S3Error> {
    // An ETag that is no MD5 can look like one. Damage is not the same twice, so that decides.
    let doubts = AtomicU8::new(0);
    patiently(|| async {
        let found = from.open(None, None).await?;
        let mut headers = kept(&found.headers);
        headers.extend(extra.clone());
        if found.headers.contains_key(TAGS_COUNT) {
            headers.extend(from.tags().await?.map(|tags| (TAGS, tags)));
        }
        let md5 = md5(&found.headers).filter(|_| doubts.load(Ordering::Relaxed) < 2);
        let is_checked = md5.is_some();
        headers.extend(md5.map(|md5| (MD5, md5)));
        let (data, attempt) = meter.count(found.data);
        let stored = to.put(at, headers, found.bytes, data).await;
        stored.map_err(|error| {
            attempt.undo();
            if is_checked && error.code() == "BadDigest" {
                doubts.fetch_add(1, Ordering::Relaxed);
                return S3Error::Changed;
            }
            error
        })
    })
    .await
}

/// Copies an object with a multipart upload. Returns false if its tags could not be read.
///
/// # Errors
/// Any, of either side.
pub async fn by_parts(
    from: &dyn Source,
    to: &S3,
    at: At<'_>,
    extra: &HeaderMap,
    meter: &Meter,
) -> Result<bool, S3Error> {
    let (head, bytes) = from.head().await?;
    let mut headers = kept(&head);
    headers.extend(extra.clone());
    // A server may count tags only for who reads the object.
    let (tags, has_all_tags) = readable(from.tags().await)?;
    headers.extend(tags.map(|tags| (TAGS, tags)));
    let first = match from.first_part().await {
        Err(error) if error.is_passing() => return Err(error),
        first => first.ok().flatten(),
    };
    let etag = text(&head, "etag");
    let parts: Vec<_> = ranges(bytes, part_bytes_of(bytes, first))
        .map(|range| Ok(SourcePart { from, etag, range }))
        .collect();
    multipart::upload(to, at, headers, stream::iter(parts), meter).await?;
    Ok(has_all_tags)
}

/// The tags that a server tells, and whether these are all. It may keep them to itself, and some servers have none of any object.
fn readable(tags: Result<Option<HeaderValue>, S3Error>) -> Result<(Option<HeaderValue>, bool), S3Error> {
    match tags {
        Ok(tags) => Ok((tags, true)),
        Err(error) if error.is_passing() => Err(error),
        Err(error) => Ok((None, error.is_unknown() || error.is_missing())),
    }
}

/// How many bytes a part has. `first` is how many parts the source has, and the length of the first; nearly always, the others
/// are as long.
fn part_bytes_of(bytes: u64, first: Option<(u64, u64)>) -> u64 {
    let is_even = |&(count, length): &(u64, u64)| {
        let is_allowed = count == 1 || length >= PART_BYTES_MIN;
        length > 0 && is_allowed && bytes.div_ceil(length) == count
    };
    first.filter(is_even).map_or_else(|| part_bytes(bytes), |(_, length)| length)
}

/// The headers of an object that are its own.
pub fn kept(headers: &HeaderMap) -> HeaderMap {
    let is_kept = |name: &HeaderName| KEPT.contains(name) || name.as_str().starts_with(OWN_PREFIX);
    let kept = headers.iter().filter(|(name, _)| is_kept(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// The MD5 of an object's data, as the header has it by which the server compares it. An encrypted object's ETag is another one.
pub fn md5(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_sealed = text(headers, "x-amz-server-side-encryption")
        .is_some_and(|kind| kind.starts_with("aws:"))
        || headers.contains_key("x-amz-server-side-encryption-customer-algorithm");
    let etag = text(headers, "etag")?.trim_matches('"');
    let digits = Some(etag).filter(|etag| is_md5(etag) && !is_sealed)?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    HeaderValue::try_from(STANDARD.encode(bytes?)).ok()
}

/// Whether an ETag looks like the MD5 of the data. Those of objects that came in parts end with how many these were.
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
    fn only_what_is_the_objects_own_goes_with_it() {
        let own = [("content-type", "text/plain"), ("x-amz-meta-owner", "ada")];
        let others = [("etag", "\"1\""), ("date", "today"), ("x-amz-version-id", "1"), ("server", "x")];
        assert_eq!(kept(&headers(&[&own[..], &others[..]].concat())), headers(&own));
    }

    /// The MD5 of nothing.
    #[test]
    fn etag_is_compared_where_it_is_a_hash_of_the_data() {
        let etag = ("etag", "\"d41d8cd98f00b204e9800998ecf8427e\"");
        assert_eq!(md5(&headers(&[etag])).unwrap(), "1B2M2Y8AsgTpgAmY7PhCfg==");
        for sealed in [
            ("x-amz-server-side-encryption", "aws:kms"),
            ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ] {
            assert_eq!(md5(&headers(&[etag, sealed])), None);
        }
        assert_eq!(md5(&headers(&[("etag", "\"d41d8cd98f00b204e9800998ecf8427e-1\"")])), None);
    }

    #[test]
    fn tags_that_nobody_may_read_are_missed_and_those_that_nobody_has_are_not() {
        let told = |status: u16| {
            let status = http::StatusCode::from_u16(status).unwrap();
            readable(Err(S3Error::Refused { status, code: String::new(), message: String::new() }))
        };
        assert_eq!(told(403).unwrap(), (None, false));
        for nothing in [404, 405, 501] {
            assert_eq!(told(nothing).unwrap(), (None, true), "{nothing}");
        }
        told(503).unwrap_err();
        let tags = Some(HeaderValue::from_static("a=1"));
        assert_eq!(readable(Ok(tags.clone())).unwrap(), (tags, true));
    }

    #[test]
    fn object_keeps_its_parts_where_they_can_be_told() {
        const MIB: u64 = 1 << 20;
        assert_eq!(part_bytes_of(20 * MIB, Some((3, 8 * MIB))), 8 * MIB);
        assert_eq!(part_bytes_of(3, Some((1, 3))), 3);
        for first in [None, Some((4, 8 * MIB)), Some((20, MIB)), Some((1, 0))] {
            assert_eq!(part_bytes_of(20 * MIB, first), part_bytes(20 * MIB), "{first:?}");
        }
    }
}
