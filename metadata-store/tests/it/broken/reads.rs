//! Injected read and scan bugs.

use std::{collections::HashMap, sync::Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use metadata_store::{MetadataStore, Page, Record, Scan, StoreError, Token, Version};

use super::{Bug, detection_tests};

detection_tests! {
    detects_stale_read: StaleRead::default() => reads_see_acknowledged_writes,
    detects_truncated_value: Truncated => largest_value_round_trips,
    detects_skipped_record: SkippedRecord => scan_pages_share_one_revision,
    detects_duplicate_record: DoubledRecord => scan_pages_share_one_revision,
    detects_page_from_another_revision: NewestPage => scan_pages_share_one_revision,
    detects_ignored_delimiter: IgnoredDelimiter => scan_applies_range_and_delimiter,
    detects_ignored_start_key: IgnoredStartKey => scan_applies_range_and_delimiter,
    detects_ignored_value_limit: WholeValues => scan_truncates_values,
    detects_adjacent_key_in_scan: LoosePrefix => prefix_excludes_adjacent_keys,
    detects_accepted_compacted_token: RestartedScan => compacted_token_is_too_old,
    detects_accepted_foreign_token: AnyToken => token_of_another_scan_is_refused,
}

/// Returns the result of the key's previous read.
#[derive(Default)]
struct StaleRead(Mutex<HashMap<String, Option<Record>>>);

#[async_trait]
impl Bug for StaleRead {
    async fn get(
        &self,
        store: &dyn MetadataStore,
        key: &str,
        at_least: Version,
    ) -> Result<Option<Record>, StoreError> {
        let found = store.get(key, at_least).await?;
        let previous = self.0.lock().unwrap().insert(key.to_owned(), found.clone());
        Ok(previous.unwrap_or(found))
    }
}

/// Truncates values to 64 KiB.
struct Truncated;

#[async_trait]
impl Bug for Truncated {
    async fn get(
        &self,
        store: &dyn MetadataStore,
        key: &str,
        at_least: Version,
    ) -> Result<Option<Record>, StoreError> {
        let mut found = store.get(key, at_least).await?;
        if let Some(record) = &mut found {
            record.value.truncate(64 << 10);
        }
        Ok(found)
    }
}

/// A later page begins one record too late.
struct SkippedRecord;

#[async_trait]
impl Bug for SkippedRecord {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        let mut page = store.page(scan, token).await?;
        if token.is_some() && !page.records.is_empty() {
            page.records.remove(0);
        }
        Ok(page)
    }
}

/// A page has its last record twice.
struct DoubledRecord;

#[async_trait]
impl Bug for DoubledRecord {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        let mut page = store.page(scan, token).await?;
        if page.records.len() + 1 < scan.limit {
            page.records.extend(page.records.last().cloned());
        }
        Ok(page)
    }
}

/// Reads later pages at the latest revision, but reports the scan's original revision.
struct NewestPage;

#[async_trait]
impl Bug for NewestPage {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        let page = store.page(scan, token).await?;
        if token.is_none() {
            return Ok(page);
        }
        let mut latest = store.page(&Scan { limit: 0, ..scan.clone() }, None).await?;
        let first = page.records.first().cloned();
        let last = page.records.last().cloned();
        latest.records.retain(|record| {
            first.as_ref().is_some_and(|first| record.key >= first.key)
                && last.as_ref().is_some_and(|last| record.key <= last.key)
        });
        Ok(Page { records: latest.records, ..page })
    }
}

struct IgnoredDelimiter;

#[async_trait]
impl Bug for IgnoredDelimiter {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        store.page(&Scan { delimiter: None, ..scan.clone() }, token).await
    }
}

struct IgnoredStartKey;

#[async_trait]
impl Bug for IgnoredStartKey {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        store.page(&Scan { from: Bytes::new(), ..scan.clone() }, token).await
    }
}

/// Ignores `value_bytes_max`.
struct WholeValues;

#[async_trait]
impl Bug for WholeValues {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        store.page(&Scan { value_bytes_max: None, ..scan.clone() }, token).await
    }
}

/// Matches a prefix without its trailing slash.
struct LoosePrefix;

#[async_trait]
impl Bug for LoosePrefix {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        let bare = scan.prefix.trim_end_matches('/');
        let parent = bare.rfind('/').map_or(&*scan.prefix, |slash| &bare[..=slash]);
        let mut page = store.page(&Scan { prefix: parent.to_owned(), ..scan.clone() }, token).await?;
        page.records.retain(|record| record.key.starts_with(bare));
        Ok(page)
    }
}

/// Restarts the scan at the latest revision if the token's revision was compacted.
struct RestartedScan;

#[async_trait]
impl Bug for RestartedScan {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        match store.page(scan, token).await {
            Err(StoreError::TooOld { .. }) => store.page(scan, None).await,
            other => other,
        }
    }
}

/// Restarts the scan if the token belongs to another scan.
struct AnyToken;

#[async_trait]
impl Bug for AnyToken {
    async fn page(
        &self,
        store: &dyn MetadataStore,
        scan: &Scan,
        token: Option<&Token>,
    ) -> Result<Page, StoreError> {
        match store.page(scan, token).await {
            Err(StoreError::Invalid { field: "token", .. }) => store.page(scan, None).await,
            other => other,
        }
    }
}
