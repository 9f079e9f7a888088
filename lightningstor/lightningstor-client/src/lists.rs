//! Lists of buckets, of objects and of versions, page by page.
//!
//! Keys are asked for in percent-encoding, because XML cannot write all of them.

use http::Method;
use lightningstor_sigv4::decode_value;

use crate::{S3, S3Error, request::Ask, xml::Element};

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// What it is called.
    pub name: String,
    /// As S3 writes times: `2026-12-18T05:20:54.000Z`
    pub created: String,
}

/// An object, a version of one, or its deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// What it is called.
    pub key: String,
    /// Only where versions are listed.
    pub version: Option<String>,
    /// Its length.
    pub bytes: u64,
    /// Without quotes.
    pub etag: String,
    /// As S3 writes times.
    pub modified: String,
    /// It is a delete marker.
    pub is_marker: bool,
    /// No other version of the key is newer.
    pub is_latest: bool,
}

/// A list of objects, or of versions, of each key the newest first.
#[derive(Debug)]
pub struct Pages<'a> {
    s3: &'a S3,
    bucket: &'a str,
    prefix: &'a str,
    has_versions: bool,
    /// `None` behind the last page.
    next: Option<Next>,
}

/// Where a list goes on: what the next request has in its query.
#[derive(Debug, Default, PartialEq, Eq)]
struct Next(Vec<(&'static str, String)>);

/// A part of a list.
#[derive(Debug, PartialEq, Eq)]
struct Page {
    listed: Vec<Listed>,
    next: Option<Next>,
}

impl Next {
    fn new(query: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        Self(query.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }
}

impl Page {
    fn read(told: &Element) -> Result<Self, S3Error> {
        let is_encoded = told.text_of("EncodingType") == "url";
        // A key that is no text cannot be asked for; it is shown as it came.
        let text = |text: &str| {
            Some(text).filter(|_| is_encoded).and_then(decode_value).unwrap_or_else(|| text.to_owned())
        };
        let listed = |entry: &Element| Listed {
            key: text(entry.text_of("Key")),
            version: Some(entry.text_of("VersionId").to_owned()).filter(|version| !version.is_empty()),
            bytes: entry.text_of("Size").parse().unwrap_or_default(),
            etag: entry.text_of("ETag").trim_matches('"').to_owned(),
            modified: entry.text_of("LastModified").to_owned(),
            is_marker: entry.name == "DeleteMarker",
            is_latest: entry.text_of("IsLatest") == "true",
        };
        let is_entry =
            |entry: &&Element| ["Contents", "Version", "DeleteMarker"].contains(&entry.name.as_str());
        let listed = told.children.iter().filter(is_entry).map(listed).collect();
        if told.text_of("IsTruncated") != "true" {
            return Ok(Self { listed, next: None });
        }
        let next = Next::new([
            ("continuation-token", told.text_of("NextContinuationToken").to_owned()),
            ("key-marker", text(told.text_of("NextKeyMarker"))),
            ("version-id-marker", told.text_of("NextVersionIdMarker").to_owned()),
        ]);
        if next.0.is_empty() {
            return Err(S3Error::Strange("a truncated listing has no continuation marker".to_owned()));
        }
        Ok(Self { listed, next: Some(next) })
    }
}

impl S3 {
    /// All buckets of the caller.
    ///
    /// # Errors
    /// Any.
    pub async fn buckets(&self) -> Result<Vec<Bucket>, S3Error> {
        let told = self.ask(&Ask::default(), "").await?.xml()?;
        let buckets = told.all("Buckets").flat_map(|buckets| buckets.all("Bucket"));
        let bucket = |bucket: &Element| Bucket {
            name: bucket.text_of("Name").to_owned(),
            created: bucket.text_of("CreationDate").to_owned(),
        };
        Ok(buckets.map(bucket).collect())
    }
}

impl<'a> Pages<'a> {
    /// All whose keys begin with `prefix`.
    pub fn new(s3: &'a S3, bucket: &'a str, prefix: &'a str, has_versions: bool) -> Self {
        Self { s3, bucket, prefix, has_versions, next: Some(Next::default()) }
    }

    /// Only what is behind this key. An empty one is before all.
    pub fn behind(self, key: &str) -> Self {
        let marker = if self.has_versions { "key-marker" } else { "start-after" };
        Self { next: Some(Next::new([(marker, key.to_owned())])), ..self }
    }

    /// Whether there is nothing more.
    pub fn is_at_end(&self) -> bool {
        self.next.is_none()
    }

    /// The next page, which may be empty; `None` at the end.
    ///
    /// # Errors
    /// Any.
    pub async fn next(&mut self) -> Result<Option<Vec<Listed>>, S3Error> {
        let Some(Next(next)) = &self.next else { return Ok(None) };
        let kind = if self.has_versions { ("versions", "") } else { ("list-type", "2") };
        let mut query = vec![kind, ("encoding-type", "url")];
        query.extend(Some(("prefix", self.prefix)).filter(|(_, prefix)| !prefix.is_empty()));
        query.extend(next.iter().map(|(name, value)| (*name, value.as_str())));
        let ask = Ask { method: Method::GET, bucket: self.bucket, query, ..Ask::default() };
        let page = Page::read(&self.s3.ask(&ask, "").await?.xml()?)?;
        self.next = page.next;
        Ok(Some(page.listed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(document: &str) -> Result<Page, S3Error> {
        Page::read(&Element::parse(document).unwrap())
    }

    #[test]
    fn keys_are_read_as_they_were_meant() {
        let page = page(
            "<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
             <NextContinuationToken>a+b=</NextContinuationToken>\
             <Contents><Key>a+b%2Bc/%01%C3%BC</Key><Size>5</Size><ETag>&quot;00&quot;</ETag>\
             <LastModified>2026-12-18T05:20:54.000Z</LastModified></Contents></ListBucketResult>",
        )
        .unwrap();
        let [listed] = &page.listed[..] else { panic!("{page:?}") };
        assert_eq!((listed.key.as_str(), listed.bytes, listed.etag.as_str()), ("a b+c/\u{1}\u{fc}", 5, "00"));
        assert_eq!(page.next, Some(Next(vec![("continuation-token", "a+b=".to_owned())])));
    }

    #[test]
    fn versions_and_deletions_are_told_apart() {
        let page = page(
            "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a%20b</NextKeyMarker>\
             <NextVersionIdMarker>null</NextVersionIdMarker>\
             <DeleteMarker><Key>a%20b</Key><VersionId>2</VersionId><IsLatest>true</IsLatest></DeleteMarker>\
             <Version><Key>a%20b</Key><VersionId>null</VersionId><IsLatest>false</IsLatest></Version>\
             </ListVersionsResult>",
        )
        .unwrap();
        let told =
            page.listed.iter().map(|listed| (listed.version.as_deref(), listed.is_marker, listed.is_latest));
        assert_eq!(told.collect::<Vec<_>>(), [(Some("2"), true, true), (Some("null"), false, false)]);
        // Nobody has said that the keys are encoded.
        assert_eq!(page.listed[0].key, "a%20b");
        let next = [("key-marker", "a%20b".to_owned()), ("version-id-marker", "null".to_owned())];
        assert_eq!(page.next, Some(Next(next.to_vec())));
    }

    #[test]
    fn list_that_cannot_go_on_is_no_end() {
        page("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>").unwrap_err();
        assert_eq!(page("<ListBucketResult/>").unwrap(), Page { listed: Vec::new(), next: None });
    }
}
