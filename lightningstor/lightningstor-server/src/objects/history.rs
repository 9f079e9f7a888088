//! Pages of all versions of a bucket's objects.
//!
//! What is there now and what was there before are in two ranges of the store. Both are read side by side: first by keys, and of one
//! key the newest first.

use std::collections::VecDeque;

use bytes::Bytes;
use metadata_store::{MetadataStore as _, Scan, StoreError, prefix_end};

use super::{ObjectError, Objects, folded};
use crate::{
    catalog::Bucket,
    metadata::{
        head::{LISTED_BYTES_MAX, Listed, VersionId},
        keys,
    },
};

/// What is listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// The prefix of all keys.
    pub(crate) prefix: String,
    /// Delimiter: keys that contain it behind the prefix are listed as one common prefix, which ends with it.
    pub(crate) delimiter: Option<String>,
    /// Begins behind this key, or, with a version, behind that version of it.
    pub(crate) behind: Option<(String, Option<VersionId>)>,
    /// Most versions and common prefixes of a page.
    pub(crate) limit: usize,
}

/// A page.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct HistoryPage {
    /// Keys with a version each, and whether it is the newest one.
    pub(crate) versions: Vec<(String, Listed, bool)>,
    /// Common prefixes.
    pub(crate) prefixes: Vec<String>,
    /// The last version or common prefix, if there are more.
    pub(crate) last: Option<(String, Option<VersionId>)>,
}

/// One of the two ranges.
struct Range<'a> {
    objects: &'a Objects,
    /// Of the store, with the bucket.
    folder: String,
    key_of: fn(&str) -> String,
    scan: Scan,
    read: VecDeque<(String, Listed)>,
    is_at_end: bool,
}

impl Range<'_> {
    /// The next version, which stays there.
    async fn peek(&mut self) -> Result<Option<&(String, Listed)>, ObjectError> {
        while self.read.is_empty() && !self.is_at_end {
            let page = self.objects.store.page(&self.scan, None).await?;
            for record in &page.records {
                let key = (self.key_of)(record.key.get(self.folder.len()..).unwrap_or_default());
                self.read.push_back((key, Listed::decode_from(&record.value).map_err(StoreError::from)?));
            }
            match page.next {
                Some(next) => self.scan.from = Bytes::copy_from_slice(next.start()),
                None => self.is_at_end = true,
            }
        }
        Ok(self.read.front())
    }

    /// Passes over all keys that begin so; `from` is the first place behind them.
    fn skip(&mut self, beginning: &str, from: Vec<u8>) {
        self.read.retain(|(key, _)| !key.starts_with(beginning));
        if self.read.is_empty() {
            self.scan.from = self.scan.from.clone().max(from.into());
        }
    }
}

/// The first place behind all that begins so. In a folder there is one.
pub(super) fn behind_all(folder: &str, beginning: &str) -> Vec<u8> {
    prefix_end(format!("{folder}{beginning}").as_bytes()).unwrap_or_default()
}

impl Objects {
    /// A page of all versions of a bucket's objects.
    pub(crate) async fn history(
        &self,
        bucket: &Bucket,
        history: &History,
    ) -> Result<HistoryPage, ObjectError> {
        let id = bucket.record.id;
        let (live, old) = (keys::objects(id), keys::versions(id));
        let (from_live, from_old) = match &history.behind {
            None => (Vec::new(), Vec::new()),
            Some((key, None)) => match folded(key, &history.prefix, history.delimiter.as_deref()) {
                Some(told) => (behind_all(&live, told), behind_all(&old, &keys::escaped(told))),
                None => {
                    let old = format!("{old}{}\0\u{1}", keys::escaped(key));
                    (format!("{live}{key}\0").into(), old.into())
                }
            },
            Some((key, Some(version))) => {
                let behind = match version {
                    VersionId::Numbered { turn, .. } => Some(*turn),
                    VersionId::Imported(_) => return Err(ObjectError::InvalidVersion),
                    VersionId::Null => {
                        self.null_version(bucket, key).await?.map(|(_, (_, head))| head.listed.turn)
                    }
                };
                // What is there now comes before all that was.
                let old = behind
                    .map_or_else(|| keys::versions_of(id, key), |turn| keys::version(id, key, turn) + "\0");
                (format!("{live}{key}\0").into(), old.into())
            }
        };
        let range = |folder: &str, begins: String, from: Vec<u8>, key_of| {
            let scan = Scan {
                begins,
                from: from.into(),
                limit: history.limit.clamp(1, 1_000),
                value_bytes_max: Some(LISTED_BYTES_MAX),
                ..Scan::under(folder)
            };
            Range {
                objects: self,
                folder: folder.to_owned(),
                key_of,
                scan,
                read: VecDeque::new(),
                is_at_end: false,
            }
        };
        let mut now = range(&live, history.prefix.clone(), from_live, str::to_owned);
        let mut before = range(&old, keys::escaped(&history.prefix), from_old, keys::key_of_version);
        let mut page = HistoryPage::default();
        // A version that stands behind another one of its key is not the newest.
        let mut told =
            history.behind.as_ref().filter(|(_, version)| version.is_some()).map(|(key, _)| key.clone());
        while page.versions.len() + page.prefixes.len() < history.limit {
            let is_now = match (now.peek().await?, before.peek().await?) {
                (None, None) => return Ok(page),
                (Some((one, _)), Some((other, _))) => one <= other,
                (one, _) => one.is_some(),
            };
            let range = if is_now { &mut now } else { &mut before };
            let Some((key, listed)) = range.read.pop_front() else { return Ok(page) };
            if let Some(beginning) = folded(&key, &history.prefix, history.delimiter.as_deref()) {
                now.skip(beginning, behind_all(&live, beginning));
                before.skip(beginning, behind_all(&old, &keys::escaped(beginning)));
                page.last = Some((beginning.to_owned(), None));
                page.prefixes.push(beginning.to_owned());
                continue;
            }
            let is_newest = told.as_ref() != Some(&key);
            page.last = Some((key.clone(), Some(listed.version())));
            told = Some(key.clone());
            page.versions.push((key, listed, is_newest));
        }
        if now.peek().await?.is_none() && before.peek().await?.is_none() {
            page.last = None;
        }
        Ok(page)
    }
}
