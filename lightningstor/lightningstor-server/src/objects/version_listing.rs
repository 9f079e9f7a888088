//! Lists the versions of a bucket's objects.
//!
//! Current objects and noncurrent versions occupy two key ranges in the store. The listing merges them by
//! key, newest version first. A page reads both at one revision.

use std::collections::VecDeque;

use bytes::Bytes;
use metadata_store::{Scan, StoreError, prefix_end};

use super::{ObjectError, Objects, common_prefix, snapshot::Snapshot};
use crate::{
    catalog::Bucket,
    metadata::{
        head::{HeadSummary, SUMMARY_BYTES_MAX, VersionId},
        keys,
    },
};

/// The parameters of a version listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VersionQuery {
    /// Lists only keys with this prefix.
    pub(crate) prefix: String,
    /// Keys that contain the delimiter after the prefix are grouped into a common prefix.
    pub(crate) delimiter: Option<String>,
    /// Starts after this key, or after the given version of it.
    pub(crate) start_after: Option<(String, Option<VersionId>)>,
    /// The maximum number of versions and common prefixes per page.
    pub(crate) limit: usize,
}

/// One page of a version listing.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct VersionPage {
    /// Each entry's key and summary, and whether it is the key's latest version.
    pub(crate) versions: Vec<(String, HeadSummary, bool)>,
    /// Common prefixes.
    pub(crate) prefixes: Vec<String>,
    /// The last version or common prefix, if there are more.
    pub(crate) last: Option<(String, Option<VersionId>)>,
}

/// A cursor over one of the two key ranges.
struct RangeCursor {
    /// The range's prefix in the store, including the bucket ID.
    store_prefix: String,
    parse_key: fn(&str) -> String,
    scan: Scan,
    buffer: VecDeque<(String, HeadSummary)>,
    is_at_end: bool,
}

impl RangeCursor {
    /// Returns the next version without consuming it.
    async fn peek(
        &mut self,
        snapshot: &mut Snapshot<'_>,
    ) -> Result<Option<&(String, HeadSummary)>, ObjectError> {
        while self.buffer.is_empty() && !self.is_at_end {
            let page = snapshot.page(&self.scan).await?;
            for record in &page.records {
                let key = (self.parse_key)(record.key.get(self.store_prefix.len()..).unwrap_or_default());
                self.buffer
                    .push_back((key, HeadSummary::decode_from(&record.value).map_err(StoreError::from)?));
            }
            match page.next {
                Some(next) => self.scan.from = Bytes::copy_from_slice(next.start()),
                None => self.is_at_end = true,
            }
        }
        Ok(self.buffer.front())
    }

    /// Skips all keys with `prefix`. `from` is the first store key after them.
    fn skip(&mut self, prefix: &str, from: Vec<u8>) {
        self.buffer.retain(|(key, _)| !key.starts_with(prefix));
        if self.buffer.is_empty() {
            self.scan.from = self.scan.from.clone().max(from.into());
        }
    }
}

/// Returns the first store key after all that start with `prefix`. One always exists under `store_prefix`.
pub(super) fn key_after_prefix(store_prefix: &str, prefix: &str) -> Vec<u8> {
    prefix_end(format!("{store_prefix}{prefix}").as_bytes()).unwrap_or_default()
}

impl Objects {
    /// Lists one page of a bucket's object versions.
    pub(crate) async fn list_versions(
        &self,
        bucket: &Bucket,
        query: &VersionQuery,
    ) -> Result<VersionPage, ObjectError> {
        let id = bucket.record.id;
        let current_prefix = keys::objects(id);
        let noncurrent_prefix = keys::versions(id);
        let snapshot = &mut Snapshot::new(&self.store);
        let mut marker_sequence = None;
        let (current_start, noncurrent_start) = match &query.start_after {
            None => (Vec::new(), Vec::new()),
            Some((key, None)) => match common_prefix(key, &query.prefix, query.delimiter.as_deref()) {
                Some(common_prefix) => (
                    key_after_prefix(&current_prefix, common_prefix),
                    key_after_prefix(&noncurrent_prefix, &keys::escape(common_prefix)),
                ),
                None => {
                    let start = format!("{noncurrent_prefix}{}\0\u{1}", keys::escape(key));
                    (format!("{current_prefix}{key}\0").into(), start.into())
                }
            },
            Some((key, Some(version))) => {
                marker_sequence = match version {
                    VersionId::Numbered { sequence, .. } => Some(*sequence),
                    VersionId::Imported(_) => return Err(ObjectError::InvalidVersion),
                    VersionId::Null => snapshot.null_sequence(id, key).await?,
                };
                let start = marker_sequence.map_or_else(
                    || keys::versions_of(id, key),
                    |sequence| keys::version(id, key, sequence) + "\0",
                );
                (format!("{current_prefix}{key}").into(), start.into())
            }
        };
        let cursor = |store_prefix: &str, begins: String, from: Vec<u8>, parse_key| {
            let scan = Scan {
                begins,
                from: from.into(),
                limit: query.limit.clamp(1, 1_000),
                value_bytes_max: Some(SUMMARY_BYTES_MAX),
                ..Scan::under(store_prefix)
            };
            RangeCursor {
                store_prefix: store_prefix.to_owned(),
                parse_key,
                scan,
                buffer: VecDeque::new(),
                is_at_end: false,
            }
        };
        let mut current = cursor(&current_prefix, query.prefix.clone(), current_start, str::to_owned);
        let mut noncurrent =
            cursor(&noncurrent_prefix, keys::escape(&query.prefix), noncurrent_start, keys::key_of_version);
        let mut page = VersionPage::default();
        // A version that follows another of the same key is not the latest.
        let mut previous_key =
            query.start_after.as_ref().filter(|(_, version)| version.is_some()).map(|(key, _)| key.clone());
        // The key's current object is pending only if the listed versions above it have been deleted.
        if let Some((key, Some(version))) = &query.start_after
            && let Some((_, summary)) = current.peek(snapshot).await?.filter(|(first, _)| first == key)
        {
            let is_older = marker_sequence.is_none_or(|sequence| summary.sequence < sequence);
            if is_older && summary.version() != *version {
                previous_key = None;
            } else {
                current.buffer.pop_front();
            }
        }
        while page.versions.len() + page.prefixes.len() < query.limit {
            let is_current = match (current.peek(snapshot).await?, noncurrent.peek(snapshot).await?) {
                (None, None) => break,
                (Some((current_key, _)), Some((noncurrent_key, _))) => current_key <= noncurrent_key,
                (current_key, _) => current_key.is_some(),
            };
            let cursor = if is_current { &mut current } else { &mut noncurrent };
            let Some((key, summary)) = cursor.buffer.pop_front() else { break };
            if let Some(prefix) = common_prefix(&key, &query.prefix, query.delimiter.as_deref()) {
                current.skip(prefix, key_after_prefix(&current_prefix, prefix));
                noncurrent.skip(prefix, key_after_prefix(&noncurrent_prefix, &keys::escape(prefix)));
                page.last = Some((prefix.to_owned(), None));
                page.prefixes.push(prefix.to_owned());
                continue;
            }
            let is_newest = previous_key.as_ref() != Some(&key);
            page.last = Some((key.clone(), Some(summary.version())));
            previous_key = Some(key.clone());
            page.versions.push((key, summary, is_newest));
        }
        if current.peek(snapshot).await?.is_none() && noncurrent.peek(snapshot).await?.is_none() {
            page.last = None;
        }
        Ok(page)
    }
}
