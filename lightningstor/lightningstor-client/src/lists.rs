//! Paginated listings of buckets, objects and versions.
//!
//! Keys are requested percent-encoded, because XML cannot represent every character.

use http::Method;
use lightningstor_sigv4::decode_value;

use crate::{S3, S3Error, request::RequestSpec, xml::Element};

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The bucket name.
    pub name: String,
    /// The creation time, such as `2026-12-18T05:20:54.000Z`.
    pub created: String,
}

/// A listing entry: an object, a version or a delete marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The object key.
    pub key: String,
    /// The version ID. Set only in version listings.
    pub version: Option<String>,
    /// The object size.
    pub bytes: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// The modification time in RFC 3339 format.
    pub modified: String,
    /// Whether the entry is a delete marker.
    pub is_marker: bool,
    /// Whether this is the key's newest version.
    pub is_latest: bool,
}

/// A paginated listing of objects or versions. Each key's versions are listed newest first.
#[derive(Debug)]
pub struct Pages<'a> {
    s3: &'a S3,
    bucket: &'a str,
    prefix: &'a str,
    has_versions: bool,
    /// `None` after the last page.
    next: Option<Continuation>,
}

/// The query parameters that request the next page.
#[derive(Debug, Default, PartialEq, Eq)]
struct Continuation(Vec<(&'static str, String)>);

#[derive(Debug, PartialEq, Eq)]
struct Page {
    entries: Vec<Listed>,
    next: Option<Continuation>,
}

impl Continuation {
    fn new(query: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        Self(query.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }
}

impl Page {
    fn read(document: &Element) -> Result<Self, S3Error> {
        let is_encoded = document.child_text("EncodingType") == "url";
        // A key that is not valid UTF-8 cannot be requested, so it is left encoded.
        let text =
            |text: &str| is_encoded.then_some(text).and_then(decode_value).unwrap_or_else(|| text.to_owned());
        let parse_entry = |entry: &Element| Listed {
            key: text(entry.child_text("Key")),
            version: Some(entry.child_text("VersionId").to_owned()).filter(|version| !version.is_empty()),
            bytes: entry.child_text("Size").parse().unwrap_or_default(),
            etag: entry.child_text("ETag").trim_matches('"').to_owned(),
            modified: entry.child_text("LastModified").to_owned(),
            is_marker: entry.name == "DeleteMarker",
            is_latest: entry.child_text("IsLatest") == "true",
        };
        let is_entry =
            |entry: &&Element| ["Contents", "Version", "DeleteMarker"].contains(&entry.name.as_str());
        let entries = document.children.iter().filter(is_entry).map(parse_entry).collect();
        if document.child_text("IsTruncated") != "true" {
            return Ok(Self { entries, next: None });
        }
        let next = Continuation::new([
            ("continuation-token", document.child_text("NextContinuationToken").to_owned()),
            ("key-marker", text(document.child_text("NextKeyMarker"))),
            ("version-id-marker", document.child_text("NextVersionIdMarker").to_owned()),
        ]);
        if next.0.is_empty() {
            return Err(S3Error::Strange("a truncated listing has no continuation marker".to_owned()));
        }
        Ok(Self { entries, next: Some(next) })
    }
}

impl S3 {
    /// Lists the caller's buckets.
    pub async fn buckets(&self) -> Result<Vec<Bucket>, S3Error> {
        let document = self.send_with_retry(&RequestSpec::default(), "").await?.xml()?;
        let buckets = document.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket"));
        let bucket = |bucket: &Element| Bucket {
            name: bucket.child_text("Name").to_owned(),
            created: bucket.child_text("CreationDate").to_owned(),
        };
        Ok(buckets.map(bucket).collect())
    }
}

impl<'a> Pages<'a> {
    /// Lists the keys that start with `prefix`.
    pub fn new(s3: &'a S3, bucket: &'a str, prefix: &'a str, has_versions: bool) -> Self {
        Self { s3, bucket, prefix, has_versions, next: Some(Continuation::default()) }
    }

    /// Starts the listing after `key`, or at the beginning if `key` is empty.
    pub fn start_after(self, key: &str) -> Self {
        let marker = if self.has_versions { "key-marker" } else { "start-after" };
        Self { next: Some(Continuation::new([(marker, key.to_owned())])), ..self }
    }

    /// Whether the last page has been fetched.
    pub fn is_at_end(&self) -> bool {
        self.next.is_none()
    }

    /// Fetches the next page, which may be empty. Returns `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Listed>>, S3Error> {
        let Some(Continuation(next)) = &self.next else { return Ok(None) };
        let kind = if self.has_versions { ("versions", "") } else { ("list-type", "2") };
        let mut query = vec![kind, ("encoding-type", "url")];
        query.extend(Some(("prefix", self.prefix)).filter(|(_, prefix)| !prefix.is_empty()));
        query.extend(next.iter().map(|(name, value)| (*name, value.as_str())));
        let spec = RequestSpec { method: Method::GET, bucket: self.bucket, query, ..RequestSpec::default() };
        let response = self.s3.send_with_retry(&spec, "").await?;
        let page = Page::read(&response.xml()?)?;
        self.next = page.next;
        Ok(Some(page.entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(document: &str) -> Result<Page, S3Error> {
        Page::read(&Element::parse(document).unwrap())
    }

    #[test]
    fn url_encoded_keys_are_decoded() {
        let page = page(
            "<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
             <NextContinuationToken>a+b=</NextContinuationToken>\
             <Contents><Key>a+b%2Bc/%01%C3%BC</Key><Size>5</Size><ETag>&quot;00&quot;</ETag>\
             <LastModified>2026-12-18T05:20:54.000Z</LastModified></Contents></ListBucketResult>",
        )
        .unwrap();
        let [entry] = &page.entries[..] else { panic!("{page:?}") };
        assert_eq!((entry.key.as_str(), entry.bytes, entry.etag.as_str()), ("a b+c/\u{1}\u{fc}", 5, "00"));
        assert_eq!(page.next, Some(Continuation(vec![("continuation-token", "a+b=".to_owned())])));
    }

    #[test]
    fn parses_versions_and_delete_markers() {
        let page = page(
            "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a%20b</NextKeyMarker>\
             <NextVersionIdMarker>null</NextVersionIdMarker>\
             <DeleteMarker><Key>a%20b</Key><VersionId>2</VersionId><IsLatest>true</IsLatest></DeleteMarker>\
             <Version><Key>a%20b</Key><VersionId>null</VersionId><IsLatest>false</IsLatest></Version>\
             </ListVersionsResult>",
        )
        .unwrap();
        let versions =
            page.entries.iter().map(|entry| (entry.version.as_deref(), entry.is_marker, entry.is_latest));
        assert_eq!(versions.collect::<Vec<_>>(), [(Some("2"), true, true), (Some("null"), false, false)]);
        // Without `EncodingType`, keys are not decoded.
        assert_eq!(page.entries[0].key, "a%20b");
        let next = [("key-marker", "a%20b".to_owned()), ("version-id-marker", "null".to_owned())];
        assert_eq!(page.next, Some(Continuation(next.to_vec())));
    }

    #[test]
    fn truncated_listing_without_marker_is_an_error() {
        page("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>").unwrap_err();
        assert_eq!(page("<ListBucketResult/>").unwrap(), Page { entries: Vec::new(), next: None });
    }
}
