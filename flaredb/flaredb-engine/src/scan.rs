//! Paginated range scans, at the current revision or a retained one.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;
use flaredb_proto::{
    limits::{SCAN_BYTES_MAX, SCAN_RECORDS_MAX},
    prefix_end,
};

use crate::{NamespaceId, ReadError, RecordView, Region, Span};

/// The parameters of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRange {
    /// The start key, inclusive.
    pub start: Bytes,
    /// The end key, exclusive, or `None` for the end of the namespace.
    pub end: Option<Bytes>,
    /// Maximum number of records, capped at 1,024. 0 also means 1,024.
    pub limit: usize,
    /// Maximum bytes of keys and values. The first record may exceed it.
    pub bytes_max: usize,
    /// The revision to read, or `None` for the current one.
    pub revision: Option<u64>,
    /// Values are truncated to this length.
    pub value_bytes_max: usize,
    /// Groups keys by common prefix.
    pub fold: Option<Fold>,
}

/// Groups keys into common prefixes that end with a delimiter, as S3 listings do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fold {
    /// The offset in each key at which the search for the delimiter starts.
    pub first_bytes: usize,
    /// The delimiter. Must not be empty.
    pub delimiter: Bytes,
}

impl Fold {
    /// Returns `key` up to and including the delimiter, or `None` if it has no delimiter.
    pub fn of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let suffix = key.get(self.first_bytes..)?;
        let offset = suffix.windows(self.delimiter.len()).position(|part| part == self.delimiter)?;
        key.get(..self.first_bytes + offset + self.delimiter.len())
    }
}

impl Default for ScanRange {
    fn default() -> Self {
        Self {
            start: Bytes::new(),
            end: None,
            limit: SCAN_RECORDS_MAX,
            bytes_max: SCAN_BYTES_MAX,
            revision: None,
            value_bytes_max: usize::MAX,
            fold: None,
        }
    }
}

/// One record of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRecord {
    /// The record's key.
    pub key: Bytes,
    /// The value, truncated to [`ScanRange::value_bytes_max`].
    pub value: Bytes,
    /// The revision that wrote the record.
    pub version: u64,
}

/// One page of scan results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanPage {
    /// The records, in key order.
    pub records: Vec<ScanRecord>,
    /// The common prefixes produced by [`ScanRange::fold`], in order.
    pub folded: Vec<Bytes>,
    /// The revision that was read.
    pub revision: u64,
    /// The start key of the next page, or `None` on the last page.
    pub next: Option<Bytes>,
}

impl Region {
    /// Reads one page.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, the namespace does not exist, or the state cannot be
    /// read.
    pub fn scan(&self, namespace: NamespaceId, range: ScanRange) -> Result<ScanPage, ReadError> {
        let mut page = PageBuilder::new(&range);
        let span = Span { start: range.start.clone(), end: range.end.clone(), revision: range.revision };
        let revision = self.visit_seeking(namespace, &span, &mut |record| page.push(record))?;
        Ok(ScanPage { records: page.records, folded: page.folded, revision, next: page.next })
    }
}

struct PageBuilder<'a> {
    range: &'a ScanRange,
    limit: usize,
    bytes: usize,
    records: Vec<ScanRecord>,
    folded: Vec<Bytes>,
    /// The first key that did not fit.
    next: Option<Bytes>,
}

impl<'a> PageBuilder<'a> {
    fn new(range: &'a ScanRange) -> Self {
        let limit = if range.limit == 0 { SCAN_RECORDS_MAX } else { range.limit.min(SCAN_RECORDS_MAX) };
        Self { range, limit, bytes: 0, records: Vec::new(), folded: Vec::new(), next: None }
    }

    /// Adds the record, or adds its common prefix and returns the key to skip to. Breaks when the page is
    /// full.
    fn push(&mut self, record: RecordView<'_>) -> ControlFlow<(), Option<Bytes>> {
        if let Some(prefix) = self.range.fold.as_ref().and_then(|fold| fold.of(record.key)) {
            if !self.try_reserve(record.key, prefix.len()) {
                return Break(());
            }
            self.folded.push(Bytes::copy_from_slice(prefix));
            // A prefix without a successor covers all remaining keys.
            return prefix_end(prefix).map_or(Break(()), |next| Continue(Some(next.into())));
        }
        let value = &record.value[..record.value.len().min(self.range.value_bytes_max)];
        if !self.try_reserve(record.key, record.key.len() + value.len()) {
            return Break(());
        }
        let key = Bytes::copy_from_slice(record.key);
        let value = Bytes::copy_from_slice(value);
        self.records.push(ScanRecord { key, value, version: record.version });
        Continue(None)
    }

    /// Reserves `bytes` in the page, or makes `key` the start of the next page. The first record always fits.
    fn try_reserve(&mut self, key: &[u8], bytes: usize) -> bool {
        let count = self.records.len() + self.folded.len();
        let is_full = count >= self.limit || self.bytes + bytes > self.range.bytes_max.min(SCAN_BYTES_MAX);
        if is_full && count > 0 {
            self.next = Some(Bytes::copy_from_slice(key));
            return false;
        }
        self.bytes += bytes;
        true
    }
}
