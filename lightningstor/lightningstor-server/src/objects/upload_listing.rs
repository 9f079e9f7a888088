//! Lists multipart uploads in progress.

use metadata_store::{MetadataStore as _, Scan};
use uuid::Uuid;

use super::{ObjectError, Objects, Upload, folded, history::behind_all};
use crate::{catalog::Bucket, metadata::keys};

/// What is listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PendingUpload {
    /// The prefix of all keys.
    pub(crate) prefix: String,
    /// Delimiter: keys that contain it behind the prefix are listed as one common prefix, which ends with it.
    pub(crate) delimiter: Option<String>,
    /// Begins behind all uploads for this key, or, with an id, behind that one of them.
    pub(crate) behind: Option<(String, Option<Uuid>)>,
    /// Most uploads and common prefixes of a page.
    pub(crate) limit: usize,
}

/// A page.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UploadPage {
    pub(crate) uploads: Vec<Upload>,
    /// Common prefixes.
    pub(crate) prefixes: Vec<String>,
    /// The last upload or common prefix, if there are more.
    pub(crate) last: Option<(String, Option<Uuid>)>,
}

impl PendingUpload {
    /// The first key of the store that may be listed.
    fn from(&self, bucket: Uuid) -> Vec<u8> {
        let Some((key, id)) = &self.behind else { return Vec::new() };
        let folder = keys::uploads(bucket);
        match (folded(key, &self.prefix, self.delimiter.as_deref()), id) {
            (Some(told), _) => behind_all(&folder, &keys::escaped(told)),
            (None, Some(id)) => format!("{}\0", keys::upload(bucket, key, *id)).into(),
            // All uploads for the key are behind its own end, and before anything that it goes on with.
            (None, None) => format!("{folder}{}\0\u{1}", keys::escaped(key)).into(),
        }
    }
}

impl Objects {
    /// A page of a bucket's uploads, in the order of their keys.
    pub(crate) async fn begun(
        &self,
        bucket: &Bucket,
        wanted: &PendingUpload,
    ) -> Result<UploadPage, ObjectError> {
        let folder = keys::uploads(bucket.record.id);
        let mut scan = Scan {
            begins: keys::escaped(&wanted.prefix),
            from: wanted.from(bucket.record.id).into(),
            ..Scan::under(&*folder)
        };
        let mut page = UploadPage::default();
        if wanted.limit == 0 {
            return Ok(page);
        }
        loop {
            let found = self.store.page(&scan, None).await?;
            for record in &found.records {
                let upload = Upload::read(record)?;
                let key = &upload.record.key;
                if page.prefixes.last().is_some_and(|told| key.starts_with(told)) {
                    continue;
                }
                if page.uploads.len() + page.prefixes.len() == wanted.limit {
                    return Ok(page);
                }
                if let Some(told) = folded(key, &wanted.prefix, wanted.delimiter.as_deref()) {
                    page.last = Some((told.to_owned(), None));
                    page.prefixes.push(told.to_owned());
                } else {
                    page.last = Some((key.clone(), Some(upload.id)));
                    page.uploads.push(upload);
                }
            }
            let Some(next) = found.next else {
                page.last = None;
                return Ok(page);
            };
            // Nothing more is read of what was told together.
            let told = page.prefixes.last().map(|told| behind_all(&folder, &keys::escaped(told)));
            scan.from = next.start().to_vec().max(told.unwrap_or_default()).into();
        }
    }
}
