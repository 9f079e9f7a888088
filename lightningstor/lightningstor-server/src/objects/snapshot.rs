//! Reads several records at one revision.
//!
//! A version moves between two key ranges when it becomes current or noncurrent. Separate reads of the ranges
//! can miss it in both, or find it twice.

use metadata_store::{MetadataStore as _, Page, Record, Scan, StoreError, Token, Version};
use uuid::Uuid;

use super::{
    ObjectError,
    replace::{HeadRecord, decode_head},
};
use crate::metadata::{ServiceStore, keys, records::NullVersionRecord};

/// A view of the store at the revision of its first read.
pub(super) struct Snapshot<'a> {
    store: &'a ServiceStore,
    revision: Option<Version>,
}

/// A scan of a key's noncurrent versions and delete markers, newest first.
pub(super) fn noncurrent_scan(bucket: Uuid, key: &str, limit: usize) -> Scan {
    let store_prefix = keys::versions(bucket);
    let begins = keys::versions_of(bucket, key)[store_prefix.len()..].to_owned();
    Scan { begins, limit, ..Scan::under(store_prefix) }
}

impl<'a> Snapshot<'a> {
    pub(super) fn new(store: &'a ServiceStore) -> Self {
        Self { store, revision: None }
    }

    /// Reads the first page of a scan.
    pub(super) async fn page(&mut self, scan: &Scan) -> Result<Page, StoreError> {
        let Some(revision) = self.revision else {
            let page = self.store.page(scan, None).await?;
            self.revision = Some(page.revision);
            return Ok(page);
        };
        let first = [scan.prefix.as_bytes(), scan.begins.as_bytes()].concat();
        let start = first.as_slice().max(&scan.from[..]);
        if !start.starts_with(&first) {
            return Ok(Page { revision, ..Page::default() });
        }
        match self.store.page(scan, Some(&Token::at(revision, start.to_vec()))).await {
            Err(error @ StoreError::TooOld { .. }) => Err(StoreError::unavailable(error)),
            result => result,
        }
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Option<Record>, StoreError> {
        let begins = path.strip_prefix(keys::PREFIX).unwrap_or(path).to_owned();
        let page = self.page(&Scan { begins, limit: 1, ..Scan::under(keys::PREFIX) }).await?;
        Ok(page.records.into_iter().find(|record| record.key == path))
    }

    pub(super) async fn head(&mut self, path: &str) -> Result<Option<HeadRecord>, ObjectError> {
        self.get(path).await?.as_ref().map(decode_head).transpose()
    }

    /// Returns a key's newest versions other than the current object, with their record keys.
    pub(super) async fn noncurrent(
        &mut self,
        bucket: Uuid,
        key: &str,
        limit: usize,
    ) -> Result<Vec<(String, HeadRecord)>, ObjectError> {
        let page = self.page(&noncurrent_scan(bucket, key, limit)).await?;
        page.records.iter().map(|record| Ok((record.key.clone(), decode_head(record)?))).collect()
    }

    /// Returns the sequence number of a key's `null` version, unless that is the current object.
    pub(super) async fn null_sequence(&mut self, bucket: Uuid, key: &str) -> Result<Option<u64>, StoreError> {
        let pointer = self.get(&keys::null_version(bucket, key)).await?;
        pointer.map(|pointer| Ok(pointer.decode::<NullVersionRecord>()?.turn)).transpose()
    }
}
