//! A store for dry runs, which keeps its writes in memory and reads everything else from another store.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use futures::future::try_join_all;
use parking_lot::Mutex;

use crate::{
    Commit, Conflict, Found, MetadataStore, Namespace, Page, Record, Scan, StoreError, Token, Version, Watch,
    Write, check,
};

/// Above every real revision, and still exact as a JSON number.
const FIRST_VERSION: Version = Version(1 << 52);
const READ_CONCURRENCY: usize = 32;

/// Private changes on top of a store, which is never written.
///
/// It is not a snapshot: records that it has not written follow the store. It has no watches, and no scans with
/// a delimiter.
#[derive(Debug)]
pub struct Overlay {
    base: Arc<dyn MetadataStore>,
    namespace: Namespace,
    bytes_max: usize,
    /// By key. `None` hides the store's record.
    changes: Mutex<BTreeMap<Vec<u8>, Option<Record>>>,
    /// Locked during a commit.
    totals: tokio::sync::Mutex<Totals>,
}

#[derive(Debug)]
struct Totals {
    version: Version,
    bytes: usize,
}

impl Overlay {
    /// Creates an overlay that refuses further commits once it holds `bytes_max` of keys and values.
    pub fn new(base: Arc<dyn MetadataStore>, namespace: Namespace, bytes_max: usize) -> Self {
        let totals = Totals { version: FIRST_VERSION, bytes: 0 };
        Self { base, namespace, bytes_max, changes: Mutex::default(), totals: totals.into() }
    }

    /// Applies the changes to a page of the store that starts at `start`.
    fn merge(&self, scan: &Scan, start: Vec<u8>, page: &Page) -> Vec<Record> {
        let end = page.next.as_ref().map(|next| next.start.clone()).or_else(|| scan.end());
        let changes = self.changes.lock();
        let unchanged = page.records.iter().filter(|record| !changes.contains_key(record.key.as_bytes()));
        let mut records: Vec<Record> = unchanged.cloned().collect();
        let in_page = changes.range(start..).take_while(|(key, _)| end.as_ref().is_none_or(|end| *key < end));
        for record in in_page.filter_map(|(_, record)| record.clone()).take(scan.records_max() + 1) {
            records.push(Record { value: scan.truncate_value(record.value), ..record });
        }
        records.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        records
    }

    async fn conflicts(&self, commit: &Commit) -> Result<Vec<Found>, StoreError> {
        let mut found = Vec::new();
        for compares in commit.compares.chunks(READ_CONCURRENCY) {
            let reads: Vec<_> =
                compares.iter().map(|compare| self.get(&compare.key, Version::ABSENT)).collect();
            let records = try_join_all(reads).await?;
            for (compare, actual) in compares.iter().zip(records) {
                found.push(Found { key: compare.key.clone(), expected: compare.version, actual });
            }
        }
        for prefix in &commit.nothing_under {
            if let Some(record) = self.scan(prefix, 1, None).await?.records.pop() {
                found.push(Found {
                    key: record.key.clone(),
                    expected: Version::ABSENT,
                    actual: Some(record),
                });
            }
        }
        found.retain(|found| found.version() != found.expected);
        Ok(found)
    }
}

#[async_trait]
impl MetadataStore for Overlay {
    async fn get(&self, key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        let changed = self.changes.lock().get(key.as_bytes()).cloned();
        match changed {
            Some(record) => Ok(record),
            None => self.base.get(key, Version::ABSENT).await,
        }
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        if let Some(delimiter) = &scan.delimiter {
            return Err(StoreError::invalid("delimiter", delimiter, "none in a dry run"));
        }
        let limit = scan.records_max();
        let mut next = token.cloned();
        let mut records = Vec::new();
        loop {
            let page = self.base.page(scan, next.as_ref()).await?;
            records.extend(self.merge(scan, scan.start(next.as_ref()), &page));
            next = match records.get(limit) {
                Some(record) => Some(Token::at(page.revision, record.key.clone().into_bytes())),
                None => page.next,
            };
            if records.len() >= limit || next.is_none() {
                records.truncate(limit);
                return Ok(Page { records, folded: Vec::new(), revision: page.revision, next });
            }
        }
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check::commit(&self.namespace, &commit)?;
        let mut totals = self.totals.lock().await;
        if totals.bytes >= self.bytes_max {
            let what = format!("a dry run holds at most {} bytes of records", self.bytes_max);
            return Err(StoreError::NoSpace { what });
        }
        let found = self.conflicts(&commit).await?;
        if !found.is_empty() {
            return Err(StoreError::Conflict(Conflict { found }));
        }
        totals.version = totals.version.next();
        let mut changes = self.changes.lock();
        for write in commit.writes {
            let key = write.key().as_bytes().to_vec();
            let record = match write {
                Write::Put { key, value } => Some(Record { key, value, version: totals.version }),
                Write::Delete { .. } => None,
            };
            let size =
                |record: &Option<Record>| key.len() + record.as_ref().map_or(0, |record| record.value.len());
            totals.bytes += size(&record);
            totals.bytes -= changes.get(&key).map_or(0, size);
            changes.insert(key, record);
        }
        Ok(totals.version)
    }

    async fn watch(&self, prefix: &str, _from: Version) -> Result<Watch, StoreError> {
        Err(StoreError::invalid("prefix", prefix, "no watch in a dry run"))
    }
}
