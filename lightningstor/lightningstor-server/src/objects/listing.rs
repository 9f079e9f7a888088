//! Lists a bucket's current objects.

use bytes::Bytes;
use metadata_store::{MetadataStore as _, Scan, StoreError, prefix_end};

use super::{ObjectError, Objects};
use crate::{
    catalog::Bucket,
    metadata::{
        head::{HeadSummary, SUMMARY_BYTES_MAX},
        keys,
    },
};

/// The parameters of an object listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Lists only keys with this prefix.
    pub(crate) prefix: String,
    /// Keys that contain the delimiter after the prefix are grouped into a common prefix.
    pub(crate) delimiter: Option<String>,
    pub(crate) start: Start,
    /// The maximum number of keys and common prefixes per page. At least 1.
    pub(crate) limit: usize,
}

/// Where a listing starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Start {
    #[default]
    First,
    /// After this key, and after all keys that share its common prefix.
    After(String),
    /// Where the previous page ended.
    Next(Bytes),
}

/// One page of an object listing.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ListingPage {
    pub(crate) objects: Vec<(String, HeadSummary)>,
    /// Common prefixes.
    pub(crate) prefixes: Vec<String>,
    /// The start of the next page, or `None` on the last page.
    pub(crate) next: Option<Bytes>,
}

impl Listing {
    /// The first key of the bucket that may be listed.
    fn start_key(&self) -> Vec<u8> {
        match &self.start {
            Start::First => Vec::new(),
            Start::Next(next) => next.to_vec(),
            Start::After(key) => match common_prefix(key, &self.prefix, self.delimiter.as_deref()) {
                Some(prefix) => prefix_end(prefix.as_bytes()).unwrap_or_default(),
                None => [key.as_bytes(), &[0]].concat(),
            },
        }
    }
}

/// Returns the common prefix that a key is grouped under, if any.
pub(crate) fn common_prefix<'a>(key: &'a str, prefix: &str, delimiter: Option<&str>) -> Option<&'a str> {
    let delimiter = delimiter?;
    let index = key.strip_prefix(prefix)?.find(delimiter)?;
    key.get(..prefix.len() + index + delimiter.len())
}

impl Objects {
    /// Lists one page of a bucket's current objects.
    pub(crate) async fn list(&self, bucket: &Bucket, listing: &Listing) -> Result<ListingPage, ObjectError> {
        let store_prefix = keys::objects(bucket.record.id);
        let scan = Scan {
            begins: listing.prefix.clone(),
            from: [store_prefix.as_bytes(), &listing.start_key()].concat().into(),
            limit: listing.limit,
            value_bytes_max: Some(SUMMARY_BYTES_MAX),
            delimiter: listing.delimiter.clone(),
            ..Scan::under(&*store_prefix)
        };
        let page = self.store.page(&scan, None).await?;
        let key = |full: &str| full.get(store_prefix.len()..).unwrap_or_default().to_owned();
        let mut objects = Vec::with_capacity(page.records.len());
        for record in &page.records {
            let summary = HeadSummary::decode_from(&record.value);
            objects.push((key(&record.key), summary.map_err(StoreError::from)?));
        }
        let prefixes = page.folded.iter().map(|prefix| key(prefix)).collect();
        let next =
            page.next.and_then(|next| next.start().get(store_prefix.len()..).map(Bytes::copy_from_slice));
        Ok(ListingPage { objects, prefixes, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_resumes_after_common_prefix() {
        let listing = |delimiter: Option<&str>, start_after: &str| Listing {
            prefix: "a/".to_owned(),
            delimiter: delimiter.map(str::to_owned),
            start: Start::After(start_after.to_owned()),
            limit: 1,
        };
        for (delimiter, start_after, from) in [
            (None, "a/b/c", "a/b/c\0"),
            (Some("/"), "a/b/c", "a/b0"),
            (Some("/"), "a/b/", "a/b0"),
            (Some("/"), "a/b", "a/b\0"),
            (Some("/"), "b/c", "b/c\0"),
        ] {
            assert_eq!(listing(delimiter, start_after).start_key(), from.as_bytes(), "{start_after}");
        }
    }
}
