//! Reads a whole scan, one record at a time.

use std::{fmt, vec};

use futures::future::BoxFuture;

use crate::{Page, Record, StoreError, Token, Version};

type PageFuture<'a> = BoxFuture<'a, Result<Page, StoreError>>;
type ReadPage<'a> = Box<dyn Fn(Option<Token>) -> PageFuture<'a> + Send + Sync + 'a>;

/// The records of a scan, in key order and at one revision. Each page is read when it is first needed.
#[must_use = "nothing is read until a record is requested"]
pub struct RecordStream<'a> {
    read_page: ReadPage<'a>,
    buffered: vec::IntoIter<Record>,
    token: Option<Token>,
    has_more_pages: bool,
    revision: Version,
}

impl<'a> RecordStream<'a> {
    pub(crate) fn new(read_page: ReadPage<'a>) -> Self {
        let buffered = Vec::new().into_iter();
        Self { read_page, buffered, token: None, has_more_pages: true, revision: Version::ABSENT }
    }

    /// Returns the next record, or `None` after the last one.
    ///
    /// # Errors
    /// Those of [`MetadataStore::page`](crate::MetadataStore::page).
    pub async fn try_next(&mut self) -> Result<Option<Record>, StoreError> {
        // An empty page need not be the last one.
        while self.buffered.as_slice().is_empty() && self.has_more_pages {
            let page = (self.read_page)(self.token.clone()).await?;
            self.buffered = page.records.into_iter();
            self.has_more_pages = page.next.is_some();
            self.token = page.next;
            self.revision = page.revision;
        }
        Ok(self.buffered.next())
    }

    /// Returns all remaining records.
    ///
    /// # Errors
    /// Those of [`MetadataStore::page`](crate::MetadataStore::page).
    pub async fn try_collect(&mut self) -> Result<Vec<Record>, StoreError> {
        let mut records = Vec::new();
        while let Some(record) = self.try_next().await? {
            records.push(record);
        }
        Ok(records)
    }

    /// The revision of the scan, or [`Version::ABSENT`] before the first read.
    pub fn revision(&self) -> Version {
        self.revision
    }
}

impl fmt::Debug for RecordStream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").field("revision", &self.revision).finish_non_exhaustive()
    }
}
