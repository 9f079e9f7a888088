//! Scans records by prefix, in a running store or in a backup's files.

use anyhow::Result;
use bytes::Bytes;
use flaredb_client::snapshot_file::{RecordPages, SavedNamespace};
use metadata_store::{MetadataStore, Record, Scan, Version};

use crate::backup::dump;

/// Where records are read.
#[derive(Clone, Copy)]
pub(crate) enum RecordSource<'a> {
    Store(&'a dyn MetadataStore),
    Snapshot(&'a SavedNamespace),
    Dump(&'a dump::Index),
}

impl<'a, 'b> From<&'a (dyn MetadataStore + 'b)> for RecordSource<'a> {
    fn from(store: &'a (dyn MetadataStore + 'b)) -> Self {
        Self::Store(store)
    }
}

/// The pages of a scan. A store's are each read at the latest revision, so a slow reader does not expire.
pub(crate) struct Pages<'a> {
    prefix: String,
    cursor: Cursor<'a>,
}

enum Cursor<'a> {
    Store(&'a dyn MetadataStore, Option<Scan>),
    Snapshot(RecordPages<'a>),
    Dump(&'a dump::Index, &'a [dump::PageStart]),
}

impl<'a> Pages<'a> {
    pub(crate) fn new(source: impl Into<RecordSource<'a>>, prefix: &str) -> Self {
        let cursor = match source.into() {
            RecordSource::Store(store) => Cursor::Store(store, Some(Scan::under(prefix))),
            RecordSource::Snapshot(namespace) => Cursor::Snapshot(namespace.scan(prefix.as_bytes())),
            RecordSource::Dump(index) => Cursor::Dump(index, index.pages(prefix)),
        };
        Self { prefix: prefix.to_owned(), cursor }
    }

    /// Returns the next records, with the prefix removed from their keys.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Record>>> {
        // Reading a file never yields, and the backup must keep renewing its locks.
        tokio::task::yield_now().await;
        let mut records = match &mut self.cursor {
            Cursor::Store(store, next) => {
                let Some(scan) = next.take() else { return Ok(None) };
                let page = store.page(&scan, None).await?;
                *next = page.next.map(|token| Scan { from: Bytes::copy_from_slice(token.start()), ..scan });
                page.records
            }
            Cursor::Snapshot(pages) => {
                let Some(page) = pages.next_page()? else { return Ok(None) };
                page.into_iter().map(from_snapshot).collect::<Result<_>>()?
            }
            Cursor::Dump(index, pages) => {
                let Some(page) = pages.split_off_first() else { return Ok(None) };
                index.read(page, &self.prefix)?
            }
        };
        records.iter_mut().for_each(|record| record.key.replace_range(..self.prefix.len(), ""));
        Ok(Some(records))
    }
}

fn from_snapshot(record: flaredb_client::Record) -> Result<Record> {
    let key = String::from_utf8(record.key.into())?;
    Ok(Record { key, value: record.value, version: Version(record.version) })
}
