//! Lists multipart uploads in progress.

use metadata_store::{MetadataStore as _, Scan};
use uuid::Uuid;

use super::{ObjectError, Objects, Upload, common_prefix, version_listing::key_after_prefix};
use crate::{catalog::Bucket, metadata::keys};

/// The parameters of a multipart upload listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UploadQuery {
    /// Lists only keys with this prefix.
    pub(crate) prefix: String,
    /// Keys that contain the delimiter after the prefix are grouped into a common prefix.
    pub(crate) delimiter: Option<String>,
    /// Starts after all uploads of this key, or after the one with the given ID.
    pub(crate) start_after: Option<(String, Option<Uuid>)>,
    /// The maximum number of uploads and common prefixes per page.
    pub(crate) limit: usize,
}

/// One page of an upload listing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UploadPage {
    pub(crate) uploads: Vec<Upload>,
    /// Common prefixes.
    pub(crate) prefixes: Vec<String>,
    /// The last upload or common prefix, if there are more.
    pub(crate) last: Option<(String, Option<Uuid>)>,
}

impl UploadQuery {
    /// The first key of the store that may be listed.
    fn start_key(&self, bucket: Uuid) -> Vec<u8> {
        let Some((key, id)) = &self.start_after else { return Vec::new() };
        let store_prefix = keys::uploads(bucket);
        match (common_prefix(key, &self.prefix, self.delimiter.as_deref()), id) {
            (Some(prefix), _) => key_after_prefix(&store_prefix, &keys::escape(prefix)),
            (None, Some(id)) => format!("{}\0", keys::upload(bucket, key, *id)).into(),
            // This sorts after every upload of the key, and before any longer key.
            (None, None) => format!("{store_prefix}{}\0\u{1}", keys::escape(key)).into(),
        }
    }
}

impl Objects {
    /// Lists one page of a bucket's uploads, in key order.
    pub(crate) async fn list_uploads(
        &self,
        bucket: &Bucket,
        query: &UploadQuery,
    ) -> Result<UploadPage, ObjectError> {
        let store_prefix = keys::uploads(bucket.record.id);
        let mut scan = Scan {
            begins: keys::escape(&query.prefix),
            from: query.start_key(bucket.record.id).into(),
            ..Scan::under(&*store_prefix)
        };
        let mut page = UploadPage::default();
        if query.limit == 0 {
            return Ok(page);
        }
        loop {
            let store_page = self.store.page(&scan, None).await?;
            for record in &store_page.records {
                let upload = Upload::from_record(record)?;
                let key = &upload.record.key;
                if page.prefixes.last().is_some_and(|prefix| key.starts_with(prefix)) {
                    continue;
                }
                if page.uploads.len() + page.prefixes.len() == query.limit {
                    return Ok(page);
                }
                if let Some(prefix) = common_prefix(key, &query.prefix, query.delimiter.as_deref()) {
                    page.last = Some((prefix.to_owned(), None));
                    page.prefixes.push(prefix.to_owned());
                } else {
                    page.last = Some((key.clone(), Some(upload.id)));
                    page.uploads.push(upload);
                }
            }
            let Some(next) = store_page.next else {
                page.last = None;
                return Ok(page);
            };
            // Skip the remaining uploads under the last common prefix.
            let prefix_end =
                page.prefixes.last().map(|prefix| key_after_prefix(&store_prefix, &keys::escape(prefix)));
            scan.from = next.start().to_vec().max(prefix_end.unwrap_or_default()).into();
        }
    }
}
